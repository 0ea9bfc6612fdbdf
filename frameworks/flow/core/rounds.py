"""One scheduling round: build the flow networks, solve them and collect the decisions.

A flow cannot pack tasks of different sizes, so each shape (set of resource needs) has a network
of its own, in which a machine's slots are exactly the tasks that fit. Shapes are solved in order of
their most urgent task. Tasks that still wait may then displace less valuable ones of other shapes.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np

from frameworks.flow.core import costs, displacement
from frameworks.flow.core.arrays import Bools, Ints, ints, ranges, run_starts, sums_before
from frameworks.flow.core.extraction import extract
from frameworks.flow.core.machines import Machines
from frameworks.flow.core.network import CLUSTER, SINK, Network, Slots, Solve
from frameworks.flow.core.policies.base import Load, Policy
from frameworks.flow.core.shares import migration_penalty
from frameworks.flow.core.slots import cheapest, fitting, rising_slots
from frameworks.flow.core.tasks import TaskTable

_NONE: Final = slice(0, 0)


class Decisions(NamedTuple):
    """The tasks whose place changes.

    Attributes:
        rows: Their rows in the task table.
        machine: The new machine of each, or 0 if it is preempted.
        slot_cost: The cost of its slot there.
        wait_cost: What leaving it unscheduled costs.
    """

    rows: Ints
    machine: Ints
    slot_cost: Ints
    wait_cost: Ints

    def only(self, mask: Bools) -> Decisions:
        """Return the decisions that `mask` selects."""
        return Decisions(*(column[mask] for column in self))

    def plus(self, other: Decisions) -> Decisions:
        """Return these decisions followed by the decisions in `other`."""
        return Decisions(*map(np.concatenate, zip(self, other, strict=True)))


class _Members(NamedTuple):
    """The tasks behind the rows of a network: runs of waiting tasks, then the running ones."""

    waiting: Ints
    starts: Ints
    first_running: int

    def of_rows(self, rows: Ints) -> Ints:
        """Return a different task for each entry of `rows`, which must be sorted."""
        merged, single = np.split(rows, [np.searchsorted(rows, len(self.starts))])
        waiting = self.waiting[self.starts[merged] + sums_before(merged, np.ones_like(merged))]
        return np.concatenate([waiting, single - len(self.starts) + self.first_running])


class Round:
    """The tentative placement of the waiting and the movable tasks. It changes no other state.

    Attributes:
        roomy: Whether every shape had more free slots than waiting tasks, and slots cost nothing.
    """

    def __init__(
        self,
        policy: Policy,
        machines: Machines,
        tasks: TaskTable,
        room: Ints,
        waiting: Ints,
        movable: Ints,
        now_s: float,
    ) -> None:
        """Start a round. `room` holds each node's free resources and is used up in place."""
        self._policy, self._machines, self._tasks, self._room = policy, machines, tasks, room
        self._needs = tasks.needs()
        # The arrays below are indexed by position in `_rows`. Each shape has one slice among the
        # waiting tasks and one among the running tasks.
        waiting, waiting_slices = _group_by_shape(tasks, waiting, 0)
        movable, running_slices = _group_by_shape(tasks, movable, len(waiting))
        self._slices = {
            shape: (waiting_slices.get(shape, _NONE), running_slices.get(shape, _NONE))
            for shape in waiting_slices | running_slices
        }
        self._rows = np.concatenate([waiting, movable])
        wait_cost = costs.wait_costs(policy, tasks, waiting, now_s)
        wait_cost += tasks.share_offset - tasks.share_discount.take(waiting)
        staying = tasks.arc_cost.take(movable) - costs.restart_costs(policy, tasks, movable, now_s)
        self._wait_cost = np.concatenate(
            [wait_cost, tasks.wait_cost.take(movable) + tasks.share_offset]
        )
        self._home_cost = np.concatenate([wait_cost, staying])
        self._home = tasks.machine.take(self._rows)
        self._waiting = len(waiting)
        self.roomy = True
        self._place = self._home.copy()
        self._slot_cost = np.zeros_like(self._home)
        self._had_slot = np.zeros(len(waiting), bool)
        if tasks.share_offset and len(movable) and len(self._slices) > 1:
            for shape, members in waiting_slices.items():
                self._had_slot[members] = fitting(room, self._needs[shape])[machines.usable].any()

    def decide(self, solve: Solve) -> Decisions:
        """Place the tasks."""
        slices = self._slices
        shapes = sorted(slices, key=lambda shape: -self._gain(slices[shape][0]).max(initial=0))
        for shape in shapes:
            self._place_shape(shape, solve)
        if len(shapes) > 1:
            for shape in shapes:
                self._displace(shape, solve)
        moved = np.flatnonzero(self._place != self._home)
        return Decisions(
            self._rows[moved], self._place[moved], self._slot_cost[moved], self._wait_cost[moved]
        )

    def _gain(self, members: Ints | slice) -> Ints:
        """Return the most that tasks can save by leaving their home, ignoring slot costs."""
        gain: Ints = self._home_cost[members] - self._tasks.least_cost[self._rows[members]]
        return gain

    def _place_shape(self, shape: int, solve: Solve) -> None:
        waiting, running = self._slices[shape]
        free = fitting(self._room, self._needs[shape]) * self._machines.usable
        self.roomy &= bool(free.sum() > waiting.stop - waiting.start)
        if running is _NONE and not free.any():
            return
        if self._tasks.share_offset and running is not _NONE:
            own, rivals = self._rows[waiting], self._rivals(shape)
            penalty = migration_penalty(self._tasks, own, rivals, int(free.sum()))
            # A running task can stay, be preempted or migrate. Lowering the costs of the first two
            # options equally penalizes only migration.
            self._home_cost[running] -= penalty
            self._wait_cost[running] -= penalty
        occupied = np.bincount(self._home[running], minlength=len(free))
        room = self._room + np.outer(self._needs[shape], occupied).T
        slot_costs = self._policy.slot_costs(
            Load.of(self._machines, room, self._tasks.shapes[shape])
        )
        self.roomy &= slot_costs is None
        if slot_costs is None and self._is_settled(waiting, running, free):
            return
        fit = free + occupied
        machine = np.flatnonzero(fit > 0)
        slots = Slots(machine, fit[machine], np.zeros_like(machine))
        network, members = self._network(np.arange(waiting.start, waiting.stop), running, slots)
        count = int(network.supply.sum())
        if slot_costs is not None:
            first, step = map(ints, slot_costs)
            slots = rising_slots(fit, first, step, count, _preferred(network))
        if running is _NONE and not _preferred(network).any():
            slots = cheapest(slots, count)
        self._move(replace(network, slots=slots), members, solve, shape)

    def _rivals(self, shape: int) -> Ints:
        """Return the tasks that compete with tasks of size `shape` for free resources.

        These are the rows of waiting tasks of other sizes that had a free slot, but have not been
        placed.
        """
        rivals = self._had_slot & (self._place[: self._waiting] == SINK)
        rivals[self._slices[shape][0]] = False
        return self._rows[np.flatnonzero(rivals)]

    def _is_settled(self, waiting: slice, running: slice, free: Ints) -> bool:
        """Return whether no change can lower the cost, which saves solving the network."""
        if waiting is not _NONE and (
            free.any()
            or self._gain(waiting).max()
            > (self._wait_cost[running] - self._home_cost[running]).min()
        ):
            return False
        return not (self._gain(running) > 0).any()

    def _network(self, waiting: Ints, running: slice, slots: Slots) -> tuple[Network, _Members]:
        """Build a network in which equal waiting tasks share a row."""
        tasks, rows = self._tasks, self._rows[waiting]
        arcs = np.where(tasks.arc_count[rows] > 0, tasks.first_arc[rows] + 1, 0)
        keys = (ints(arcs) << 31) + self._wait_cost[waiting]
        order = np.lexsort((tasks.serial[rows], keys))
        starts = run_starts(keys[order])
        merged = waiting[order[starts]]

        def column(values: Ints) -> Ints:
            return np.concatenate([values[merged], values[running]])

        rows = column(self._rows)
        supply = np.ones(len(rows), np.int32)
        supply[: len(starts)] = np.diff(starts, append=len(order))
        network = Network(
            parent=self._machines.parent,
            slots=slots,
            supply=supply,
            wait_cost=column(self._wait_cost),
            home=column(self._home),
            home_cost=column(self._home_cost),
            first_arc=tasks.first_arc.take(rows),
            arc_count=tasks.arc_count.take(rows),
            least_cost=tasks.least_cost.take(rows),
            heads=tasks.heads,
            costs=tasks.costs,
        )
        return network, _Members(waiting[order], starts, running.start)

    def _move(self, network: Network, members: _Members, solve: Solve, key: object) -> Ints:
        """Solve a network, apply its moves and return the tasks that moved."""
        solution = solve(network, key)
        if not len(solution.row):
            return ints()
        moves = extract(network, solution)
        moved = members.of_rows(moves.row)
        self._relocate(moved, moves.machine)
        self._slot_cost[moved] = moves.slot_cost
        return moved

    def _relocate(self, members: Ints, machines: Ints) -> None:
        needs = self._needs_of(members)
        np.add.at(self._room, self._place[members], needs)
        np.subtract.at(self._room, machines, needs)
        self._room[SINK] = 0
        self._place[members] = machines

    def _needs_of(self, members: Ints) -> Ints:
        return ints(self._needs[self._tasks.shape[self._rows[members]]])

    def _bids(self, waiting: Ints) -> Ints:
        """Return for each machine the most that one of the tasks would save by running there."""
        tasks, rows, parent = self._tasks, self._rows[waiting], self._machines.parent
        arcs = ranges(tasks.first_arc[rows], tasks.arc_count[rows])
        saved = np.repeat(self._wait_cost[waiting], tasks.arc_count[rows]) - tasks.costs[arcs]
        bids = np.zeros(len(parent), saved.dtype)
        np.maximum.at(bids, tasks.heads[arcs], saved)
        return ints(np.maximum(np.maximum(bids, bids[parent]), bids[CLUSTER]))

    def _displace(self, shape: int, solve: Solve) -> None:
        """Place tasks of one shape at the expense of less valuable tasks of other shapes."""
        place, home, (own_waiting, own_running) = self._place, self._home, self._slices[shape]
        waiting = np.flatnonzero(place[own_waiting] == SINK) + own_waiting.start
        if not len(waiting):
            return
        value = self._wait_cost - self._home_cost
        new = np.flatnonzero(place[: self._waiting])
        value[new] = self._wait_cost[new] - self._tasks.cost_at(self._rows[new], place[new])
        # A task that is about to migrate is left alone.
        present = (place != SINK) & ((home == SINK) | (home == place))
        present[own_waiting] = present[own_running] = False
        others = np.flatnonzero(present & (value < self._bids(waiting)[place]))
        if not len(others):
            return
        offer = displacement.Offer(
            self._room, self._needs[shape], place[others], value[others], self._needs_of(others)
        )
        slots = offer.slots(self._machines.usable)
        if len(slots.machine):
            network, members = self._network(waiting, _NONE, slots)
            moved = self._move(network, members, solve, None)
            victims = others[offer.victims(self._room, np.unique(self._place[moved]))]
            self._relocate(victims, np.zeros_like(victims))


def _group_by_shape(tasks: TaskTable, rows: Ints, offset: int) -> tuple[Ints, dict[int, slice]]:
    """Sort rows by shape, and return each shape's positions plus `offset`."""
    if len(tasks.shapes) == 1 and len(rows):
        return rows, {0: slice(offset, offset + len(rows))}
    shape = tasks.shape.take(rows)
    if len(rows) and shape.min() < shape.max():
        # Small integers are sorted in linear time.
        order = np.argsort(shape.astype(np.min_scalar_type(len(tasks.shapes))), kind="stable")
        rows, shape = rows[order], shape[order]
    bounds = pairwise([*run_starts(shape).tolist(), len(rows)])
    return rows, {int(shape[a]): slice(a + offset, b + offset) for a, b in bounds}


def _preferred(network: Network) -> Bools:
    """Return for each node whether a row can reach it without the cluster node."""
    preferred = np.zeros(len(network.parent), bool)
    preferred[network.heads[ranges(network.first_arc, network.arc_count)]] = True
    preferred[network.home] = True
    preferred[[SINK, CLUSTER]] = False
    result: Bools = preferred | preferred[network.parent]
    return result
