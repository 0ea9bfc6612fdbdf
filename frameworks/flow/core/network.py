"""The flow network of one scheduling decision, and its solution.

Each task supplies one unit of flow, which must reach the sink. It goes either directly, which
means that the task waits, or through a machine:

    task -> cluster -> rack -> machine -> sink

A task may also have arcs straight to racks and machines. Only the arcs from machines to the sink
have binding capacities. Equal tasks share one node, called a row.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints, ranges, sum_by

SINK: Final = 0
CLUSTER: Final = 1
# The incremental solver stores costs in 32 bits.
MAX_COST: Final = 2**30


class Slots(NamedTuple):
    """The arcs from machines to the sink. A machine may have several, with different costs."""

    machine: Ints
    capacity: Ints
    cost: Ints


class Arcs(NamedTuple):
    """A list of arcs, by column."""

    tail: Ints
    head: Ints
    capacity: Ints
    cost: Ints


@dataclass(frozen=True)
class Network:
    """A min-cost flow problem. Row `i` is node `len(parent) + i`.

    Attributes:
        parent: For each node, its rack or `CLUSTER`. The sink and the cluster have `SINK`.
        slots: The room on the machines, including the room that the rows occupy now.
        supply: The number of tasks in each row.
        wait_cost: The cost of leaving one task of the row unscheduled.
        home: The machine on which the row runs, or `SINK` if it waits.
        home_cost: The cost of staying there. It is the row's cheapest way to that node.
        first_arc: The position of the row's preference arcs in `heads` and `costs`.
        arc_count: The number of these arcs, which are sorted by cost.
        least_cost: The cost of the first of them, or `MAX_COST` if there are none.
    """

    parent: Ints
    slots: Slots
    supply: Ints
    wait_cost: Ints
    home: Ints
    home_cost: Ints
    first_arc: Ints
    arc_count: Ints
    least_cost: Ints
    heads: Ints
    costs: Ints

    @property
    def size(self) -> int:
        """The approximate number of arcs."""
        return int(self.arc_count.sum()) + 2 * len(self.supply) + 2 * len(self.slots.machine)

    @cached_property
    def home_load(self) -> Ints:
        """The number of tasks whose home each node is."""
        return sum_by(self.home, self.supply, len(self.parent))

    def _usable(self) -> Bools:
        """Return for each node whether it leads to the sink."""
        usable = np.zeros(len(self.parent), bool)
        usable[self.slots.machine] = True
        usable[self.parent[self.slots.machine]] = True
        usable[CLUSTER] = len(self.slots.machine) > 0
        usable[SINK] = True
        return usable

    def _machine_arcs(self, usable: Bools) -> Arcs:
        """Return the slots, followed by the arcs from the cluster down to the machines."""
        below = np.flatnonzero(usable[CLUSTER + 1 :]) + CLUSTER + 1
        unlimited = np.full(len(below), int(self.supply.sum()) + 1)
        slots = self.slots
        return _joined(
            Arcs(slots.machine, np.full_like(slots.machine, SINK), slots.capacity, slots.cost),
            Arcs(self.parent[below], below, unlimited, np.zeros_like(below)),
        )

    def _row_arcs(self, usable: Bools) -> Arcs:
        """Return the arcs that leave the task nodes, omitting any that an optimal flow cannot use.

        Each arc's tail, its source, is given as the row number of the tasks.
        """
        home, supply, own = self.home, self.supply, np.arange(len(self.home))
        running = np.flatnonzero(home != SINK)
        positions = ranges(self.first_arc, self.arc_count)
        tails, heads = np.repeat(own, self.arc_count), self.heads[positions]
        keep = usable[heads] & (heads != home[tails])
        tails, wait_cost = tails[keep], self.wait_cost[running]
        return _joined(
            Arcs(own, home, supply, self.home_cost),
            Arcs(running, np.full_like(running, SINK), supply[running], wait_cost),
            Arcs(tails, heads[keep], supply[tails], self.costs[positions[keep]]),
        )

    def expand(self) -> tuple[Arcs, Ints]:
        """Return all arcs and the supply of every node, for general-purpose solvers."""
        usable, nodes = self._usable(), len(self.parent)
        rows = self._row_arcs(usable)
        supplies = np.concatenate([np.zeros(nodes, np.int64), self.supply])
        supplies[SINK] = -self.supply.sum()
        return _joined(self._machine_arcs(usable), rows._replace(tail=rows.tail + nodes)), supplies


@dataclass(frozen=True)
class Solution:
    """An optimal flow, as the tasks that leave their home.

    `count[i]` tasks of row `row[i]` take its arc to `node[i]`.

    Attributes:
        cost: The cost of the whole flow.
        prices: If known, the node potentials that prove the flow optimal.
    """

    row: Ints
    node: Ints
    count: Ints
    cost: int
    prices: Ints | None = None


# Solves a network. The key identifies a series of similar networks.
type Solve = Callable[[Network, object], Solution]


def _joined(*parts: Arcs) -> Arcs:
    """Concatenate lists of arcs."""
    return Arcs(*(np.concatenate(column, dtype=np.int32) for column in zip(*parts, strict=True)))
