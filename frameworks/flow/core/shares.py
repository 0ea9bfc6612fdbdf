"""Fair sharing between jobs of equal priority, as a discount on the cost of waiting.

The solver pays a cost for each task that it leaves waiting. That cost is discounted by the share
that the task's job would already hold, so jobs with smaller shares go first. Shares are rounded to
levels that are 9% apart, so that the identical tasks of a large job still merge into a few nodes of
the flow network.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from frameworks.flow.core import costs
from frameworks.flow.core.arrays import Floats, Ints, ints, ranges, sums_before
from frameworks.flow.core.machines import BANDWIDTH_COLUMN, Machines
from frameworks.flow.core.network import CLUSTER, MAX_COST
from frameworks.flow.core.policies.base import Policy
from frameworks.flow.core.slots import fitting
from frameworks.flow.core.tasks import WAITING, TaskTable

LEVEL_COST: Final = 20_000
MAX_LEVEL: Final = 128
_LEVELS_PER_DOUBLING: Final = 8


def update_shares(
    policy: Policy, machines: Machines, tasks: TaskTable, room: Ints, waiting: Ints, now_s: float
) -> None:
    """Compute the fair-share adjustments to the waiting tasks' costs.

    The results are stored in `tasks.share_discount` and `tasks.share_offset`.
    """
    tasks.share_discount[waiting], tasks.share_offset = 0, 0
    job, shape = tasks.job.take(waiting), tasks.shape.take(waiting)
    if not len(job) or job.min() == job.max():
        return
    shapes = np.flatnonzero(np.bincount(shape)).tolist()
    slots = {each: fitting(room, tasks.needs()[each]) * machines.usable for each in shapes}
    anywhere = tasks.max_saving.take(waiting).max() < MAX_COST
    if anywhere and all(free.sum() >= len(waiting) for free in slots.values()):
        return
    saving = _savings(machines, tasks, waiting, slots)
    order = np.lexsort((tasks.serial.take(waiting), -saving, job))
    rows, job, shape = waiting[order], job[order], shape[order]
    launched = np.bincount(tasks.job[tasks.state > WAITING], minlength=job[-1] + 1)
    size = _dominant_shares(machines, tasks)
    held = (launched[job] + sums_before(job, np.ones_like(job))) * size[shape] / size[shapes].min()
    level = ints(np.minimum(np.ceil(_LEVELS_PER_DOUBLING * np.log2(1 + held)), MAX_LEVEL))
    # `level` is the job's share on a logarithmic scale. Discount any cost for waiting time that
    # exceeds one level. For a job that holds resources, waiting time then only breaks ties within a
    # level.
    excess = np.maximum(costs.age_costs(policy, tasks, rows, now_s) - (LEVEL_COST - 1), 0)
    # Shift the levels so that the last task to get a slot is in the middle of the range. This keeps
    # costs stable between rounds, so the solver can reuse its node prices.
    rank = level - ints(tasks.priority[rows]) * (MAX_LEVEL + 1)
    last = min(max(int(free.sum()) for free in slots.values()), len(rows) - 1)
    cutoff = np.partition(rank, last)[last] % (MAX_LEVEL + 1)
    steps = np.clip(level - cutoff + MAX_LEVEL // 2, 1, MAX_LEVEL)
    tasks.share_discount[rows] = (steps * LEVEL_COST + excess) * (level > 0)
    tasks.share_offset = MAX_LEVEL * LEVEL_COST


def migration_penalty(tasks: TaskTable, waiting: Ints, rivals: Ints, free_slots: int) -> int:
    """Return the extra cost of migrating a running task while fair sharing is in effect.

    Fair sharing gives free slots to tasks that gain no data locality there, which makes the slots
    look cheap. Without a penalty, running tasks would be killed and moved to those slots to gain a
    few seconds.

    `waiting` has the waiting tasks of the same size as the running task. `rivals` has the tasks of
    other sizes that fit somewhere.
    """
    anywhere = tasks.max_saving.take(waiting) < MAX_COST
    spare = free_slots - np.count_nonzero(anywhere)
    if spare > np.count_nonzero(tasks.max_saving.take(rivals) < MAX_COST):
        return 0
    # A waiting task that can run only on specific machines could push a running task off them, just
    # because its own job has a lower share. Prevent that with a high penalty, unless there are
    # spare slots that might otherwise stay idle.
    tied = ~anywhere & (tasks.arc_count.take(waiting) > 0)
    return tasks.share_offset if spare <= 0 and tied.any() else LEVEL_COST


def _dominant_shares(machines: Machines, tasks: TaskTable) -> Floats:
    """Return each task size's dominant share: its largest fraction of any cluster resource."""
    fractions = tasks.needs() / np.maximum(machines.usable @ machines.total.astype(float), 1)
    fractions[:, BANDWIDTH_COLUMN] = 0
    shares: Floats = fractions.max(axis=1)
    return shares


def _savings(machines: Machines, tasks: TaskTable, waiting: Ints, slots: dict[int, Ints]) -> Ints:
    """Return how much cheaper each waiting task's best free slot is than its worst placement.

    Within a job, the task with the largest saving is placed first.
    """
    saving = np.zeros(len(waiting), np.int64)
    choosy = np.flatnonzero(tasks.arc_count.take(waiting) > 1)
    shape = tasks.shape.take(waiting[choosy])
    for number, free in slots.items():
        members = choosy[shape == number]
        if not len(members) or not free.any():
            continue
        leads = free > 0
        leads[machines.parent[leads]] = leads[CLUSTER] = True
        rows = waiting[members]
        first, owner, block = np.unique(tasks.first_arc[rows], True, True)
        count = tasks.arc_count[rows[owner]]
        arcs = ranges(first, count)
        cost = np.where(leads[tasks.heads[arcs]], tasks.costs[arcs], MAX_COST)
        least = np.minimum.reduceat(cost, np.cumsum(count) - count)
        saving[members] = tasks.worst_cost[rows] - least[block]
    return saving
