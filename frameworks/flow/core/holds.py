"""Reserve the resources that become free on one machine for the top-ranked waiting task.

Such a reservation is called a hold. Without it, smaller tasks would take resources as soon as they
are freed, and a large task would never fit. A task may still use the held resources (backfill) if
its time limit ends before the large task can start.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

import numpy as np

from frameworks.flow.core import costs
from frameworks.flow.core.arrays import Bools, Floats, Ints, grown, ints, sum_by
from frameworks.flow.core.backfill import Machine, plan_hold
from frameworks.flow.core.machines import Machines
from frameworks.flow.core.network import MAX_COST
from frameworks.flow.core.policies.base import Policy
from frameworks.flow.core.preferences import reachable
from frameworks.flow.core.rounds import Decisions
from frameworks.flow.core.tasks import WAITING, TaskTable

# A `Hold` reserves a machine for one waiting task. A hold with no known start time is abandoned if
# it blocks other tasks for this long and no more resources become free. On a machine where that has
# happened before, the timeout grows to the task's waiting time, so that long tasks can finish.
PATIENCE_S: Final = 30.0
# The number of best-ranked machines for which the task's start time is computed in detail, from the
# tasks that run there.
_CANDIDATES: Final = 8


@dataclass
class Hold:
    """The resources of one machine that are reserved for one waiting task.

    Attributes:
        start_s: When the task will fit, or infinity if that depends on a task without a time limit.
        filled: The largest fraction of the task's required resources that has been free so far.
        idle_since_s: When the hold began to block other tasks. Reset whenever `filled` grows.
        new: Whether the hold began in this round. If so, tasks of equal priority may still use the
            resources.
    """

    row: int
    serial: int
    node: int = 0
    start_s: float = math.inf
    filled: float = 0.0
    idle_since_s: float = math.inf
    patience_s: float = PATIENCE_S
    new: bool = True


class Holds:
    """Reserves a machine for one waiting task at a time (a `Hold`).

    Also remembers the machines on which a reservation was abandoned.
    """

    def __init__(self, policy: Policy, machines: Machines, tasks: TaskTable) -> None:
        self._policy, self._machines, self._tasks = policy, machines, tasks
        self.clear()

    def clear(self) -> None:
        """Reset all state. Call this when no task is waiting or the nodes are renumbered."""
        self._hold: Hold | None = None
        # By machine, `_stalled_s` is the time at which a `Hold` there was abandoned, or 0.
        # `_foreign` has the resources that other frameworks were using there at that time.
        self._stalled_s: Floats = np.zeros(0)
        self._foreign: Ints = np.zeros((0, 0), np.int64)

    @property
    def current(self) -> Hold | None:
        """The current `Hold`, or None if there is none or its task is no longer waiting."""
        hold, tasks = self._hold, self._tasks
        if hold is None or tasks.serial[hold.row] != hold.serial:
            return None
        return hold if tasks.state[hold.row] == WAITING and not tasks.target[hold.row] else None

    def choose(self, left: Ints, chosen: Decisions, room: Ints, now_s: float) -> Hold | None:
        """Choose a waiting task to reserve resources for, and the machine to reserve them on.

        `left` has the rows of the tasks that are still waiting. `room` has the resources that were
        free before the placements in `chosen`.
        """
        tasks, previous = self._tasks, self.current
        if previous is not None and self._is_served(previous, chosen):
            previous = None
        self._hold = None
        left = left[tasks.arc_count[left] > 0]
        rank = costs.wait_costs(self._policy, tasks, left, now_s) - tasks.worst_cost[left]
        rank = ints(rank - tasks.share_discount[left])
        if previous is not None:
            # Rank the previously chosen task first within its priority. Otherwise, as the reserved
            # machine empties, the jobs that ran there would rise in rank and take the reservation.
            peers = tasks.priority[left] == tasks.priority[previous.row]
            rank[left == previous.row] = rank[peers].max(initial=0) + 1
        while len(left):
            best = np.flatnonzero(rank == rank.max())
            row = int(left[best[tasks.serial[left[best]].argmin()]])
            hold = Hold(row, int(tasks.serial[row]))
            if previous is not None and previous.row == row:
                hold, hold.new = previous, False
            if self._locate(hold, chosen, room, now_s):
                self._hold = hold
                break
            # No machine suits this task, so skip similar tasks too.
            column = tasks.shape if tasks.max_saving[row] < MAX_COST else tasks.job
            other = column[left] != column[row]
            left, rank = left[other], rank[other]
        return self._hold

    def admits(self, hold: Hold, rows: Ints, now_s: float) -> Bools:
        """Return a mask of the tasks in `rows` that may use the resources reserved by `hold`."""
        ends_s = now_s + self._tasks.limit_s[rows]
        backfills = (ends_s <= hold.start_s) & (ends_s < math.inf)
        admitted: Bools = self._outranks(hold, rows) | backfills
        return admitted

    def keeps(self, hold: Hold, left: Ints, room: Ints, now_s: float, *, wanted: bool) -> bool:
        """Return whether to keep `hold`, and abandon it if it has made no progress for too long.

        `wanted` is whether other tasks would have used the reserved resources in this round.
        """
        tasks, total = self._tasks, self._machines.total[hold.node]
        own = self._used(tasks.machine == hold.node)[hold.node]
        foreign = (total - room[hold.node] - own).clip(0)
        # Check whether the task fits only after other frameworks' tasks are preempted. The master
        # may never preempt for this task, although it would for the tasks that the hold blocks. If
        # any task is blocked, let the hold's timeout run.
        if (total - foreign < tasks.needs()[tasks.shape[hold.row]]).any():
            wanted = wanted or not self.admits(hold, left, now_s).all()
        hold.idle_since_s = min(hold.idle_since_s, now_s) if wanted else math.inf
        if hold.start_s < math.inf or now_s < hold.idle_since_s + hold.patience_s:
            return True
        self._stalled_s[hold.node], self._foreign[hold.node], self._hold = now_s, foreign, None
        return False

    def _outranks(self, hold: Hold, rows: Ints) -> Bools:
        # A task may use the reserved resources if its priority is high enough, or if it has the
        # same size as the task that they are reserved for. The solver already ranks tasks of equal
        # size.
        tasks = self._tasks
        least = tasks.priority[hold.row] + (not hold.new)
        found: Bools = (tasks.priority[rows] >= least) | (
            tasks.shape[rows] == tasks.shape[hold.row]
        )
        return found

    def _is_served(self, hold: Hold, chosen: Decisions) -> bool:
        tasks = self._tasks
        same = (tasks.shape[chosen.rows] == tasks.shape[hold.row]) & (chosen.machine == hold.node)
        sibling = (tasks.job[chosen.rows] == tasks.job[hold.row]) & (chosen.machine != 0)
        return bool((same | sibling).any())

    def _locate(self, hold: Hold, chosen: Decisions, room: Ints, now_s: float) -> bool:
        """Move `hold` to the machine where its task fits soonest. Return False if none fits."""
        machines, tasks = self._machines, self._tasks
        needs = tasks.needs()[tasks.shape[hold.row]]
        columns = np.flatnonzero(needs)
        capacity = self._capacity(room)
        eligible = reachable(machines, tasks, hold.row) & (capacity >= needs).all(axis=1)
        if not eligible.any():
            return False
        kept = self._outranks(hold, chosen.rows)
        sizes = tasks.needs()[tasks.shape[chosen.rows[kept]]]
        free = (room - sum_by(chosen.machine[kept], sizes, len(room))).clip(0)
        filled = (free[:, columns] / needs[columns]).min(axis=1)
        if (eligible & ~machines.due).any():
            eligible &= ~machines.due
        limited = np.flatnonzero((tasks.limit_s < math.inf) & (tasks.state > WAITING))
        ends_s = tasks.since_s[limited] + tasks.limit_s[limited]
        released = tasks.needs()[tasks.shape[limited]]
        last_s = np.zeros(len(room))
        np.maximum.at(last_s, tasks.machine[limited], ends_s)
        known = (free + sum_by(tasks.machine[limited], released, len(room)) >= needs).all(axis=1)
        nodes = [hold.node] * bool(eligible[hold.node])
        nodes += _smallest(-filled, eligible) + _smallest(last_s, eligible & known)

        def named(amounts: Ints) -> dict[str, int]:
            return {machines.names[column]: int(amounts[column]) for column in columns}

        def machine(node: int) -> Machine:
            own = np.flatnonzero(tasks.machine[limited] == node).tolist()
            releases = [(float(ends_s[each]), named(released[each])) for each in own]
            return Machine(str(node), named(free[node]), [*releases, (math.inf, named(needs))])

        plan = plan_hold(map(machine, dict.fromkeys(nodes)), named(needs), 1)
        assert plan is not None
        node, hold.start_s = int(next(iter(plan.counts))), plan.start_s
        if node != hold.node:
            waited_s = float(costs.waited_s(tasks, ints([hold.row]), now_s)[0])
            hold.patience_s = max(PATIENCE_S, waited_s if self._stalled_s[node] else 0)
        if node != hold.node or filled[node] > hold.filled:
            hold.node, hold.filled, hold.idle_since_s = node, float(filled[node]), math.inf
        return True

    def _capacity(self, room: Ints) -> Ints:
        """Return the resources of each machine that are free or can be expected to become free.

        If a `Hold` on a machine was abandoned, the tasks that were running there at the time are
        assumed never to end, unless they have a known time limit.
        """
        tasks, total = self._tasks, self._machines.total
        if self._foreign.shape != total.shape:
            self._stalled_s = grown(self._stalled_s, len(total))
            missing = total.shape[1] - self._foreign.shape[1]
            self._foreign = grown(np.pad(self._foreign, ((0, 0), (0, missing))), len(total))
        if not self._stalled_s.any():
            return total
        stalled_s = self._stalled_s.take(tasks.machine)
        stuck = (stalled_s > 0) & (tasks.since_s < stalled_s) & (tasks.limit_s == math.inf)
        foreign = (total - room - self._used(stalled_s > 0)).clip(0)
        return ints(total - self._used(stuck) - np.minimum(foreign, self._foreign))

    def _used(self, among: Bools) -> Ints:
        tasks = self._tasks
        rows = np.flatnonzero(among & (tasks.state > WAITING))
        sizes = tasks.needs()[tasks.shape[rows]]
        return sum_by(tasks.machine[rows], sizes, len(self._machines.parent))


def _smallest(values: Floats, among: Bools) -> list[int]:
    nodes = np.flatnonzero(among)
    if len(nodes) > _CANDIDATES:
        nodes = np.sort(nodes[np.argpartition(values[nodes], _CANDIDATES)[:_CANDIDATES]])
    return list(nodes.tolist())
