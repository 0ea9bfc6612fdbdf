"""The Spark properties that size the workers, and the defaults that make applications elastic."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from frameworks.common.properties import Property
from frameworks.common.spark_types import BYTES, DOUBLE, MEBIBYTES
from frameworks.common.worker_pool import MAX_WORKERS
from frameworks.spark.core import containers
from mesos_py.config import types
from mesos_py.errors import InvalidValue
from mesos_py.pools.core.executor_pool import ExecutorSize
from mesos_py.resources.gpus import GpuRequest

MB: Final = 2**20
# The heap of the worker daemon, and its share of the task with its launcher and the JVM's overhead.
DAEMON_HEAP_MB: Final = 192
DAEMON_MB: Final = 320
# Each core gets a Python process, which needs room for pandas, Arrow and a batch of data.
PYTHON_PER_CORE_MB: Final = 256
# The daemons do little work, so favour a quick start and a small footprint.
DAEMON_JAVA_OPTIONS: Final = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1"
SECRET: Final = "spark.authenticate.secret"
# Spark's daemons read the secret from this variable.
SECRET_VARIABLE: Final = "_SPARK_AUTH_SECRET"


def _min_memory(value: int) -> None:
    if value < 450 * MB:
        raise ValueError("must be at least 450m")


def _port(value: int) -> None:
    if not 0 <= value <= 65535:
        raise ValueError("must be from 0 to 65535")


_positive = types.at_least(1)
_count = types.at_least(0)

CORES: Final = Property("spark.executor.cores", types.integer, 1, "CPUs per worker", _positive)
MEMORY: Final = Property("spark.executor.memory", MEBIBYTES, 1024 * MB, "Heap size", _min_memory)
OVERHEAD: Final = Property("spark.executor.memoryOverhead", MEBIBYTES, 0, "Memory beside the heap")
OVERHEAD_FACTOR: Final = Property(
    "spark.executor.memoryOverheadFactor", DOUBLE, 0.1, "Overhead per heap", types.at_least(0)
)
MIN_OVERHEAD: Final = Property(
    "spark.executor.minMemoryOverhead", MEBIBYTES, 384 * MB, "Minimum overhead"
)
PYTHON_MEMORY: Final = Property("spark.executor.pyspark.memory", MEBIBYTES, 0, "Memory for Python")
OFF_HEAP: Final = Property("spark.memory.offHeap.enabled", types.boolean, False, "Use off-heap")
OFF_HEAP_SIZE: Final = Property("spark.memory.offHeap.size", BYTES, 0, "Off-heap memory")
INSTANCES: Final = Property("spark.executor.instances", types.integer, 0, "Executors", _count)
DYNAMIC: Final = Property("spark.dynamicAllocation.enabled", types.boolean, True, "Follow the load")
MAX_EXECUTORS: Final = Property(
    "spark.dynamicAllocation.maxExecutors", types.integer, 0, "Maximum executors", _count
)
MAX_CORES: Final = Property("spark.cores.max", types.integer, 0, "Maximum cores", _positive)
DEFAULT_CORES: Final = Property(
    "spark.deploy.defaultCores", types.integer, 0, "Default of spark.cores.max", _positive
)
UI_PORT: Final = Property("spark.master.ui.port", types.integer, 0, "Default of --ui-port", _port)
AUTHENTICATE: Final = Property("spark.authenticate", types.boolean, True, "Require the secret")
SHUFFLE_SERVICE: Final = Property("spark.shuffle.service.enabled", types.boolean, False, "Refused")
ROLE: Final = Property("spark.mesos.role", types.text, "*", "Role to request resources for")
USER: Final = Property("spark.mesos_py.user", types.text, "", "Unix user of the workers")
PYTHON: Final = Property("spark.mesos_py.python", types.text, "", "Interpreter on the agents")
HOME: Final = Property("spark.mesos_py.home", types.text, "", "SPARK_HOME of the workers")
PYTHON_PATH: Final = "spark.executorEnv.PYTHONPATH"
# This property lists the defaults that `application_conf` added. On a shared cluster, those
# defaults are dropped and recomputed for each application.
_ADDED: Final = "spark.mesos_py.added"
# This property is ignored, because several workers on one host cannot share a fixed port.
_WORKER_UI_PORT: Final = "spark.worker.ui.port"
_MEMORY_PROPERTIES: Final = (
    OVERHEAD,
    OVERHEAD_FACTOR,
    MIN_OVERHEAD,
    PYTHON_MEMORY,
    OFF_HEAP_SIZE,
    OFF_HEAP,
)
# Variables in spark-env.sh that the daemons ignore, because mesos-py chooses these settings.
OVERRIDDEN_VARIABLES: Final = (
    *("SPARK_LOCAL_DIRS", "SPARK_LOCAL_IP", "SPARK_MASTER_HOST", "SPARK_MASTER_PORT"),
    *("SPARK_MASTER_WEBUI_PORT", "SPARK_WORKER_CORES", "SPARK_WORKER_DIR", "SPARK_WORKER_MEMORY"),
    *("SPARK_WORKER_INSTANCES", "SPARK_WORKER_PORT", "SPARK_WORKER_WEBUI_PORT"),
)

# Applications may override these.
_ELASTIC: Final = {
    DYNAMIC.name: "true",
    "spark.dynamicAllocation.shuffleTracking.enabled": "true",
    # By default, the output of finished jobs keeps executors until the driver collects garbage.
    "spark.dynamicAllocation.shuffleTracking.timeout": "5min",
    "spark.decommission.enabled": "true",
    "spark.storage.decommission.enabled": "true",
    "spark.storage.decommission.rddBlocks.enabled": "true",
    "spark.storage.decommission.shuffleBlocks.enabled": "true",
    # The last executor has nowhere to move its blocks to.
    "spark.executor.decommission.forceKillTimeout": "60s",
    # Each removed worker can fail a stage attempt.
    "spark.stage.maxConsecutiveAttempts": "10",
    "spark.stage.ignoreDecommissionFetchFailure": "true",
}
# Spark's ports run code for any peer that they admit.
_AUTHENTICATED: Final = {
    AUTHENTICATE.name: "true",
    "spark.network.crypto.enabled": "true",
    "spark.network.crypto.authEngineVersion": "2",
    "spark.network.crypto.saslFallback": "false",
}
# Unlike the default cipher, GCM detects tampering. It breaks jobs in releases without SPARK-56227.
_GCM: Final = {"spark.network.crypto.cipher": "AES/GCM/NoPadding"}
_GCM_SINCE: Final = (4, 3)
_DAEMON_ONLY_PREFIXES: Final = ("spark.deploy.", "spark.master.", "spark.worker.")
_DAEMON_PREFIXES: Final = (
    *_DAEMON_ONLY_PREFIXES,
    *("spark.authenticate", "spark.network.", "spark.rpc.", "spark.ssl.rpc."),
)


@dataclass(frozen=True, slots=True)
class Sizing:
    """The resources of one executor, from which those of its worker's task follow."""

    cores: int
    heap_mb: int
    overhead_factor: float
    min_overhead_mb: int
    extra_mb: int
    python_mb: int
    # The number of devices per worker, by Spark resource name.
    devices: Mapping[str, int]
    gpus: GpuRequest

    @classmethod
    def of(cls, conf: Mapping[str, str], *, python: bool = True) -> Sizing:
        """Read the executor size from the properties that Spark uses on YARN.

        If `python` is set, the default overhead includes memory for Python processes. Raises
        InvalidValue.
        """
        fixed = OVERHEAD.name in conf
        python = python and not fixed and not PYTHON_MEMORY.of(conf)
        extra = PYTHON_MEMORY.of(conf) + (OFF_HEAP_SIZE.of(conf) if OFF_HEAP.of(conf) else 0)
        return cls(
            CORES.of(conf),
            MEMORY.of(conf) // MB,
            0.0 if fixed else OVERHEAD_FACTOR.of(conf),
            (OVERHEAD if fixed else MIN_OVERHEAD).of(conf) // MB,
            math.ceil(extra / MB),
            CORES.of(conf) * PYTHON_PER_CORE_MB if python else 0,
            containers.devices_of(conf),
            containers.gpu_request(conf),
        )

    def overhead_mb(self, heap_mb: int) -> int:
        """Return the effective spark.executor.memoryOverhead for this heap."""
        return max(self.min_overhead_mb, int(heap_mb * self.overhead_factor)) + self.python_mb

    @property
    def executor_mb(self) -> int:
        return self.heap_mb + self.overhead_mb(self.heap_mb) + self.extra_mb

    def task_size(self, heap_mb: int) -> ExecutorSize:
        """Return the size of a worker that can run an executor with this heap."""
        beside_mb = self.overhead_mb(heap_mb) + self.extra_mb + DAEMON_MB
        devices = tuple((containers.cluster_name(name), n) for name, n in self.devices.items())
        return ExecutorSize(self.cores, heap_mb, beside_mb, devices=devices, gpu_request=self.gpus)


def environment_conf(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the core and memory defaults that Spark reads from environment variables."""
    names = {"SPARK_EXECUTOR_CORES": CORES.name, "SPARK_EXECUTOR_MEMORY": MEMORY.name}
    conf = {name: environ[variable] for variable, name in names.items() if environ.get(variable)}
    options = environ.get("SPARK_MASTER_OPTS", "")
    if found := re.findall(rf"-D{re.escape(DEFAULT_CORES.name)}=(\d+)", options):
        conf[DEFAULT_CORES.name] = found[-1]
    return conf


def cluster_conf(
    conf: Mapping[str, str], release: tuple[int, int], *, secure: bool, secret: str
) -> dict[str, str]:
    """Add this framework's defaults to `conf`. `secret` is used if one is needed and missing.

    Raises InvalidValue.
    """
    sizing, authenticates = Sizing.of(conf), AUTHENTICATE.of(conf)
    result = {
        # The driver's UI has no login, and shows queries and data paths. If the user turns it on,
        # it must still not let its readers end an application.
        "spark.ui.enabled": "false",
        "spark.ui.killEnabled": "false",
        **(_AUTHENTICATED if authenticates else {}),
        **(_GCM if authenticates and release >= _GCM_SINCE else {}),
        CORES.name: str(sizing.cores),
        MEMORY.name: f"{sizing.heap_mb}m",
        **conf,
    }
    if authenticates:
        result[SECRET] = result.get(SECRET) or secret
    elif secure:
        raise InvalidValue(
            AUTHENTICATE.name, conf[AUTHENTICATE.name], "must be true on a secure cluster"
        )
    return application_conf(result)


def application_conf(conf: Mapping[str, str]) -> dict[str, str]:
    """Validate `conf`, and add defaults that control the executor count. Raises InvalidValue."""
    if SHUFFLE_SERVICE.of(conf):
        raise InvalidValue(
            SHUFFLE_SERVICE.name,
            conf[SHUFFLE_SERVICE.name],
            "is not supported, because a worker stops when its executors have exited",
        )
    if (mode := conf.get("spark.submit.deployMode", "client")) != "client":
        raise InvalidValue("--deploy-mode", mode, "is not supported: the driver runs here (client)")
    added = _ELASTIC | _executor_limit(conf)
    added |= _parallelism({**added, **conf})
    return {**added, **conf, _ADDED: ",".join(sorted(added.keys() - conf.keys()))}


def shared_conf(base: Mapping[str, str], own: Mapping[str, str], *, python: bool) -> dict[str, str]:
    """Merge an application's properties (`own`) with those of a running cluster (`base`).

    Raises InvalidValue if the application requests more resources than the workers have.
    """
    added = base[_ADDED].split(",")
    conf = {name: value for name, value in base.items() if name not in added}
    conf |= {name: value for name, value in own.items() if name not in daemon_changes(base, own)}
    if INSTANCES.name in own and MAX_CORES.name not in own and _executor_limit(conf):
        conf.pop(MAX_CORES.name, None)
    for each in (
        ROLE,
        USER,
        HOME,
        containers.GPU_MODEL,
        containers.IMAGE,
        *containers.IMAGE_OPTIONS,
    ):
        if each.of(conf) != each.of(base):
            raise InvalidValue(each.name, own[each.name], "must be given to `spark up` instead")
    for size in (CORES, MEMORY):
        if size.of(conf) > size.of(base):
            reason = f"exceeds the shared cluster's workers, which allow {base[size.name]}"
            raise InvalidValue(size.name, own[size.name], reason)
    for device, count in containers.devices_of(conf).items():
        if count > (most := containers.devices_of(base).get(device, 0)):
            reason = f"exceeds the shared cluster's workers, which allow {most}"
            raise InvalidValue(containers.amount_property(device), count, reason)
    wanted_mb, room_mb = Sizing.of(conf, python=python).executor_mb, Sizing.of(base).executor_mb
    if wanted_mb > room_mb:
        names = (each.name for each in _MEMORY_PROPERTIES)
        name = next(name for name in names if conf.get(name) != base.get(name))
        reason = (
            f"makes an executor need {wanted_mb} MB, but the shared cluster's workers allow "
            f"{room_mb} MB; give it to `spark up`"
        )
        raise InvalidValue(name, own[name], reason)
    return application_conf(conf | {"spark.master": base["spark.master"]})


def daemon_changes(base: Mapping[str, str], own: Mapping[str, str]) -> list[str]:
    """List the properties in `own` that would need a restart of the Spark master or workers."""
    changed = (name for name, value in own.items() if base.get(name) != value)
    return [name for name in changed if name.startswith(_DAEMON_ONLY_PREFIXES)]


def count_warnings(conf: Mapping[str, str]) -> list[str]:
    """Return warnings about properties that conflict with spark.executor.instances.

    `conf` must be a result of `application_conf`.
    """
    if INSTANCES.name not in conf:
        return []
    count, problems = INSTANCES.of(conf), []
    given = conf.keys() - conf[_ADDED].split(",")
    if not count and not given & {DYNAMIC.name, MAX_EXECUTORS.name}:
        problems.append("sets no limit: the number of executors follows the load")
    # Tolerate a non-numeric maximum, because Spark parses it only under dynamic allocation.
    maximum = conf.get(MAX_EXECUTORS.name, "").strip()
    if maximum.isdecimal() and count > int(maximum):
        problems.append(f"exceeds {MAX_EXECUTORS.name}={maximum}, which does not reduce it")
    if 0 < (cores := MAX_CORES.of(conf)) < count * CORES.of(conf):
        problems.append(f"is reduced to {cores // CORES.of(conf)} by {MAX_CORES.name}={cores}")
    if count > MAX_WORKERS:
        problems.append(f"exceeds the limit of {MAX_WORKERS:,} workers")
    return [f"--num-executors {count} ({INSTANCES.name}) {problem}" for problem in problems]


def _executor_limit(conf: Mapping[str, str]) -> dict[str, str]:
    """Translate spark.executor.instances, which standalone mode ignores, into spark.cores.max.

    Return no properties if the user has explicitly enabled dynamic allocation or set its maximum.
    """
    count, dynamic = INSTANCES.of(conf), DYNAMIC.of(conf)
    if INSTANCES.name in conf and not count and not dynamic:
        reason = "must be at least 1 without dynamic allocation"
        raise InvalidValue(INSTANCES.name, conf[INSTANCES.name], reason)
    if not count or (dynamic and (DYNAMIC.name in conf or MAX_EXECUTORS.name in conf)):
        return {}
    limit = {MAX_CORES.name: str(count * CORES.of(conf))}
    if any(name.startswith("spark.dynamicAllocation.") for name in conf):
        return limit | {"spark.dynamicAllocation.initialExecutors": str(count)}
    # Turn off dynamic allocation, under which Spark refuses barrier stages.
    return limit | {DYNAMIC.name: "false"}


def _parallelism(conf: Mapping[str, str]) -> dict[str, str]:
    """Derive spark.default.parallelism from the requested cores.

    Spark's default is the number of cores of the registered executors. That default would be too
    low here, because an application starts before any executor has registered.
    """
    cores = CORES.of(conf)
    limits = [MAX_CORES.of(conf) or DEFAULT_CORES.of(conf)]
    if 0 < limits[0] < cores:
        name = MAX_CORES.name if MAX_CORES.name in conf else DEFAULT_CORES.name
        raise InvalidValue(name, conf[name], f"is less than one executor's {cores} cores")
    if DYNAMIC.of(conf):
        limits.append(MAX_EXECUTORS.of(conf) * cores)
    # Treat a core limit above the largest possible cluster as unlimited.
    known = [each for each in limits if 0 < each <= MAX_WORKERS * cores]
    return {"spark.default.parallelism": str(max(2, min(known)))} if known else {}


def daemon_conf(conf: Mapping[str, str]) -> dict[str, str]:
    """Return the properties of the Spark master and workers, without the secret."""
    shared = {name: text for name, text in conf.items() if name.startswith(_DAEMON_PREFIXES)}
    # Remove the UI ports too, because they would override the daemons' command lines.
    for name in (SECRET, UI_PORT.name, _WORKER_UI_PORT):
        shared.pop(name, None)
    return shared | {
        # The REST server runs submitted code without authentication.
        "spark.master.rest.enabled": "false",
        "spark.decommission.enabled": "true",
        "spark.port.maxRetries": "0",
    }


def ui_login_conf(key: str) -> dict[str, str]:
    """Return the properties that make a daemon's web UI require a token signed with `key`."""
    name = "org.apache.spark.ui.JWSFilter"
    return {"spark.ui.filters": name, f"spark.{name}.param.secretKey": key}


def ignored_properties(conf: Mapping[str, str]) -> list[str]:
    """List the properties in `conf` that neither Spark nor this framework reads."""
    options = containers.IMAGE_OPTIONS if containers.IMAGE.of(conf) else ()
    known = {
        _ADDED,
        *(
            e.name
            for e in (ROLE, USER, PYTHON, HOME, containers.GPU_MODEL, containers.IMAGE, *options)
        ),
    }
    prefixes = ("spark.mesos.", "spark.mesos_py.", _WORKER_UI_PORT)
    return sorted(name for name in conf if name.startswith(prefixes) and name not in known)
