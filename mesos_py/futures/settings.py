"""The validated arguments of a `ClusterExecutor`."""

from __future__ import annotations

import functools
import math
import os
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from numbers import Integral
from typing import Any, Final

from mesos_py.config import fields
from mesos_py.config.types import duration_s, resource_size
from mesos_py.errors import InvalidValue
from mesos_py.futures import worker_code
from mesos_py.pools.core.executor_pool import ExecutorSize
from mesos_py.resources.gpus import parse_gpus
from mesos_py.resources.scalars import NAME
from mesos_py.security.identity import Identity
from mesos_py.v1.types_pb2 import ContainerInfo

_MIN_MEM_MB: Final = 64
_MAX_MEM_MB: Final = 64 * 2**20
# Unless these variables are set, numerical libraries start a thread for every core of the machine.
THREAD_VARIABLES: Final = (
    "OMP_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "BLIS_NUM_THREADS",
    "NUMBA_NUM_THREADS",
    "NUMEXPR_NUM_THREADS",
    "POLARS_MAX_THREADS",
    "LOKY_MAX_CPU_COUNT",
)

Duration = float | str | timedelta


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of a `ClusterExecutor` that apply to all of its workers."""

    master: str
    identity: Identity
    name: str
    role: str
    user: str
    max_workers: int
    preemptible: bool
    idle_timeout_s: float
    agent_timeout_s: float
    max_tasks_per_child: int | None
    # The command of the interpreter. If it is empty, each worker searches its agent.
    python: list[str]
    env: Mapping[str, str]
    uris: list[str]
    container: ContainerInfo | None
    initializer: list[bytes]
    venv: bool = False

    @property
    def argv(self) -> list[str]:
        return worker_code.command(self.python)

    def environment(self, size: ExecutorSize) -> dict[str, str]:
        threads = str(max(1, int(size.cpus or 1)))
        # Copy the user's OMP_NUM_THREADS to the library-specific variables, which take precedence.
        if self.env.get("OMP_NUM_THREADS", "").isdigit():
            threads = self.env["OMP_NUM_THREADS"]
        return {**dict.fromkeys(THREAD_VARIABLES, threads), **self.env}


@dataclass(frozen=True)
class CallOptions:
    """The settings that can differ from call to call."""

    cpus: float = 1
    mem: int | None = None
    gpus: int | str = 0
    resources: tuple[tuple[str, int], ...] = ()
    time_limit: float = math.inf
    rerun: bool = True
    # The memory in MB that the CPUs and GPUs bring on this cluster, if `mem` is not set.
    default_mem: int = 0

    @property
    def least_mem(self) -> int:
        """The least default memory in MB, unless an agent has less."""
        return 1024 * max(1, int(self.cpus))

    def updated(self, **given: object) -> CallOptions:
        """Return a copy with the given options replaced, ignoring None. Raises InvalidValue."""
        return replace(self, **{k: _CHECKS[k](k, v) for k, v in given.items() if v is not None})

    @functools.cached_property
    def size(self) -> ExecutorSize:
        gpus = parse_gpus("gpus", self.gpus)
        devices = tuple(each for each in (("gpus", gpus.number), *self.resources) if each[1])
        mem_mb = self.mem or self.default_mem or self.least_mem
        return ExecutorSize(1, mem_mb, 0, self.cpus, devices, gpus)


def seconds(field: str, value: object) -> float:
    """Convert a positive duration, which may be infinite. Raises InvalidValue."""
    found = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(found, str):
        found = duration_s.read_field(field, found)
    if isinstance(found, bool) or not isinstance(found, int | float) or not found > 0:
        raise InvalidValue(field, value, 'must be positive seconds, or a duration such as "5m"')
    return float(found)


class InvalidCount(InvalidValue, ValueError):
    """An invalid count. It is also a ValueError, to match the standard executors."""


def positive(field: str, value: object, high: int = sys.maxsize) -> int:
    """Convert a positive integer of any type, such as NumPy's. Raises InvalidValue."""
    if not isinstance(value, Integral) or not 1 <= int(value) <= high:
        limit = f" of at most {high}" if high < sys.maxsize else ""
        raise InvalidCount(field, value, f"must be a positive integer{limit}")
    return int(value)


def variables(env: object) -> dict[str, str]:
    """Validate environment variables from any mapping, such as `os.environ`.

    Raises InvalidValue.
    """
    return fields.texts("env", dict(env) if isinstance(env, Mapping) else env)


def as_list(given: object) -> list[Any]:
    """Convert an argument to a list. A single string or path becomes a list of one item."""
    if isinstance(given, Iterable) and not isinstance(given, str | bytes | os.PathLike):
        return list(given)
    return [] if given is None else [given]


def _megabytes(field: str, value: object) -> int:
    mem_mb = resource_size.read_field(field, value)
    if not _MIN_MEM_MB <= mem_mb <= _MAX_MEM_MB:
        reason = f'must be from {_MIN_MEM_MB} MB to 64 TB, in MB or as a size such as "2GB"'
        raise InvalidValue(field, value, reason)
    return math.ceil(mem_mb)


def _count(field: str, value: object) -> int:
    return fields.integer(field, value, 0, 10**6)


def _gpus(field: str, value: object) -> object:
    if isinstance(value, str):
        return value if parse_gpus(field, value).number else 0
    return _count(field, value)


def _custom_resources(field: str, value: object) -> tuple[tuple[str, int], ...]:
    if not isinstance(value, Mapping):
        raise InvalidValue(field, value, 'must be a dict such as {"fpgas": 1}')
    for name in value:
        is_name = isinstance(name, str) and NAME.fullmatch(name)
        if not is_name or name in ("cpus", "mem", "gpus", "ports"):
            raise InvalidValue(field, name, "is not a valid name for a custom resource")
    return tuple(sorted((name, _count(f"{field}.{name}", n)) for name, n in value.items()))


_CHECKS: Final[dict[str, Any]] = {
    "cpus": lambda field, value: fields.number(field, value, 0.01, 10**6),
    "mem": _megabytes,
    "gpus": _gpus,
    "resources": _custom_resources,
    "time_limit": seconds,
    "rerun": fields.boolean,
}
