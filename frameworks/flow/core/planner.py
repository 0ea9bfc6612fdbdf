"""Run scheduling rounds, and reserve resources for tasks that wait for killed tasks to exit."""

from __future__ import annotations

from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Floats, Ints, grown, ints, sum_by, sums_before
from frameworks.flow.core.costs import fix_launch_costs, record_passed, restart_costs
from frameworks.flow.core.holds import Holds
from frameworks.flow.core.machines import BANDWIDTH_COLUMN, Machines
from frameworks.flow.core.network import Solve
from frameworks.flow.core.policies.base import Policy
from frameworks.flow.core.preferences import compute_arcs
from frameworks.flow.core.rounds import Decisions, Round
from frameworks.flow.core.shares import update_shares
from frameworks.flow.core.tasks import (
    COMMITTING,
    RUNNING,
    STALE,
    STOPPING,
    UNUSED,
    WAITING,
    TaskTable,
)
from frameworks.flow.core.traffic import Traffic
from mesos_py.cell.view import CellView

# How long a hold outlasts the last kill on its machine. Another framework may take the resources.
HOLD_S: Final = 3.0
# How often running tasks get arcs to agents that have joined.
REFRESH_S: Final = 30.0
# How long to avoid an agent on which the master has refused a task that seemed to fit.
AVOID_S: Final = 5.0
_NOTHING: Final = Decisions(ints(), ints(), ints(), ints())


class Planner:
    """The machines, the tasks and the decisions about them. The caller tracks task states."""

    def __init__(self, policy: Policy, role: str = "*", rack_attribute: str = "rack") -> None:
        self.policy = policy
        self.machines = Machines(role, rack_attribute)
        self.tasks = TaskTable(self.machines)
        self.holds = Holds(policy, self.machines, self.tasks)
        self._avoided_until_s: Floats = np.zeros(0)
        # The shortest time limit among the tasks that the master recently refused, by machine. A
        # task with a shorter limit may still be accepted there.
        self._refused_s: dict[int, float] = {}
        self._traffic = Traffic()
        # Whether the latest round had slots to spare, so that the next probably has too.
        self._roomy = False
        self._numbering = self._waiting_layout = self._running_layout = 0
        self._refreshed_s = -np.inf

    def update(self, view: CellView, now_s: float) -> list[tuple[Ints, str]]:
        """Bring the machines and the arcs of all tasks up to date.

        Returns the rows of each job on which the policy failed, with the error. They have no arcs.
        """
        machines, tasks = self.machines, self.tasks
        machines.update(view)
        if renumbered := machines.numbering != self._numbering:
            self._numbering, self._avoided_until_s = machines.numbering, np.zeros(0)
            self._traffic, tasks.target[:] = Traffic(), 0
            self._refused_s.clear()
            self.holds.clear()
        if machines.layout != self._waiting_layout:
            self._waiting_layout = machines.layout
            self._avoided_until_s = grown(self._avoided_until_s, len(machines.parent))
            nodes = ints([machines.node_of.get(each, 0) for each in tasks.agent_ids])
            # A task whose agent was unknown until now has no costs for its machine yet.
            tasks.arc_count[(tasks.state == WAITING) | (tasks.machine != nodes)] = STALE
            tasks.machine[:] = nodes
        due = renumbered or now_s >= self._refreshed_s + REFRESH_S
        if due and machines.layout != self._running_layout:
            self._running_layout, self._refreshed_s = machines.layout, now_s
            tasks.arc_count[:] = STALE
        stale = np.flatnonzero((tasks.arc_count == STALE) & (tasks.state != UNUSED))
        return compute_arcs(self.policy, machines, tasks, stale) if len(stale) else []

    def plan(self, now_s: float, solve: Solve, *, pinned: bool = False) -> Decisions:
        """Run a round and hold the chosen resources. The caller kills the running tasks that move.

        `pinned` leaves all running tasks in place. If `solve` raises, no decision is kept.
        """
        tasks = self.tasks
        self._expire_holds(now_s)
        chosen = self.decide(now_s, solve, pinned=pinned)
        if len(tasks.shapes) > 1:
            chosen = self._protect_hold(chosen, now_s, solve, pinned=pinned)
        if self._refused_s:
            chosen = self._backfill_avoided(chosen, now_s, solve)
        tasks.target[chosen.rows], tasks.held_until_s[chosen.rows] = chosen.machine, now_s + HOLD_S
        if self.policy.preempts and len(chosen.rows):
            left = np.flatnonzero(self._ready(now_s))
            record_passed(self.policy, tasks, chosen.rows, left, now_s)
        return chosen

    def decide(
        self,
        now_s: float,
        solve: Solve,
        *,
        pinned: bool = False,
        reduce: bool = True,
        closed: int = 0,
    ) -> Decisions:
        """Compute one scheduling round's decisions without applying them.

        If `reduce` is set, running tasks that provably would not move are left out of the flow
        network. `closed` is the node of a machine whose tasks must stay as they are, or 0 for none.
        """
        tasks, machines = self.tasks, self.machines
        ready, movable = self._ready(now_s), self.movable() & (not pinned)
        room, waiting = self.room(now_s), np.flatnonzero(ready)
        if closed:
            room[closed], movable[tasks.machine == closed] = 0, False
        update_shares(self.policy, machines, tasks, room, waiting, now_s)
        if not machines.due.any():
            return self._round(room, ready, movable, now_s, solve, reduce=reduce)
        # Machines that are due for maintenance get only the tasks that fit nowhere else.
        last_resort, room = room * machines.due[:, None], room * ~machines.due[:, None]
        overflow = _NOTHING
        if last_resort[:, BANDWIDTH_COLUMN + 1 :].any():
            left = _without(waiting, self._place(waiting, np.copy(room), now_s, solve))
            overflow = self._place(left, last_resort, now_s, solve)
            ready[overflow.rows] = False
        return self._round(room, ready, movable, now_s, solve, reduce=reduce).plus(overflow)

    def _ready(self, now_s: float) -> Bools:
        tasks = self.tasks
        ready: Bools = (
            (tasks.state == WAITING) & (tasks.target == 0) & (tasks.not_before_s <= now_s)
        )
        return ready

    def _round(
        self, room: Ints, ready: Bools, movable: Bools, now_s: float, solve: Solve, *, reduce: bool
    ) -> Decisions:
        tasks, waiting = self.tasks, np.flatnonzero(ready)
        if reduce and self._roomy and movable.any():
            loose = self._loose(ready, movable, now_s)
            attempt = Round(self.policy, self.machines, tasks, np.copy(room), waiting, loose, now_s)
            chosen = attempt.decide(solve)
            if attempt.roomy:
                return chosen
        full = Round(
            self.policy, self.machines, tasks, room, waiting, np.flatnonzero(movable), now_s
        )
        chosen = full.decide(solve)
        self._roomy = full.roomy
        return chosen

    def _place(self, rows: Ints, room: Ints, now_s: float, solve: Solve) -> Decisions:
        """Place waiting tasks on the free resources in `room`, and update `room`.

        Running tasks are not moved.
        """
        if not len(rows):
            return _NOTHING
        extra = Round(self.policy, self.machines, self.tasks, room, rows, ints(), now_s)
        # The solver caches node prices by key. Pass None as the key, so that this extra round does
        # not overwrite the prices of the main round.
        return extra.decide(lambda network, _: solve(network, None))

    def _after(self, room: Ints, chosen: Decisions) -> Ints:
        """Return the free resources in `room` that remain after the `chosen` placements.

        The resources of tasks that are being killed still count as used.
        """
        sizes = self.tasks.needs()[self.tasks.shape[chosen.rows]]
        return ints((room - sum_by(chosen.machine, sizes, len(room))).clip(0))

    def _protect_hold(
        self, chosen: Decisions, now_s: float, solve: Solve, *, pinned: bool
    ) -> Decisions:
        """Reserve resources for a waiting task, and redo placements that would use them."""
        tasks, holds, waiting = self.tasks, self.holds, np.flatnonzero(self._ready(now_s))
        if not len(left := _without(waiting, chosen)):
            holds.clear()
            return chosen
        room = self.room(now_s)
        if (hold := holds.choose(left, chosen, room, now_s)) is None:
            return chosen
        node, needs = hold.node, tasks.needs()[tasks.shape[hold.row]]
        running, arrives = tasks.state[chosen.rows] != WAITING, chosen.machine == node
        intrudes = arrives & (running | ~holds.admits(hold, chosen.rows, now_s))
        kept = chosen.only(~intrudes)
        held = np.minimum(self._after(room, kept)[node], needs)
        wanted = bool((self._after(room, chosen)[node] < held).any())
        if not holds.keeps(hold, left, room, now_s, wanted=wanted) or not wanted:
            return chosen
        if (running & (arrives | (tasks.machine[chosen.rows] == node))).any():
            # The round moves running tasks to or from the reserved machine. Such moves depend on
            # each other and cannot be undone one by one. Solve again without that machine, unless a
            # task of higher priority is placed there.
            if (arrives & (tasks.priority[chosen.rows] > tasks.priority[hold.row])).any():
                return chosen
            kept = self.decide(now_s, solve, pinned=pinned, closed=node)
        left, room = _without(waiting, kept), self._after(room, kept)
        there = np.zeros_like(room)
        there[node] = room[node]
        kept = kept.plus(self._place(left[holds.admits(hold, left, now_s)], there, now_s, solve))
        # Try again to place the tasks that were turned away from the reserved machine. They may fit
        # on other machines, or in that machine's unreserved resources.
        room[node] = there[node] if hold.row in kept.rows else (there[node] - needs).clip(0)
        for among in (~self.machines.due, self.machines.due):
            if among.any():
                left = _without(left, kept)
                kept = kept.plus(self._place(left, room * among[:, None], now_s, solve))
        return kept

    def _backfill_avoided(self, chosen: Decisions, now_s: float, solve: Solve) -> Decisions:
        """Place short tasks on the machines where the master recently refused longer tasks.

        The master may have reserved those machines for another framework. It can still accept a
        task that ends before the reservation begins.
        """
        until_s = self._avoided_until_s
        self._refused_s = {n: s for n, s in self._refused_s.items() if until_s[n] > now_s}
        short = self.tasks.limit_s < min(self._refused_s.values(), default=0.0)
        rows = _without(np.flatnonzero(self._ready(now_s) & short), chosen)
        if not len(rows):
            return chosen
        room = self.room(now_s, avoided=True) * (until_s > now_s)[:, None]
        if (hold := self.holds.current) is not None:
            room[hold.node] = 0
        return chosen.plus(self._place(rows, self._after(room, chosen), now_s, solve))

    def movable(self) -> Bools:
        """Return for each task whether it may be preempted or migrated."""
        tasks, machines = self.tasks, self.machines
        if not self.policy.preempts:
            return np.zeros(len(tasks.state), bool)
        everywhere = np.count_nonzero(machines.usable) == len(machines.agents)
        usable = tasks.machine != 0 if everywhere else machines.usable.take(tasks.machine)
        movable: Bools = (tasks.state == RUNNING) & tasks.restartable & usable
        return movable

    def _loose(self, ready: Bools, movable: Bools, now_s: float) -> Ints:
        """Return the tasks that can move in an optimum, provided that a slot remains free.

        Any task can then take that slot, so no machine is worth more to it than its `max_saving`.
        A running task that would lose more than the largest such saving stays where it is.
        """
        tasks = self.tasks
        highest = (tasks.max_saving * (ready | movable)).max()
        rows = np.flatnonzero(movable & (tasks.inertia <= highest))
        gain = tasks.arc_cost[rows] - tasks.least_cost[rows]
        tasks.inertia[rows] = restart_costs(self.policy, tasks, rows, now_s) - gain
        return rows

    def launchable(self, now_s: float) -> Ints:
        """Return the waiting tasks whose held resources are free now, most urgent first."""
        tasks = self.tasks
        rows = np.flatnonzero((tasks.state == WAITING) & (tasks.target != 0))
        rows = rows[self.machines.usable[tasks.target[rows]]]
        rows = rows[np.lexsort((tasks.serial[rows], -tasks.priority[rows], tasks.target[rows]))]
        target, needs = tasks.target[rows], tasks.needs()[tasks.shape[rows]]
        fits = (sums_before(target, needs) + needs <= self._unclaimed()[target]) | (needs == 0)
        fits[:, BANDWIDTH_COLUMN] = True
        rows = rows[fits.all(axis=1)]
        tasks.held_until_s[rows] = now_s + HOLD_S
        return ints(rows[np.lexsort((tasks.serial[rows], -tasks.priority[rows]))])

    def launch(self, rows: Ints, now_s: float) -> None:
        """Record that tasks are being committed on their targets."""
        tasks, agents = self.tasks, self.machines.agents
        tasks.machine[rows] = target = tasks.target[rows]
        tasks.waited_s[rows] += np.maximum(now_s - tasks.since_s[rows], 0)
        tasks.state[rows], tasks.since_s[rows], tasks.target[rows] = COMMITTING, now_s, 0
        fix_launch_costs(self.policy, tasks, rows)
        # Record when the requests began.
        self._link_use(now_s)
        for row, node in zip(rows.tolist(), target.tolist(), strict=True):
            tasks.agent_ids[row] = agents[node].id

    def requeue(self, row: int, now_s: float, delay_s: float = 0.0) -> None:
        """Make a launched task wait again. A migrating task keeps its target."""
        tasks = self.tasks
        tasks.state[row], tasks.machine[row], tasks.agent_ids[row] = WAITING, 0, ""
        tasks.since_s[row], tasks.not_before_s[row] = now_s, now_s + delay_s
        tasks.held_until_s[row] = now_s + HOLD_S
        if self._running_layout != self._waiting_layout:
            tasks.arc_count[row] = STALE

    def avoid(self, agent_id: str, now_s: float, limit_s: float = np.inf) -> None:
        """Avoid an agent for AVOID_S, except for tasks whose time limit is below `limit_s`."""
        if (node := self.machines.node_of.get(agent_id)) is not None:
            self._avoided_until_s[node] = now_s + AVOID_S
            self._refused_s[node] = min(limit_s, self._refused_s.get(node, np.inf))

    def link_room(self, now_s: float) -> Ints:
        """Return the bandwidth that is left on each node."""
        return ints(self.machines.total[:, BANDWIDTH_COLUMN] - self._link_use(now_s))

    def room(self, now_s: float, *, avoided: bool = False) -> Ints:
        """Return each node's free resources, minus those set aside for upcoming launches.

        A machine that was recently passed to `avoid()` is reported as full. Set `avoided` to get
        its actual free resources.
        """
        tasks = self.tasks
        room = self._unclaimed()
        room[:, BANDWIDTH_COLUMN] = self.link_room(now_s)
        held = np.flatnonzero(tasks.target != 0)
        room -= sum_by(tasks.target[held], tasks.needs()[tasks.shape[held]], len(room))
        if not avoided:
            room[np.flatnonzero(self._avoided_until_s > now_s)] = 0
        # Use column-major order, because the test of whether a task fits reads one resource column
        # at a time.
        return np.asfortranarray(room.clip(0))

    def _unclaimed(self) -> Ints:
        tasks, free = self.tasks, self.machines.free
        rows = np.flatnonzero(tasks.state == COMMITTING)
        claimed = sum_by(tasks.machine[rows], tasks.needs()[tasks.shape[rows]], len(free))
        return ints(free - claimed)

    def _link_use(self, now_s: float) -> Ints:
        tasks, machines = self.tasks, self.machines
        measured = machines.total[:, BANDWIDTH_COLUMN] - machines.free[:, BANDWIDTH_COLUMN]
        requests = tasks.needs()[:, BANDWIDTH_COLUMN]
        if not requests.any():
            return ints(measured)
        rows = np.flatnonzero(tasks.state > WAITING)
        requested = sum_by(tasks.machine[rows], requests[tasks.shape[rows]], len(measured))
        return self._traffic.estimate(measured, requested, now_s)

    def _expire_holds(self, now_s: float) -> None:
        tasks = self.tasks
        held = np.flatnonzero(tasks.target != 0)
        if not len(held):
            return
        exiting = np.zeros(len(self.machines.parent), bool)
        exiting[tasks.machine[tasks.state == STOPPING]] = True
        renewed = exiting[tasks.target[held]] | (tasks.state[held] == STOPPING)
        tasks.held_until_s[held[renewed]] = now_s + HOLD_S
        expired = (tasks.held_until_s[held] <= now_s) | ~self.machines.usable[tasks.target[held]]
        tasks.target[held[expired]] = 0


def _without(rows: Ints, chosen: Decisions) -> Ints:
    return rows[~np.isin(rows, chosen.rows)]
