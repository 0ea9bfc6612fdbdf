"""An import hook that maps `pyspark` and its submodules to this engine.

Nothing named pyspark is installed and no environment variable enables the hook, so all other
processes still import real PySpark.
"""

from __future__ import annotations

import importlib
import sys
from functools import partial
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Final

from frameworks.rdd.errors import unsupported

API_VERSION: Final = "4.0.0"

# PySpark module -> (our module, the names that it provides).
_CORE: Final = {
    "broadcast": ("broadcasts", "Broadcast"),
    "context": ("api.context", "SparkContext"),
    "files": ("sparkfiles", "SparkFiles"),
    "rdd": ("api.rdd", "RDD"),
    "status": ("api.status", "SparkJobInfo SparkStageInfo StatusTracker"),
}
_TOP: Final = {
    **_CORE,
    "accumulators": ("accumulators", "Accumulator AccumulatorParam"),
    "conf": ("conf", "SparkConf"),
    "serializers": ("compat.serializers", "CPickleSerializer MarshalSerializer PickleSerializer"),
    "storagelevel": ("storage", "StorageLevel"),
    "taskcontext": ("taskcontext", "TaskContext"),
    "util": ("api.threads", "InheritableThread inheritable_thread_target"),
}
_SQL: Final = {
    "conf": ("compat.session", "RuntimeConfig"),
    "dataframe": ("compat.dataframe", "DataFrame"),
    "readwriter": ("compat.dataframe", "DataFrameReader"),
    "session": ("compat.session", "SparkSession"),
    "types": ("compat.row", "Row"),
}
_RDD: Final = [
    ("api.rdd", "RDD PipelinedRDD"),
    ("api.approximate", "BoundedFloat"),
    ("compute.hashing", "portable_hash"),
    ("compute.partitioners", "Partitioner"),
]
MODULES: Final[dict[str, list[tuple[str, str]]]] = {
    "pyspark": [*_TOP.values(), _SQL["types"]],
    "pyspark.core": [],
    "pyspark.sql": [*_SQL.values()],
    **{f"pyspark.{name}": [source] for name, source in _TOP.items()},
    **{f"pyspark.core.{name}": [source] for name, source in _CORE.items()},
    **{f"pyspark.sql.{name}": [source] for name, source in _SQL.items()},
    "pyspark.accumulators": [_TOP["accumulators"], ("accumulators", "AddingAccumulatorParam")],
    "pyspark.context": [_TOP["context"], _TOP["conf"]],
    "pyspark.core.rdd": _RDD,
    "pyspark.rdd": _RDD,
    "pyspark.resultiterable": [("pairs", "ResultIterable")],
    "pyspark.statcounter": [("statcounter", "StatCounter")],
    "pyspark.version": [],
}


class _Importer(Loader):
    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name.partition(".")[0] != "pyspark":
            return None
        # All are packages, so `from pyspark.sql import Window` also reaches exec_module's error.
        return ModuleSpec(name, self, is_package=True)

    def exec_module(self, module: ModuleType) -> None:
        name = module.__name__
        if name not in MODULES:
            raise ImportError(unsupported(name), name=name)
        homes = {each: home for home, names in MODULES[name] for each in names.split()}
        vars(module).update(
            __all__=sorted(homes),
            __file__=__file__,
            __version__=API_VERSION,
            # Lazy: executors must not load the driver's modules.
            __getattr__=partial(_attribute, name, homes),
        )


def _attribute(module: str, homes: dict[str, str], name: str) -> Any:
    if name in homes:
        return getattr(importlib.import_module(f"frameworks.rdd.{homes[name]}"), name)
    if f"{module}.{name}" in MODULES:
        return importlib.import_module(f"{module}.{name}")
    raise AttributeError(unsupported(f"{module}.{name}"))


_IMPORTER: Final = _Importer()


def install() -> None:
    """Make `import pyspark` resolve to this engine in this process."""
    if not is_installed():
        sys.meta_path.insert(0, _IMPORTER)


def is_installed() -> bool:
    return _IMPORTER in sys.meta_path
