"""Build the needs that the queue declares: running tasks first, and then waiting tasks."""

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
    """A rate limiter for declaring needs.

    Needs include running tasks. When a task ends, the master sees unmet demand and tries to free
    resources for it until the next declaration. Needs are therefore declared early if many tasks
    have ended.
    """

    def __init__(self) -> None:
        self._due_s = 0.0
        self._ended = 0

    def take_turn(self, now_s: float, ended: int) -> bool:
        """Count newly ended tasks, and return whether to declare the needs now."""
        self._ended += ended
        if now_s < self._due_s and self._ended < MAX_ENDED:
            return False
        self._due_s, self._ended = now_s + DECLARE_S, 0
        return True


def needs_of(planner: Planner, now_s: float) -> list[Need]:
    """Return the queue's total demand, for `request_resources`."""
    return total_needs(_running(planner), _waiting(planner, now_s))


def open_nodes(planner: Planner, row: int, now_s: float) -> Bools:
    """Return the machines on which a task would start if its resources were freed there."""
    tasks = planner.tasks
    nodes = reachable(planner.machines, tasks, row)
    if rate := tasks.needs()[tasks.shape[row], BANDWIDTH_COLUMN]:
        nodes &= planner.link_room(now_s) >= rate
    return nodes


def _running(planner: Planner) -> Counter[Running]:
    tasks, agents = planner.tasks, planner.machines.agents
    # A task that already has a target, as in a migration, needs no room from the master.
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
    # A task that the master has just refused keeps its need, or it would lose its place in line.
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
            allowed = open_nodes(planner, row, now_s)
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
    """Return one row and the count of each set of interchangeable tasks, oldest first."""
    # A policy can tie each task of a job to other machines.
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
    return Resources({name: n for name, n in tasks.shapes[shape].items() if name != BANDWIDTH})
