"""`RDD`: the transformations and actions of the PySpark API.

The functions that tasks run on partitions are in the `compute` package.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn, TypeVar

from frameworks.rdd.api.saving import Saving
from frameworks.rdd.errors import Unsupported

T = TypeVar("T")


class RDD(Saving[T]):
    """An immutable, partitioned collection that is computed when an action needs it.

    Create RDDs with a `SparkContext` or by transforming another RDD. Methods have PySpark's names,
    parameters and defaults; docs/frameworks/rdd.md lists the differences.
    """

    if not TYPE_CHECKING:  # otherwise mypy accepts any attribute

        def __getattr__(self, name: str) -> NoReturn:
            if name in ABSENT:
                raise Unsupported(f"RDD.{name} is not supported: {ABSENT[name]}")
            raise AttributeError(f"RDD has no attribute {name!r}", name=name, obj=self)


# PySpark's class for transformed RDDs, which programs use in type checks.
PipelinedRDD = RDD

_HADOOP = "it needs Hadoop's classes, and there is no JVM; use saveAsTextFile or saveAsPickleFile"

# Unsupported PySpark attributes -> the reason shown in the error.
ABSENT = {
    "barrier": "stages are not gang-scheduled; use the MPI framework",
    "cleanShuffleDependencies": "unused shuffle files are removed automatically",
    "getResourceProfile": "all executors of a context have the same resources",
    "withResources": "all executors of a context have the same resources",
    "toDF": "there are no DataFrames",
    **dict.fromkeys(
        (
            "saveAsHadoopDataset",
            "saveAsHadoopFile",
            "saveAsNewAPIHadoopDataset",
            "saveAsNewAPIHadoopFile",
            "saveAsSequenceFile",
        ),
        _HADOOP,
    ),
}
