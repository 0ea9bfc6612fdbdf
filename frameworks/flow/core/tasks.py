"""The unfinished tasks as a table, from which each round builds its networks."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Floats, Ints, compact, grown, ints, ranges
from frameworks.flow.core.jobs import JobSpec
from frameworks.flow.core.machines import BANDWIDTH, Machines
from frameworks.flow.core.policies.base import Demand
from mesos_py.resources.scalars import MILLI

# States. COMMITTING: the cell state does not show the task yet. STOPPING: it is being killed.
UNUSED, WAITING, COMMITTING, STARTING, RUNNING, STOPPING = range(6)
# The `arc_count` of a task whose preferences have yet to be computed.
STALE: Final = -1


class TaskTable:
    """The unfinished tasks, stored as arrays with one row per task. Rows are reused.

    Attributes:
        shape: The index of the task's resource requirements in `shapes`.
        serial: The order of submission.
        job: A number that identifies the task's job.
        pinned: Whether the task's job names `hosts`.
        limit_s: The task's time limit, or infinity.
        machine: The node on which the task has been launched, or 0.
        target: The node on which resources are reserved for the task's next launch, or 0.
        held_until_s: When the reservation on `target` expires.
        waited_s: The time spent waiting before `since_s`.
        since_s: When the task began to wait, or was launched.
        not_before_s: The end of the task's backoff.
        first_arc: The index of the task's arcs in `heads` and `costs`. Equal tasks share arcs.
        least_cost: The cost of the task's cheapest arc, or `MAX_COST` if it has none.
        worst_cost: The cost of the task's most expensive arc.
        max_saving: The most that any arc saves over the task's arc to the cluster node, or
            `MAX_COST` if the task has no arc to that node.
        inertia: A lower bound on the cost of moving the task off `machine`.
        arc_cost: The cost of the arc to `machine`.
        wait_cost: The cost of leaving the task unscheduled, as of its launch.
        passed_value: The highest value of a slot to any equal-priority task that this task
            overtook. See `costs.record_passed`.
        share_discount: How much fair sharing lowered the task's waiting cost in the latest round.
        share_offset: The amount added to all waiting costs in the latest round, so that waiting
            still costs more than any slot.
        agent_ids: The agent on which the task has been launched, or "".
        avoided: The agents that a retried task must not use, by row.
    """

    def __init__(self, machines: Machines) -> None:
        self._machines = machines
        self.state: Ints = np.zeros(0, np.int8)
        self.restartable: Bools = np.zeros(0, bool)
        self.pinned: Bools = np.zeros(0, bool)
        self.serial = ints()
        self.job, self.share_discount = compact(), compact()
        self.limit_s: Floats = np.zeros(0)
        self.shape, self.priority = compact(), compact()
        self.machine, self.target = compact(), compact()
        self.first_arc, self.arc_count = compact(), compact()
        self.least_cost, self.worst_cost = compact(), compact()
        self.arc_cost, self.wait_cost = compact(), compact()
        self.max_saving, self.inertia = compact(), compact()
        self.passed_value = compact()
        self.waited_s: Floats = np.zeros(0)
        self.since_s: Floats = np.zeros(0)
        self.not_before_s: Floats = np.zeros(0)
        self.held_until_s: Floats = np.zeros(0)
        self._columns = [name for name in vars(self) if not name.startswith("_")]
        self.demands: list[Demand | None] = []
        self.agent_ids: list[str] = []
        self.avoided: dict[int, frozenset[str]] = {}
        self.shapes: list[dict[str, int]] = []
        self.heads, self.costs = compact(), compact()
        self._arcs_used = 0
        self._shape_numbers: dict[frozenset[tuple[str, int]], int] = {}
        self._needs: Ints = np.zeros((0, 0), np.int64)
        self._unused: list[int] = []
        self._added = self._jobs = self.share_offset = 0

    def __len__(self) -> int:
        return len(self.state) - len(self._unused)

    def add(self, job: JobSpec, indexes: Sequence[int], now_s: float) -> list[int]:
        """Add waiting instances of a job and return their rows."""
        count = len(indexes)
        if count > len(self._unused):
            self._grow(len(self.state) + max(count, len(self.state) // 4))
        numbers = [self._unused.pop() for _ in indexes]
        rows = ints(numbers)
        self.job[rows], self.share_discount[rows] = self._next_job(), 0
        self.pinned[rows], self.limit_s[rows] = bool(job.hosts), job.time_limit_s or np.inf
        self.state[rows], self.arc_count[rows], self.since_s[rows] = WAITING, STALE, now_s
        self.machine[rows] = self.target[rows] = self.waited_s[rows] = self.not_before_s[rows] = 0
        self.shape[rows], self.priority[rows] = self._shape_of(job), job.priority
        self.restartable[rows], self.passed_value[rows] = job.restartable, 0
        self.serial[rows] = np.arange(self._added, self._added + count)
        self._added += count
        shared = Demand(job, job.inputs)
        for row, index in zip(numbers, indexes, strict=True):
            own = job.tasks[index].inputs if job.tasks else ()
            self.demands[row] = Demand(job, job.inputs + own) if own else shared
        return numbers

    def remove(self, row: int) -> None:
        """Forget a task."""
        self.state[row], self.target[row] = UNUSED, 0
        self.demands[row], self.agent_ids[row] = None, ""
        self.avoided.pop(row, None)
        self._unused.append(row)

    def avoid(self, row: int, agent_ids: frozenset[str]) -> None:
        """Replace the agents that a waiting task must not use."""
        if agent_ids != self.avoided.pop(row, frozenset()):
            self.arc_count[row], self.target[row] = STALE, 0
        if agent_ids:
            self.avoided[row] = agent_ids

    def needs(self) -> Ints:
        """Return the needs of each shape, in the columns of `Machines.free`."""
        names = self._machines.names
        if self._needs.shape != (len(self.shapes), len(names)):
            amounts = [[shape.get(name, 0) for name in names] for shape in self.shapes]
            self._needs = ints(amounts).reshape(-1, len(names))
        return self._needs

    def store_arcs(self, heads: Ints, costs: Ints) -> int:
        """Append arcs and return their position. Arcs that no task uses are dropped."""
        if self._arcs_used + len(heads) > len(self.heads):
            rows = np.flatnonzero((self.state != UNUSED) & (self.arc_count > 0))
            first, owner, block = np.unique(self.first_arc[rows], True, True)
            count = self.arc_count[rows[owner]]
            keep = ranges(first, count)
            self.first_arc[rows] = (np.cumsum(count) - count)[block]
            size = 2 * (len(keep) + len(heads))
            self.heads, self.costs = grown(self.heads[keep], size), grown(self.costs[keep], size)
            self._arcs_used = len(keep)
        start, self._arcs_used = self._arcs_used, self._arcs_used + len(heads)
        self.heads[start : self._arcs_used], self.costs[start : self._arcs_used] = heads, costs
        return start

    def cost_at(self, rows: Ints, machines: Ints) -> Ints:
        """Return the cost of each task's cheapest arc that leads to its machine."""
        count = self.arc_count[rows]
        arcs = ranges(self.first_arc[rows], count)
        owner = np.repeat(np.arange(len(rows)), count)
        parent, head, machine = self._machines.parent, self.heads[arcs], machines[owner]
        leads = (head == machine) | (head == parent[machine]) | (head == parent[parent[machine]])
        cost = self.worst_cost[rows]
        np.minimum.at(cost, owner[leads], self.costs[arcs[leads]])
        return cost

    def _next_job(self) -> int:
        # Renumber the live jobs from time to time, because job numbers index arrays and must stay
        # small.
        if self._jobs > 1000 + 2 * len(self.state):
            live = np.flatnonzero(self.state != UNUSED)
            used, self.job[live] = np.unique(self.job[live], return_inverse=True)
            self._jobs = len(used)
        self._jobs += 1
        return self._jobs - 1

    def _shape_of(self, job: JobSpec) -> int:
        shape = dict(job.needs.scalars)
        if job.bandwidth_mbps:
            shape[BANDWIDTH] = round(job.bandwidth_mbps * MILLI)
        if job.ports:
            shape["ports"] = job.ports * MILLI
        key = frozenset(shape.items())
        if key not in self._shape_numbers:
            if len(self.shapes) > 1000 + 2 * len(self):
                self._drop_unused_shapes()
            self._shape_numbers[key] = len(self.shapes)
            self.shapes.append(shape)
            for name in shape:
                self._machines.column(name)
        return self._shape_numbers[key]

    def _drop_unused_shapes(self) -> None:
        live = np.flatnonzero(self.state != UNUSED)
        used, self.shape[live] = np.unique(self.shape[live], return_inverse=True)
        self.shapes = [self.shapes[number] for number in used]
        self._shape_numbers = {frozenset(s.items()): n for n, s in enumerate(self.shapes)}
        self._needs = np.zeros((0, 0), np.int64)

    def _grow(self, size: int) -> None:
        before = len(self.state)
        for name in self._columns:
            setattr(self, name, grown(getattr(self, name), size))
        self.demands += [None] * (size - before)
        self.agent_ids += [""] * (size - before)
        self._unused[:0] = range(size - 1, before - 1, -1)
