"""Build the resource demand (`Need` objects) that the flow queue declares to the master."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints, ints
from frameworks.flow.core.machines import BANDWIDTH, BANDWIDTH_COLUMN
from frameworks.flow.core.network import MAX_COST
from frameworks.flow.core.planner import Planner
from frameworks.flow.core.preferences import avoided_agents, reachable
from frameworks.flow.core.queue import REJECTED_S
from frameworks.flow.core.tasks import STALE, STOPPING, WAITING, TaskTable
from mesos_py.cell.demand import Running, total_needs
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import Need

DECLARE_S: Final = 1.0
MAX_ENDED: Final = 100


class Pace:
    """Limits how often the queue reports its resource demand to the master.

    The demand includes running tasks. Until the next report, the master therefore mistakes an ended
    task for a waiting one, and tries to free resources for it. To limit that effect, the report is
    sent early if many tasks have ended.
    """

    def __init__(self) -> None:
        self._due_s = 0.0
        self._ended = 0

    def take_turn(self, now_s: float, ended: int) -> bool:
        """Count newly ended tasks, and return whether to declare the demand now."""
        self._ended += ended
        if now_s < self._due_s and self._ended < MAX_ENDED:
            return False
        self._due_s, self._ended = now_s + DECLARE_S, 0
        return True


def needs_of(planner: Planner, now_s: float) -> list[Need]:
    """Return the queue's total demand, for `request_resources`."""
    return total_needs(_running(planner), _waiting(planner, now_s))


def _open_nodes(planner: Planner, row: int, now_s: float) -> Bools:
    """Return a mask of the machines on which a task could start, given enough free resources."""
    tasks = planner.tasks
    nodes = reachable(planner.machines, tasks, row)
    if rate := tasks.needs()[tasks.shape[row], BANDWIDTH_COLUMN]:
        nodes &= planner.link_room(now_s) >= rate
    return nodes


def _running(planner: Planner) -> Counter[Running]:
    tasks, agents = planner.tasks, planner.machines.agents
    # Count a waiting task as running if it already has a target machine, as in a migration. The
    # master need not free resources for such a task.
    machine = np.where(tasks.state == WAITING, tasks.target, tasks.machine)
    rows = np.flatnonzero((tasks.state >= WAITING) & (tasks.state < STOPPING) & (machine > 0))
    node = machine[rows] * (tasks.max_saving[rows] == MAX_COST)
    keys, counts = np.unique((ints(tasks.shape[rows]) << 32) + node, return_counts=True)
    sizes = {shape: _size(tasks, shape) for shape in set((keys >> 32).tolist())}
    running: Counter[Running] = Counter()
    for key, count in zip(keys.tolist(), counts.tolist(), strict=True):
        shape, tied = divmod(key, 1 << 32)
        running[Running(sizes[shape], "", agents[tied].id if tied else "")] += count
    return running


def _waiting(planner: Planner, now_s: float) -> Iterator[Need]:
    tasks, machines, hold = planner.tasks, planner.machines, planner.holds.current
    # Keep declaring a task whose launch the master has just refused. Otherwise, the task would lose
    # its place in the master's queue.
    ready = (tasks.state == WAITING) & (tasks.not_before_s <= now_s + REJECTED_S)
    groups = _groups(
        tasks, np.flatnonzero(ready & (tasks.target == 0) & (tasks.arc_count != STALE))
    )
    if hold is not None:
        groups.sort(key=lambda group: tasks.shape[group[0]] != tasks.shape[hold.row])
    groups.sort(key=lambda group: -tasks.priority[group[0]])
    for row, count in groups:
        demand = tasks.demands[row]
        assert demand is not None
        job, avoid = demand.job, []
        hosts = job.hosts
        if job.bandwidth_mbps or (tasks.max_saving[row] == MAX_COST and (job.image or not hosts)):
            allowed = _open_nodes(planner, row, now_s)
            if not allowed.any():
                continue
            others = machines.usable & ~allowed
            if hosts or allowed.sum() < others.sum():
                hosts = tuple({machines.labels[node] for node in np.flatnonzero(allowed).tolist()})
            else:
                avoid = [machines.agents[node].id for node in np.flatnonzero(others).tolist()]
        if hosts and row in tasks.avoided:
            avoid += [each.id for each in avoided_agents(machines, tasks, row)]
        if hold is not None and not planner.holds.admits(hold, ints([row]), now_s)[0]:
            avoid.append(machines.agents[hold.node].id)
        yield Need(
            job.name, job.needs, count, hosts=hosts, avoid=avoid, max_task_s=job.time_limit_s
        )


def _groups(tasks: TaskTable, rows: Ints) -> list[tuple[int, int]]:
    """Group interchangeable tasks. Return (one task's row, count) per group, oldest first."""
    # A job's tasks are not interchangeable if the policy restricts each task to different machines.
    own_arcs = (tasks.max_saving[rows] == MAX_COST) & ~tasks.pinned[rows]
    if tasks.avoided:
        own_arcs |= np.isin(rows, list(tasks.avoided))
    keys = (ints(tasks.job[rows]) << 32) + (tasks.first_arc[rows] + 1) * own_arcs
    _, first, counts = np.unique(keys, return_index=True, return_counts=True)
    rows, keys = rows[first], keys[first]
    placement = np.where(tasks.max_saving[rows] == MAX_COST, keys + 1, 0)
    limit = np.unique(tasks.limit_s[rows], return_inverse=True)[1]
    kinds = np.column_stack([tasks.priority[rows], tasks.shape[rows], limit, placement])
    _, first, kind = np.unique(kinds, axis=0, return_index=True, return_inverse=True)
    totals = ints(np.bincount(kind.ravel(), counts))
    order = np.argsort(tasks.serial[rows[first]])
    return list(zip(rows[first[order]].tolist(), totals[order].tolist(), strict=True))


def _size(tasks: TaskTable, shape: int) -> Resources:
    amounts = tasks.shapes[shape].items()
    return Resources({name: n for name, n in amounts if name not in (BANDWIDTH, "ports")})
