"""Declarations of the Spark properties that this engine reads.

Properties without a Spark equivalent start with `spark.mesos_py.`. validation.py reports or refuses
all other names.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from frameworks.common.properties import Property
from frameworks.common.spark_types import BYTES, DOUBLE, LIST, MEBIBYTES, MILLISECONDS, SECONDS
from mesos_py.config import types

_at_least_one = types.at_least(1)
_non_negative = types.at_least(0)


def _min_memory(value: int) -> None:
    if value < 64 << 20:
        raise ValueError("must be at least 64m")


def _fraction(value: float) -> None:
    if not 0 < value <= 1:
        raise ValueError("must be above 0 and at most 1")


def _positive(value: float) -> None:
    if value <= 0:
        raise ValueError("must be above 0")


# --- Jobs ----------------------------------------------------------------------------------------

MASTER: Final = Property("spark.master", types.text, "", "local[N], or the master's address")
APP_NAME: Final = Property("spark.app.name", types.text, "", "Application name")
APP_ID: Final = Property("spark.app.id", types.text, "", "sc.applicationId; empty: generated")
LOG_LEVEL: Final = Property(
    "spark.log.level",
    types.choice("ALL", "TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL", "OFF"),
    "WARN",
    "The driver's log level",
)
PARALLELISM: Final = Property(
    "spark.default.parallelism",
    types.integer,
    0,
    "Default number of partitions; 0: the number of slots",
    _non_negative,
)
MAX_FAILURES: Final = Property(
    "spark.task.maxFailures",
    types.integer,
    4,
    "Failures of one task that fail its job; 1 with local[N], F with local[N,F]",
    _at_least_one,
)
STAGE_ATTEMPTS: Final = Property(
    "spark.stage.maxConsecutiveAttempts",
    types.integer,
    4,
    "Maximum consecutive attempts of a stage when map outputs are lost",
    _at_least_one,
)
SCHEDULER_MODE: Final = Property(
    "spark.scheduler.mode",
    types.choice("FIFO", "FAIR"),
    "FIFO",
    "How concurrent jobs share slots",
)
ALLOCATION_FILE: Final = Property(
    "spark.scheduler.allocation.file",
    types.text,
    "",
    "XML file on the driver that sets the weight, minShare and schedulingMode of FAIR pools",
)
LOCALITY_WAIT_S: Final = Property(
    "spark.locality.wait",
    MILLISECONDS,
    3.0,
    "How long a task waits for a slot near its data; a bare integer is milliseconds",
)
SPECULATION: Final = Property(
    "spark.speculation", types.boolean, False, "Start a second attempt of slow tasks"
)
SPECULATION_QUANTILE: Final = Property(
    "spark.speculation.quantile",
    DOUBLE,
    0.9,
    "Fraction of a stage's tasks that must finish before speculation",
    _fraction,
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
    types.boolean,
    True,
    "Temporarily exclude executors with repeated task failures",
)
MAX_RESULT_BYTES: Final = Property(
    "spark.driver.maxResultSize",
    BYTES,
    1 << 30,
    "Maximum total size of one job's results; 0: unlimited",
    _non_negative,
)

# --- Memory and files ----------------------------------------------------------------------------

MEMORY_FRACTION: Final = Property(
    "spark.memory.fraction",
    DOUBLE,
    0.6,
    "Fraction of executor memory for persisted partitions",
    _fraction,
)
WORKER_MEMORY: Final = Property(
    "spark.python.worker.memory",
    MEBIBYTES,
    512 << 20,
    "Memory per task for aggregation and sorting before spilling to disk",
    _at_least_one,
)
WORKER_REUSE: Final = Property(
    "spark.python.worker.reuse", types.boolean, True, "Reuse worker processes across tasks"
)
LOCAL_DIR: Final = Property(
    "spark.local.dir",
    types.text,
    "",
    "Scratch directory for local[N] (the first of a list); empty: the system's temporary directory",
)
PY_FILES: Final = Property("spark.submit.pyFiles", LIST, (), "Passed to addPyFile at start-up")
FILES: Final = Property("spark.files", LIST, (), "Passed to addFile at start-up")
ARCHIVES: Final = Property("spark.archives", LIST, (), "Passed to addArchive at start-up")

# --- The driver ----------------------------------------------------------------------------------

DRIVER_HOST: Final = Property(
    "spark.driver.host",
    types.text,
    "",
    "Driver address that executors connect to; empty: detected from the route to each agent",
)
BIND_ADDRESS: Final = Property(
    "spark.driver.bindAddress",
    types.text,
    "",
    "The address on which the driver listens for executors; empty: spark.driver.host, or else "
    "loopback under `mesos-py local` and all addresses elsewhere",
)
DRIVER_PORT: Final = Property(
    "spark.driver.port", types.port_number, 0, "Port that executors connect to; 0: any"
)
PROGRESS: Final = Property(
    "spark.ui.showConsoleProgress", types.boolean, True, "Show stage progress on a terminal"
)
UI: Final = Property("spark.ui.enabled", types.boolean, True, "Serve the status page")
UI_HOST: Final = Property(
    "spark.ui.host", types.text, "127.0.0.1", "Listen address of the status page"
)
UI_PORT: Final = Property(
    "spark.ui.port",
    types.port_number,
    4040,
    "Port of the status page; if it is in use, the next 16 are tried",
)

# --- Executors on a cluster ----------------------------------------------------------------------

EXECUTOR_CORES: Final = Property(
    "spark.executor.cores", types.integer, 1, "Concurrent tasks per executor", _at_least_one
)
EXECUTOR_MEMORY: Final = Property(
    "spark.executor.memory",
    MEBIBYTES,
    1 << 30,
    "Memory per executor for tasks and persisted partitions",
    _min_memory,
)
EXECUTOR_OVERHEAD: Final = Property(
    "spark.executor.memoryOverhead",
    MEBIBYTES,
    0,
    "Additional memory per executor; 0: the larger of 64m x (cores + 1) and 10% of its memory",
    _non_negative,
)
MAX_CORES: Final = Property(
    "spark.cores.max",
    types.integer,
    0,
    "Maximum CPUs across all executors; 0: unlimited",
    _non_negative,
)
INSTANCES: Final = Property(
    "spark.executor.instances",
    types.integer,
    0,
    "A fixed number of executors, unless dynamic allocation is configured; 0: dynamic",
    _non_negative,
)
DYNAMIC: Final = Property(
    "spark.dynamicAllocation.enabled",
    types.boolean,
    True,
    "Release idle executors; if set to true, spark.executor.instances is only a minimum",
)
MIN_EXECUTORS: Final = Property(
    "spark.dynamicAllocation.minExecutors",
    types.integer,
    0,
    "Minimum number of executors, even when idle",
    _non_negative,
)
MAX_EXECUTORS: Final = Property(
    "spark.dynamicAllocation.maxExecutors",
    types.integer,
    10_000,
    "Maximum number of executors",
    _at_least_one,
)
IDLE_S: Final = Property(
    "spark.dynamicAllocation.executorIdleTimeout",
    SECONDS,
    60.0,
    "Idle timeout of executors without persisted partitions",
)
CACHED_IDLE_S: Final = Property(
    "spark.dynamicAllocation.cachedExecutorIdleTimeout",
    SECONDS,
    types.MAX_DURATION_S,
    "Idle timeout of executors with persisted partitions",
)
START_S: Final = Property(
    "spark.mesos_py.executor.startTimeout",
    SECONDS,
    120.0,
    "How long a launched executor has to register with the driver",
    _positive,
)
ROLE: Final = Property("spark.mesos.role", types.text, "*", "Role to request resources for")
IMAGE: Final = Property(
    "spark.mesos.executor.docker.image",
    types.text,
    "",
    "Docker image for executors; must contain Python and mesos-py",
)
URIS: Final = Property("spark.mesos.uris", LIST, (), "URIs to fetch into each executor's sandbox")
PYTHON: Final = Property(
    "spark.pyspark.python",
    types.text,
    "",
    "Python interpreter on the agents; empty: the driver's path, or python3 in an image",
)
USER: Final = Property(
    "spark.mesos_py.user", types.text, "", "User that executors run as; empty: the driver's user"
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
    """Return the variables set by `spark.executorEnv.NAME` properties."""
    return {
        name.removeprefix(EXECUTOR_ENV): value
        for name, value in conf.items()
        if name.startswith(EXECUTOR_ENV) and name != EXECUTOR_ENV
    }
