"""Compute the resources of each mesos-py task, and divide them among its Dask workers."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from dask.utils import parse_bytes
from distributed.deploy.utils import nprocesses_nthreads

from frameworks.common.worker_pool import MAX_WORKERS
from mesos_py.errors import InvalidValue
from mesos_py.pools.core.executor_pool import ExecutorSize
from mesos_py.resources.gpus import parse_gpus
from mesos_py.resources.scalars import NAME

MB: Final = 2**20
MEM_PER_THREAD_MB: Final = 1024
MIN_MEM_MB: Final = 256
# Larger than any machine, but small enough to catch a size that was given in bytes by mistake.
MAX_MEM_MB: Final = 64 * 2**20


@dataclass(frozen=True, slots=True)
class Sizing:
    """The resources of one task, which dask-jobqueue calls a job, and its number of workers.

    Attributes:
        mem_field: The name of the memory argument, "mem" or "memory", to use in messages.
    """

    task: ExecutorSize
    processes: int
    mem_field: str

    @classmethod
    def of(
        cls,
        cpus: float | None = None,
        mem: float | str | None = None,
        *,
        cores: int | None = None,
        memory: float | str | None = None,
        processes: int | None = None,
        gpus: int | str = 0,
        gpu_mem_mb: int = 0,
        resources: Mapping[str, int] | None = None,
    ) -> Sizing:
        """Interpret the arguments of `MesosCluster`. Raises InvalidValue."""
        if cores is not None and cpus is not None:
            raise InvalidValue("cores", cores, "cannot be combined with cpus")
        if memory is not None and mem is not None:
            raise InvalidValue("memory", memory, "cannot be combined with mem")
        if cores is not None:
            cpus = cores = whole_number("cores", cores, 1)
        elif cpus is None:
            cpus = 1
        elif not _is_number(cpus) or cpus < 0.01:
            raise InvalidValue("cpus", cpus, "must be a number of at least 0.01")
        threads = max(1, int(cpus))
        request = parse_gpus("gpus", gpus if isinstance(gpus, str) else whole_number("gpus", gpus))
        devices = _devices(request.number, {} if resources is None else resources)
        if processes is None:
            processes = 1 if cores is None else nprocesses_nthreads(cores)[0]
            processes = math.gcd(processes, *devices.values())
        processes = whole_number("processes", processes, 1, threads)
        for name, count in devices.items():
            if count % processes:
                raise InvalidValue("processes", processes, f"must divide the task's {count} {name}")
        if memory is not None:
            field, mem_mb = "memory", _megabytes("memory", memory, "bytes", processes)
        elif mem is not None:
            field, mem_mb = "mem", _megabytes("mem", mem, "MB", processes)
        else:
            field, mem_mb = (
                "mem" if cores is None else "memory",
                max(gpu_mem_mb, threads * MEM_PER_THREAD_MB),
            )
        size = ExecutorSize(threads, mem_mb, 0, cpus, tuple(devices.items()), request)
        return cls(size, processes, field)

    @property
    def worker_threads(self) -> int:
        return self.task.slots // self.processes

    @property
    def worker_bytes(self) -> int:
        return self.task.mem_mb * MB // self.processes

    @property
    def worker_resources(self) -> dict[str, int]:
        """The Dask resources of each worker."""
        return {"GPU" if k == "gpus" else k: n // self.processes for k, n in self.task.devices}

    @property
    def max_workers(self) -> int:
        return MAX_WORKERS * self.processes

    def tasks_for(self, field: str, workers: float) -> int:
        """Return the number of tasks needed to run `workers` workers. Raises InvalidValue."""
        return math.ceil(whole_number(field, workers, 0, self.max_workers) / self.processes)

    def worker_names(self, task: str) -> list[str]:
        if self.processes == 1:
            return [task]
        return [f"{task}-{number}" for number in range(self.processes)]


def whole_number(field: str, value: float, low: int = 0, high: int = MAX_WORKERS) -> int:
    """Return `value` as an integer. Raises InvalidValue if it is out of range."""
    if not _is_number(value) or value != int(value) or not low <= value <= high:
        raise InvalidValue(field, value, f"must be a whole number from {low} to {high}")
    return int(value)


def _devices(gpus: int, resources: object) -> dict[str, int]:
    if not isinstance(resources, Mapping):
        raise InvalidValue("resources", resources, 'must be a dict such as {"fpgas": 1}')
    counts = {"gpus": whole_number("gpus", gpus)}
    for name, count in resources.items():
        if name in ("gpus", "GPU"):
            raise InvalidValue("resources", name, "is set by the argument gpus")
        is_name = isinstance(name, str) and NAME.fullmatch(name)
        if not is_name or name in ("cpus", "mem", "disk", "ports"):
            raise InvalidValue("resources", name, "is not a valid name for a custom resource")
        counts[name] = whole_number(f"resources[{name!r}]", count)
    return {name: count for name, count in counts.items() if count}


def _megabytes(field: str, value: float | str, unit: str, processes: int) -> int:
    """Convert a size, or a number of `unit`, to MB. Raises InvalidValue."""
    forms = f'a number of {unit} or a size such as "4GiB"'
    try:
        if isinstance(value, str) and not value.isdigit():
            mem_mb = parse_bytes(value) / MB
        else:
            mem_mb = float(value) / (1 if unit == "MB" else MB)
    except ValueError, TypeError, OverflowError:
        raise InvalidValue(field, value, f"must be {forms}") from None
    if not mem_mb >= MIN_MEM_MB * processes:
        each = f" for each of {processes} processes" if processes > 1 else ""
        raise InvalidValue(field, value, f"must be at least {MIN_MEM_MB} MB{each}; give {forms}")
    if mem_mb > MAX_MEM_MB:
        raise InvalidValue(field, value, f"is more than {MAX_MEM_MB >> 20} TB; give {forms}")
    return math.ceil(mem_mb)


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and math.isfinite(value)
