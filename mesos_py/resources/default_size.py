"""The CPUs and memory of a task that does not name them.

A default must not keep a task from starting, so it follows the smallest agent and the role's
limits. On an agent with 16 CPUs and 64 GB, a task gets 2 GB per CPU. That is half of the agent's
memory per CPU, because short tasks can borrow the CPUs of long ones, but not their memory.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from mesos_py.resources.gpus import GpuRequest, count_gpus, includes_model
from mesos_py.resources.scalars import MILLI

if TYPE_CHECKING:
    from mesos_py.policy import RolePolicy
    from mesos_py.resources import Resources

LEAST_MEM_MB: Final = 128
_MOST_MB_PER_CPU: Final = 4096
# The CPUs and MB of a GPU task: the least per task, the most per GPU, and per GPU if no agent has
# one.
_LEAST: Final = {"cpus": 1, "mem": LEAST_MEM_MB}
_MOST: Final = {"cpus": 4, "mem": 4 * _MOST_MB_PER_CPU}
_UNINFORMED: Final = {"cpus": 1, "mem": 2048}
NO_GPUS: Final = GpuRequest()


class Room(NamedTuple):
    """A number of CPUs, and the MB of memory that their tasks share."""

    cpus: float
    mem: float


def mem_per_cpu(rooms: Collection[Room]) -> int:
    """Return the most MB per CPU, up to 4 GB, that lets tasks use every CPU of every room."""
    return min([_MOST_MB_PER_CPU, *(int(each.mem / each.cpus) for each in rooms if each.cpus)])


def proportional_mem(cpus: float, rooms: Collection[Room], least_mb: int) -> int:
    """Return the MB for a task with `cpus`, which is at least `least_mb` if every room has that."""
    # Apply a minimum, because agents that overcommit CPUs have very little memory per CPU.
    least = min([least_mb, *(each.mem for each in rooms)])
    return int(max(least, cpus * mem_per_cpu(rooms)))


class Bound(NamedTuple):
    """Scalars, in thousandths, within which a default size stays.

    With a `role`, the scalars are a limit or a guarantee. Otherwise they belong to an agent.
    """

    scalars: Mapping[str, int]
    model: str = ""
    role: str = ""
    is_guarantee: bool = False

    def amount(self, name: str) -> float:
        """Return one of the scalars in whole units, or 0."""
        return self.scalars.get(name, 0) / MILLI

    def serves(self, request: GpuRequest) -> bool:
        """Return whether this is an agent with GPUs of the requested kind, if any is requested."""
        has_gpus = request.resource in self.scalars and includes_model(self.model, request.model)
        return not self.role and (has_gpus or not request.number)

    def binds(self, role: str) -> bool:
        """Return whether this is a limit or guarantee of `role` or of one of its ancestors."""
        return bool(self.role) and f"{role}/".startswith(f"{self.role}/")


def agent_bounds(total: Resources, model: str) -> list[Bound]:
    """Describe an agent by its total, and by what a role without reservations can use there."""
    found = [Bound(total.plain.scalars, model)]
    if total.has_reserved:
        found.append(Bound(total.unreserved.select(("cpus", "mem")).scalars))
    return found


def role_bounds(role: str, policy: RolePolicy) -> list[Bound]:
    """Return a role's limits and its guarantee."""
    found = [Bound(each, role=role) for each in (policy.limit, policy.user_limit) if each]
    if policy.guarantee:
        found.append(Bound(policy.guarantee, role=role, is_guarantee=True))
    return found


def default_size(
    bounds: Collection[Bound],
    role: str,
    cpus: float | None = None,
    gpus: GpuRequest = NO_GPUS,
    least_mb: int = LEAST_MEM_MB,
) -> dict[str, int]:
    """Return the default "cpus" and "mem" of a task. `cpus` is the number that it names, if any."""
    size = _for_gpus(bounds, gpus, role) if gpus.number else {"cpus": 1, "mem": 0}
    mem = _for_cpus(bounds, size["cpus"] if cpus is None else cpus, gpus, role, least_mb)
    return size | {"mem": max(size["mem"], mem)}


def _for_cpus(
    bounds: Collection[Bound], cpus: float, gpus: GpuRequest, role: str, least_mb: int
) -> int:
    """Return the memory that a task's CPUs bring."""
    # Less memory than this holds no program, so such a remainder must not shrink every task.
    bounds = [each for each in bounds if each.amount("mem") >= LEAST_MEM_MB / 4]
    agents = [each for each in bounds if each.serves(gpus) and each.amount("cpus")]
    if not agents:
        return least_mb  # any more might not fit the first agent that joins
    agents = [each for each in agents if each.amount("cpus") >= cpus] or agents
    rooms = [Room(2 * each.amount("cpus"), each.amount("mem")) for each in agents]
    # A role that is limited only in memory must still be able to fill the largest agent.
    largest = max(each.amount("cpus") for each in agents)
    rooms += (
        Room(each.amount("cpus") or largest, each.amount("mem"))
        for each in bounds
        if each.binds(role)
    )
    return proportional_mem(cpus, rooms, least_mb)


def _for_gpus(bounds: Collection[Bound], request: GpuRequest, role: str) -> dict[str, int]:
    """Return the whole CPUs and the memory that a task's GPUs bring.

    Each GPU brings at most what a free GPU keeps on any suitable agent (see `gpu_surplus`), and at
    most its part of the role's limits, and of a guarantee that is meant for GPU work.
    """
    parts = [
        (each.scalars, 2 * count_gpus(each.scalars)) for each in bounds if each.serves(request)
    ]
    most = _MOST if parts else _UNINFORMED
    for each in bounds:
        if each.binds(role) and ("gpus" in each.scalars or not each.is_guarantee):
            parts.append((each.scalars, max(MILLI * request.number, count_gpus(each.scalars))))
    per_gpu = {
        name: min([amount, *(scalars[name] / gpus for scalars, gpus in parts if name in scalars)])
        for name, amount in most.items()
    }
    return {name: max(_LEAST[name], int(each * request.number)) for name, each in per_gpu.items()}
