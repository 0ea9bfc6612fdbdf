"""Compute the additional batch nodes that queued jobs need, within the limits on new nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from frameworks.torque.core.planning import MAX_ARRAY_JOBS, Limits, Plan, ends_within
from frameworks.torque.core.records import Job, Size, size_of

# Each `Shortfall` is declared to the master as one `Need`. This cap stays far below the master's
# limit on their number.
MAX_SHORTFALLS: Final = 100


@dataclass(frozen=True, slots=True)
class Shortfall:
    """A request for `count` more batch nodes of one size, including the node daemon's overhead.

    If `gang` is set, the job can start only when it has all of the nodes.
    """

    job_id: str
    size: Size
    count: int
    gang: bool


def shortfalls(plan: Plan, limits: Limits, lifetimes_s: Mapping[str, float]) -> list[Shortfall]:
    """List the nodes that unplaced jobs still need, in queue order.

    `limits` must already be reduced by the nodes that `plan` starts.
    """
    found: list[Shortfall] = []
    free, nodes, share = dict(plan.free), limits.nodes, limits.size
    for job in _copies(plan):
        if not nodes or len(found) >= MAX_SHORTFALLS:
            break
        rest = dict(free)
        size, count = size_of(job), job.nodes - _use_free_nodes(job, rest, lifetimes_s)
        if job.packable and count > nodes:
            slots = -(-count // nodes)
            size, count = size * slots, -(-count // slots)
        size += limits.overhead
        if not 0 < count <= nodes or not share.contains(size * count):
            continue
        free, nodes, share = rest, nodes - count, share - size * count
        new = Shortfall(job.job_id, size, count, gang=count > 1)
        if not found or new.gang or found[-1].gang or found[-1].size != size:
            found.append(new)
        elif not limits.one_per_agent:
            # Merge consecutive requests of the same size. With `one_per_agent`, the extra request
            # is dropped instead, because the master might make room for both nodes on one agent.
            found[-1] = replace(found[-1], count=found[-1].count + 1)
    return found


def _copies(plan: Plan) -> Iterator[Job]:
    for job in plan.unplaced:
        for _ in range(min(job.count, MAX_ARRAY_JOBS) - plan.placed.get(job.job_id, 0)):
            yield job


def _use_free_nodes(job: Job, free: dict[str, Size], lifetimes_s: Mapping[str, float]) -> int:
    """Return how many of a job's requested nodes fit in `free`, and deduct them from `free`."""
    need, used = size_of(job), 0
    for name, available in free.items():
        if not ends_within(job, lifetimes_s.get(name)):
            continue
        left, limit = available, job.nodes if job.packable else min(job.nodes, used + 1)
        while used < limit and left.contains(need):
            left, used = left - need, used + 1
        free[name] = left
    return used
