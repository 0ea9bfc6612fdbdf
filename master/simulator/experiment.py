"""The parameters of a simulation run, and the cells of the published experiments."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

from mesos_py.errors import InvalidValue

DAY_S: Final = 86_400.0
KINDS: Final = ("batch", "service")
ARCHITECTURES: Final = ("single-path", "multi-path", "static", "offers", "shared")
# Every task has this size, so a machine is a number of slots.
TASK_CPUS: Final = 1.1
TASK_MEM_MB: Final = 1536
PREFILL: Final = 0.6
DEFAULT_T_JOB_S: Final = 0.1
DEFAULT_T_TASK_S: Final = 0.005
MAX_MACHINES: Final = 1_000_000
MAX_JOBS: Final = 20_000_000


@dataclass(frozen=True, slots=True)
class Workload:
    """One kind of job: its arrival rate, and the means of its task count and duration."""

    jobs_per_s: float
    tasks: float
    duration_s: float

    @property
    def mean_size(self) -> float:
        """The mean task count after rounding an exponential sample up."""
        return -1 / math.expm1(-1 / self.tasks)

    @property
    def load(self) -> float:
        """The mean number of running tasks."""
        return self.jobs_per_s * self.mean_size * self.duration_s


@dataclass(frozen=True, slots=True)
class Cell:
    """A cluster of equal machines and its workloads. `assumed` names the unpublished inputs."""

    machines: int
    slots: int
    batch: Workload
    service: Workload
    assumed: str


# Workloads are from table 3.1 of Konwinski's dissertation (UCB/EECS-2012-273). The assumed values
# were chosen so that the cells saturate at the loads that the Omega paper reports.
CELLS: Final = {
    "A": Cell(
        3_400,
        4,
        Workload(0.212, 37.19, 274),
        Workload(0.00274, 23.19, 317),
        "the number and size of machines",
    ),
    "B": Cell(
        20_000,
        5,
        Workload(0.585, 37.2, 280),
        Workload(0.005, 21, 418),
        "the number and size of machines, and the workload except for the service duration",
    ),
    "C": Cell(
        12_500,
        6,
        Workload(0.268, 37.33, 289),
        Workload(0.00114, 18.86, 18_610),
        "the size of machines",
    ),
}


@dataclass(frozen=True, slots=True)
class Experiment:
    """One simulation run. The fields correspond to the options of `mesos-py simulate run`.

    `t_job` and `t_task` apply to service jobs, and with "single-path" to all jobs.
    """

    arch: str = "shared"
    cell: str = "B"
    t_job: float = DEFAULT_T_JOB_S
    t_task: float = DEFAULT_T_TASK_S
    days: float = 1.0
    seed: int = 0
    t_job_batch: float | None = None
    batch_load: float = 1.0
    service_load: float = 1.0
    batch_schedulers: int = 1
    conflicts: str = "resources"
    gang: bool = False
    per_job_offers: bool = False
    sizes: str = "exponential"
    machines: int | None = None
    slots: int | None = None
    scale: float = 1.0
    real_core: bool = False
    allocator: str = "drf"

    def check(self) -> None:
        """Raise InvalidValue, naming the option, for a value that is invalid or has no effect."""
        ranges = {
            "t_job": (0, DAY_S),
            "t_task": (0, DAY_S),
            "t_job_batch": (0, DAY_S),
            "days": (0.001, 365),
            "batch_load": (0.001, 1000),
            "service_load": (0.001, 1000),
            "batch_schedulers": (1, 256),
            "machines": (2, MAX_MACHINES),
            "slots": (1, 255),
            "scale": (1, 10_000),
        }
        for name, (low, high) in ranges.items():
            value = getattr(self, name)
            if value is not None and not low <= value <= high:
                raise InvalidValue(_option(name), value, f"must be from {low:g} to {high:g}")
        requirements = {
            "batch_schedulers": (self.arch == "shared", "requires --arch shared"),
            "conflicts": (self.arch == "shared", "requires --arch shared"),
            "gang": (self.arch != "offers", "cannot be used with --arch offers"),
            "per_job_offers": (self.arch == "offers", "requires --arch offers"),
            "t_job_batch": (self.arch != "single-path", "cannot be used with --arch single-path"),
            "allocator": (
                self.arch == "offers" and self.real_core,
                "requires --arch offers and --real-core",
            ),
        }
        for name, (met, reason) in requirements.items():
            if not met and getattr(self, name) != getattr(_DEFAULT, name):
                raise InvalidValue(_option(name), getattr(self, name), reason)
        cell = self.scaled_cell()
        if cell.machines < 2:
            raise InvalidValue("--scale", self.scale, "leaves fewer than 2 machines")
        jobs = (cell.batch.jobs_per_s + cell.service.jobs_per_s) * self.days * DAY_S
        if jobs > MAX_JOBS:
            reason = f"means {jobs:,.0f} jobs at this load; the limit is {MAX_JOBS:,}"
            raise InvalidValue("--days", self.days, reason)

    @property
    def stretch(self) -> float:
        """The factor by which `scale` lengthens decisions, control delays and therefore waits."""
        return math.sqrt(self.scale)

    def scaled_cell(self) -> Cell:
        """Return the cell to simulate.

        Scaling divides the machines by `scale`, and arrival rates and job sizes by its square root.
        With `decision_s`, this preserves utilization, busyness and the probability of conflicts.
        """
        cell = CELLS[self.cell]
        return replace(
            cell,
            machines=round((self.machines or cell.machines) / self.scale),
            slots=self.slots or cell.slots,
            batch=self._scaled(cell.batch, self.batch_load),
            service=self._scaled(cell.service, self.service_load),
        )

    def _scaled(self, workload: Workload, load: float) -> Workload:
        size = max(1.001, workload.mean_size / self.stretch)
        tasks = workload.tasks if self.scale == 1 else -1 / math.log1p(-1 / size)
        return Workload(workload.jobs_per_s * load / self.stretch, tasks, workload.duration_s)

    def decision_s(self, kind: str) -> tuple[float, float]:
        """Return the scaled decision time per job and per task."""
        t_job, t_task = self.t_job, self.t_task
        if kind == "batch" and self.arch != "single-path":
            t_job = DEFAULT_T_JOB_S if self.t_job_batch is None else self.t_job_batch
            t_task = DEFAULT_T_TASK_S
        return t_job * self.stretch, t_task * self.scale


_DEFAULT: Final = Experiment()


def _option(name: str) -> str:
    return f"--{name.replace('_', '-')}"
