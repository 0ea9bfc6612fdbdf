"""The properties of a SparkConf that mean something here, each declared once.

Names are Spark's where it has one for the thing; ours begin with `spark.mesos_py.`.  Other
names are reported or refused by validation.py.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from frameworks.common.properties import Property
from mesos_py.config import types as kinds
from mesos_py.config.types import Kind

_JVM_SIZE: Final = re.compile(r"([0-9]{1,18})\s*(?:([bkmgtp])(?:i?b)?)?", re.ASCII | re.IGNORECASE)
_UNITS: Final[dict[str, int]] = {unit: 1024**power for power, unit in enumerate("bkmgtp")}


def _size(default_unit: str) -> Kind[int]:
    def parse(given: str) -> int:
        match = _JVM_SIZE.fullmatch(given.strip())
        if match is None:
            raise ValueError("is not a size")
        return int(match[1]) * _UNITS[(match[2] or default_unit).lower()]

    def show(value: int) -> str:
        unit = next(u for u in reversed(_UNITS) if not value % _UNITS[u]) if value else "b"
        return f"{value // _UNITS[unit]}{unit}"

    allowed = f"a size such as 512m or 2g (without a unit: {default_unit})"
    return Kind("jvm_size", "SIZE", allowed, parse, show, (int,))


def _duration(default_unit: str) -> Kind[float]:
    def parse(given: str) -> float:
        text = given.strip().lower()
        if text == "infinity":
            return kinds.MAX_DURATION_S
        if text.isdecimal():
            text += default_unit
        return kinds.parse_duration(re.sub("min$", "m", text))

    allowed = f"a duration such as 250ms, 10s or 5min (without a unit: {default_unit})"
    return replace(kinds.duration_s, parse=parse, allowed=allowed)


def _double(given: str) -> float:
    try:
        value = float(given.strip().rstrip("dDfF"))
    except ValueError:
        raise ValueError("is not a number") from None
    if not math.isfinite(value):
        raise ValueError("is not a number")
    return value


def split_list(given: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, given.split(","))))


SECONDS: Final = _duration("s")
MILLISECONDS: Final = _duration("ms")
DOUBLE: Final = replace(kinds.number, parse=_double)
LIST: Final = replace(kinds.text_list, parse=split_list)
BYTES: Final = _size("b")
MEBIBYTES: Final = _size("m")


_some = kinds.at_least(1)
_none_or_more = kinds.at_least(0)


def _least_memory(value: int) -> None:
    if value < 64 << 20:
        raise ValueError("must be at least 64m")


def _share(value: float) -> None:
    if not 0 < value <= 1:
        raise ValueError("must be above 0 and at most 1")


def _positive(value: float) -> None:
    if value <= 0:
        raise ValueError("must be above 0")


# ---- Jobs ------------------------------------------------------------------------------------

MASTER: Final = Property("spark.master", kinds.text, "", "local[N], or where the master is")
APP_NAME: Final = Property("spark.app.name", kinds.text, "", "What the program is called")
APP_ID: Final = Property("spark.app.id", kinds.text, "", "sc.applicationId; empty: generated")
LOG_LEVEL: Final = Property(
    "spark.log.level",
    kinds.choice("ALL", "TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL", "OFF"),
    "WARN",
    "The driver's log level",
)
PARALLELISM: Final = Property(
    "spark.default.parallelism",
    kinds.integer,
    0,
    "How many partitions where nothing says so; 0: as many as slots",
    _none_or_more,
)
MAX_FAILURES: Final = Property(
    "spark.task.maxFailures",
    kinds.integer,
    4,
    "So many failures of one task end its job; with local[N] one does, with local[N,F] F",
    _some,
)
STAGE_ATTEMPTS: Final = Property(
    "spark.stage.maxConsecutiveAttempts",
    kinds.integer,
    4,
    "So often in a row a stage is begun since map outputs were lost",
    _some,
)
SCHEDULER_MODE: Final = Property(
    "spark.scheduler.mode",
    kinds.choice("FIFO", "FAIR"),
    "FIFO",
    "How jobs that run at once share the slots",
)
ALLOCATION_FILE: Final = Property(
    "spark.scheduler.allocation.file",
    kinds.text,
    "",
    "An XML file, here, that says of pools of FAIR jobs their weight, minShare and schedulingMode",
)
LOCALITY_WAIT_S: Final = Property(
    "spark.locality.wait",
    MILLISECONDS,
    3.0,
    "How long a task waits for a slot where its data are; a whole number is milliseconds",
)
SPECULATION: Final = Property(
    "spark.speculation", kinds.boolean, False, "Start a second attempt of tasks that are slow"
)
SPECULATION_QUANTILE: Final = Property(
    "spark.speculation.quantile",
    DOUBLE,
    0.9,
    "The share of a stage's tasks that must have ended before",
    _share,
)
SPECULATION_MULTIPLIER: Final = Property(
    "spark.speculation.multiplier",
    DOUBLE,
    3.0,
    "How many times slower than the median a task must be",
    _positive,
)
EXCLUDE: Final = Property(
    "spark.excludeOnFailure.enabled",
    kinds.boolean,
    True,
    "Give no tasks to executors on which too many have failed",
)
MAX_RESULT_BYTES: Final = Property(
    "spark.driver.maxResultSize",
    BYTES,
    1 << 30,
    "The results of one job may be so large in all; 0: any size",
    _none_or_more,
)

# ---- Memory and files ---------------------------------------------------------------------

MEMORY_FRACTION: Final = Property(
    "spark.memory.fraction",
    DOUBLE,
    0.6,
    "The share of an executor's memory for what is persisted",
    _share,
)
WORKER_MEMORY: Final = Property(
    "spark.python.worker.memory",
    MEBIBYTES,
    512 << 20,
    "What a task may hold while it combines or sorts, before it writes to disk",
    _some,
)
WORKER_REUSE: Final = Property(
    "spark.python.worker.reuse", kinds.boolean, True, "Run many tasks in one process"
)
LOCAL_DIR: Final = Property(
    "spark.local.dir",
    kinds.text,
    "",
    "Where local[N] has its files (the first of a list); empty: the system's place",
)
PY_FILES: Final = Property("spark.submit.pyFiles", LIST, (), "Passed to addPyFile at start-up")
FILES: Final = Property("spark.files", LIST, (), "Passed to addFile at start-up")
ARCHIVES: Final = Property("spark.archives", LIST, (), "Passed to addArchive at start-up")

# ---- The driver ---------------------------------------------------------------------------

DRIVER_HOST: Final = Property(
    "spark.driver.host",
    kinds.text,
    "",
    "An address of the driver's machine that executors reach; empty: the one that leads to "
    "the master",
)
BIND_ADDRESS: Final = Property(
    "spark.driver.bindAddress",
    kinds.text,
    "",
    "The address on which the driver listens for executors; empty: spark.driver.host, or all",
)
DRIVER_PORT: Final = Property(
    "spark.driver.port", kinds.port_number, 0, "The port that executors call; 0: any"
)
PROGRESS: Final = Property(
    "spark.ui.showConsoleProgress", kinds.boolean, True, "Progress of stages, on a terminal"
)
UI: Final = Property("spark.ui.enabled", kinds.boolean, True, "Serve a page with what goes on")
UI_HOST: Final = Property(
    "spark.ui.host", kinds.text, "127.0.0.1", "The address at which the page is served"
)
UI_PORT: Final = Property(
    "spark.ui.port", kinds.port_number, 4040, "Its port; if it is taken one of the next 16"
)

# ---- Executors on a cluster -----------------------------------------------------------------

EXECUTOR_CORES: Final = Property(
    "spark.executor.cores", kinds.integer, 1, "So many tasks at once in an executor", _some
)
EXECUTOR_MEMORY: Final = Property(
    "spark.executor.memory",
    MEBIBYTES,
    1 << 30,
    "For an executor's tasks together and what they persist",
    _least_memory,
)
EXECUTOR_OVERHEAD: Final = Property(
    "spark.executor.memoryOverhead",
    MEBIBYTES,
    0,
    "For an executor's processes besides; 0: 64m for each and one more, or a tenth of its "
    "memory if that is more",
    _none_or_more,
)
MAX_CORES: Final = Property(
    "spark.cores.max",
    kinds.integer,
    0,
    "The most that all executors take; 0: all there is",
    _none_or_more,
)
INSTANCES: Final = Property(
    "spark.executor.instances",
    kinds.integer,
    0,
    "A fixed number of executors, unless dynamic allocation is configured; 0: dynamic",
    _none_or_more,
)
DYNAMIC: Final = Property(
    "spark.dynamicAllocation.enabled",
    kinds.boolean,
    True,
    "Release idle executors; if set to true, spark.executor.instances is only a minimum",
)
MIN_EXECUTORS: Final = Property(
    "spark.dynamicAllocation.minExecutors",
    kinds.integer,
    0,
    "So many are kept also without work",
    _none_or_more,
)
MAX_EXECUTORS: Final = Property(
    "spark.dynamicAllocation.maxExecutors",
    kinds.integer,
    10_000,
    "Never more than these",
    _some,
)
IDLE_S: Final = Property(
    "spark.dynamicAllocation.executorIdleTimeout",
    SECONDS,
    60.0,
    "An executor without work and without persisted partitions ends after this",
)
CACHED_IDLE_S: Final = Property(
    "spark.dynamicAllocation.cachedExecutorIdleTimeout",
    SECONDS,
    kinds.MAX_DURATION_S,
    "One with persisted partitions ends after this",
)
START_S: Final = Property(
    "spark.mesos_py.executor.startTimeout",
    SECONDS,
    120.0,
    "An executor that has not called by then is given up",
    _positive,
)
ROLE: Final = Property("spark.mesos.role", kinds.text, "*", "The role whose resources are used")
IMAGE: Final = Property(
    "spark.mesos.executor.docker.image",
    kinds.text,
    "",
    "Run executors in containers of this image, which has Python and mesos-py",
)
URIS: Final = Property(
    "spark.mesos.uris", LIST, (), "What agents fetch into each executor's sandbox"
)
PYTHON: Final = Property(
    "spark.pyspark.python",
    kinds.text,
    "",
    "Python on the agents; empty: the driver's own path, or python3 of an image",
)
USER: Final = Property(
    "spark.mesos_py.user", kinds.text, "", "Who executors run as; empty: the driver's user"
)

ALL: Final[tuple[Property[object], ...]] = tuple(
    sorted(
        (each for each in list(globals().values()) if isinstance(each, Property)),
        key=lambda each: each.name,
    )
)
EXECUTOR_ENV: Final = "spark.executorEnv."


def is_used(name: str) -> bool:
    """Return whether the engine reads this property."""
    return name.startswith(EXECUTOR_ENV) or any(each.name == name for each in ALL)


def executor_environment(conf: Mapping[str, str]) -> dict[str, str]:
    """What spark.executorEnv.NAME gives."""
    return {
        name.removeprefix(EXECUTOR_ENV): value
        for name, value in conf.items()
        if name.startswith(EXECUTOR_ENV) and name != EXECUTOR_ENV
    }
