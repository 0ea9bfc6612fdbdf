"""What the agent knows about the use and the health of its GPUs."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from mesos_py.v1 import types_pb2 as pb


class GpuProcess(NamedTuple):
    """A process that computes on a GPU.

    Attributes:
        lineage: The IDs of the process, its session and its ancestors. Empty if the agent cannot
            see the process, as in a PID namespace.
        marks: Text that has the ID of the process's container, if there is one: the process's
            cgroups, and the ID in its own or an ancestor's environment.
        start: When the process started, which tells it from a later process with the same ID.
        memory_bytes: The process's memory on the GPU, or None if that is unknown.
    """

    pid: int
    user: str = ""
    lineage: tuple[int, ...] = ()
    marks: str = ""
    start: str = ""
    memory_bytes: int | None = None


@dataclass(frozen=True)
class Reading:
    """The driver's view of a GPU or a MIG slice at one time. None means unknown.

    Attributes:
        was_busy: Whether the GPU was busy at some time since the previous reading.
        loads: The ID and the utilization of each process that was busy since the previous reading.
            Empty if the driver does not tell.
        error: Why the GPU is unusable now.
        xid: A fatal event since the previous reading.
        unready: Why CUDA cannot start now, although the GPU is not at fault.
    """

    index: str = ""
    uuid: str = ""
    minor: int | None = None
    model: str = ""
    is_sliced: bool = False
    memory_total: int | None = None
    memory_used: int | None = None
    utilization: int | None = None
    was_busy: bool = False
    processes: tuple[GpuProcess, ...] = ()
    loads: tuple[tuple[int, int], ...] = ()
    error: str = ""
    xid: str = ""
    unready: str = ""


class Failure(NamedTuple):
    """A task that failed soon after its launch, without having used its GPUs."""

    user: str
    launched_s: float


class Suspect(NamedTuple):
    """A GPU for the agent to test, with the paths of its own nodes and of each other GPU's."""

    name: str
    nodes: list[str]
    other_nodes: list[list[str]]
    uuid: str


@dataclass
class Condition:
    """One GPU's latest reading and problems. The problems outlast a reader that hangs.

    Attributes:
        strangers: The processes on the GPU that do not belong to the GPU's holder.
        outsiders: Those of the strangers that have a known user and belong to no container.
        failures: The latest tasks on the GPU, if all of them failed.
        suspension: Why and for how long the GPU is withheld because of those failures, or "".
        suspensions: How often the GPU has been withheld since a task last worked on it.
        untested: The number of failures since the agent last tested the GPU.
        test: What withholds the GPU during a test or after a failed one, or "".
    """

    reading: Reading = field(default_factory=Reading)
    error: str = ""
    xid: str = ""
    strangers: tuple[GpuProcess, ...] = ()
    outsiders: tuple[GpuProcess, ...] = ()
    failures: list[Failure] = field(default_factory=list)
    suspension: str = ""
    suspensions: int = 0
    untested: int = 0
    test: str = ""


@dataclass(slots=True)
class GpuUse:
    """A container's use of its GPUs. The first three fields are those of `TotalUsage`.

    Attributes:
        utilization: The mean over the GPUs in the latest reading.
        memory_bytes: The most memory in use on one GPU in the latest reading.
    """

    measured_s: float = 0.0
    busy_s: float = 0.0
    peak_bytes: int = 0
    utilization: float | None = None
    memory_bytes: int | None = None
    idle_s: float = 0.0
    checkpoint_due_s: float = 0.0

    def fill(self, total: pb.TotalUsage) -> None:
        """Add the totals to a message field, which stays unset if nothing was measured."""
        if self.measured_s or self.peak_bytes:
            total.gpu_measured_seconds, total.gpu_busy_seconds = self.measured_s, self.busy_s
            total.peak_gpu_memory_bytes = self.peak_bytes
