"""The initial namespace of the interactive shell: `sc`, `spark` and common classes."""

from __future__ import annotations

import sys
from typing import Final

from frameworks.rdd import SparkConf, SparkContext, StorageLevel
from frameworks.rdd.compat.session import SparkSession
from mesos_py.version import VERSION

sc: Final = SparkContext.getOrCreate()
spark: Final = SparkSession(sc)
_PAGE: Final = f"\nStatus page: {sc.uiWebUrl}" if sc.uiWebUrl else ""

print(  # noqa: T201
    f"mesos-py {VERSION}, Python {sys.version.split()[0]}.  `sc` is a SparkContext on "
    f"{sc.master}.{_PAGE}",
    file=sys.stderr,
)

__all__ = ["SparkConf", "SparkContext", "SparkSession", "StorageLevel", "sc", "spark"]
