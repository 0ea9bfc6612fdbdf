"""Resilient distributed datasets (RDDs) with the PySpark API.

This engine is frozen: it gets fixes, but no new features.

```python
from frameworks.rdd import SparkContext

with SparkContext("local[4]", "words") as sc:
    lines = sc.textFile("*.txt")
    counts = lines.flatMap(str.split).map(lambda word: (word, 1)).reduceByKey(int.__add__)
    print(counts.takeOrdered(10, key=lambda pair: -pair[1]))
```

Exports are imported lazily because executors need few of them.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from frameworks.rdd.accumulators import Accumulator, AccumulatorParam
    from frameworks.rdd.api.context import SparkContext
    from frameworks.rdd.api.rdd import RDD
    from frameworks.rdd.api.status import SparkJobInfo, SparkStageInfo, StatusTracker
    from frameworks.rdd.api.threads import InheritableThread
    from frameworks.rdd.broadcasts import Broadcast
    from frameworks.rdd.conf import SparkConf
    from frameworks.rdd.sparkfiles import SparkFiles
    from frameworks.rdd.statcounter import StatCounter
    from frameworks.rdd.storage import StorageLevel
    from frameworks.rdd.taskcontext import TaskContext

_HOMES = {
    "Accumulator": "accumulators",
    "AccumulatorParam": "accumulators",
    "Broadcast": "broadcasts",
    "InheritableThread": "api.threads",
    "RDD": "api.rdd",
    "SparkConf": "conf",
    "SparkContext": "api.context",
    "SparkFiles": "sparkfiles",
    "SparkJobInfo": "api.status",
    "SparkStageInfo": "api.status",
    "StatCounter": "statcounter",
    "StatusTracker": "api.status",
    "StorageLevel": "storage",
    "TaskContext": "taskcontext",
}

__all__ = [
    "RDD",
    "Accumulator",
    "AccumulatorParam",
    "Broadcast",
    "InheritableThread",
    "SparkConf",
    "SparkContext",
    "SparkFiles",
    "SparkJobInfo",
    "SparkStageInfo",
    "StatCounter",
    "StatusTracker",
    "StorageLevel",
    "TaskContext",
]


def __getattr__(name: str) -> Any:
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"frameworks.rdd.{_HOMES[name]}"), name)
