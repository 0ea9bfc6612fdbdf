"""The incremental solver, which starts from the prices of an earlier solution.

At those prices, nearly all rows are best off at home. Only the others, and those that are closest
to moving, form a small network that the kernel solves. A sweep over all rows then either proves
the result optimal or finds rows to add. Any starting prices give an exact result.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints, compact, ints, sum_by
from frameworks.flow.core.network import CLUSTER, SINK, Arcs, Network, Solution, joined
from frameworks.flow.solvers import kernel
from frameworks.flow.solvers.kernel import INFINITE, NO_SLACK

# Bounds the price of a node without slots, so that sums cannot overflow.
_CLOSED: Final = INFINITE // 4
_MIN_CANDIDATES: Final = 200
_SAMPLE: Final = 16
# Smaller differences come from locality, which the old prices reflect better than an estimate.
_MIN_DROP: Final = 10_000


def solve(network: Network, prices: Ints, stop: Bools | None = None) -> Solution | None:
    """Return an optimal flow, or None if another thread sets `stop[0]`.

    `prices` may be empty, or belong to a network with fewer nodes.
    """
    stop = np.zeros(1, bool) if stop is None else stop
    part = _Subnetwork(network, prices)
    pressure = part.start()
    crowded = bool(network.supply.sum() > network.slots.capacity.sum())
    while True:
        best, waiting = part.sweep(with_waiting=crowded)
        best[part.rows] = NO_SLACK
        misplaced = np.flatnonzero(best < 0)
        if not len(misplaced) and part.solved:
            return part.solution()
        if part.solved and len(misplaced) > (limit := len(part.rows) + _MIN_CANDIDATES):
            # The prices overshot, and the worst cases will correct them.
            misplaced = misplaced[np.argpartition(best[misplaced], limit)[:limit]]
        pressure += int(network.supply[misplaced].sum())
        rows = [misplaced]
        # These proportions were the fastest in the benchmark. They do not affect the result.
        for slack, count in ((best, pressure // 8), (waiting, pressure // 2))[: 1 + crowded]:
            slack[part.rows] = slack[misplaced] = NO_SLACK
            rows.append(_smallest(slack, count + _MIN_CANDIDATES))
        part.add(np.concatenate(rows))
        if not part.repair(stop):
            return None
        pressure = 0


def _smallest(slack: Ints, count: int) -> Ints:
    """Return the `count` rows with the least slack, or somewhat fewer."""
    bound, sample = NO_SLACK - 1, slack[::_SAMPLE]
    if (rank := 2 * count // _SAMPLE) < len(sample):
        bound = min(bound, np.partition(sample, rank)[rank])
    rows = np.flatnonzero(slack <= bound)
    return rows[np.argpartition(slack[rows], count)[:count]] if count < len(rows) else rows


def _marginal_value(network: Network) -> int:
    """Estimate what a slot is worth to the first task left waiting, or return `INFINITE`."""
    free = max(int(network.slots.capacity.sum() - network.home_load[CLUSTER:].sum()), 0)
    if not 0 < free < network.home_load[SINK]:
        return INFINITE
    rows = np.flatnonzero(network.home == SINK)
    value = network.wait_cost[rows] - network.least_cost[rows]
    order = np.argsort(-value)
    first = np.searchsorted(np.cumsum(network.supply[rows[order]]), free, "right")
    return max(int(value[order[first]]), 0)


class _Subnetwork:
    """The machines and the active rows, with their flow. The other rows stay at home."""

    def __init__(self, network: Network, prices: Ints) -> None:
        self._network = network
        self._nodes = len(network.parent)
        self._usable = network.usable()
        self._arcs = network.machine_arcs(self._usable)
        self._flow = np.zeros(len(self._arcs.tail), np.int64)
        self._first_row_arc = len(self._flow)
        self._supply = network.home_load.copy()
        self._supply[SINK] -= network.supply.sum()
        self._price: Ints = np.full(self._nodes, _CLOSED)
        self._price[: len(prices)] = prices[: self._nodes]
        # In a full cluster, one new machine at price 0 would make every row look misplaced.
        unknown = self._price > _CLOSED // 2
        self._price[unknown] = 0 if unknown[CLUSTER] else self._price[CLUSTER]
        # The kernel would lower stale prices machine by machine, which activates most rows.
        if (drop := self._price[CLUSTER] - _marginal_value(network)) > _MIN_DROP:
            self._price = np.maximum(self._price - drop, 0)
        self._price[SINK] = 0
        self._price[~self._usable] = _CLOSED
        self._update_aggregators()
        self.rows = ints()
        self.solved = False

    def start(self) -> int:
        """Activate the rows on overfull machines, and count the free slots that have a price."""
        network, slots = self._network, self._network.slots
        overfull = self._supply > sum_by(slots.machine, slots.capacity, self._nodes)
        priced = slots.cost < self._price[slots.machine]
        vacant = sum_by(slots.machine[priced], slots.capacity[priced], self._nodes) - self._supply
        if overfull.any():
            self.add(np.flatnonzero(overfull[network.home]))
        return int(np.maximum(vacant[CLUSTER:], 0).sum())

    def sweep(self, *, with_waiting: bool) -> tuple[Ints, Ints]:
        """Return the slack of all rows; see `kernel.sweep`."""
        n = self._network
        # Any other array type would compile the kernel again.
        columns = n.home, n.home_cost, n.wait_cost, n.first_arc, n.arc_count, n.least_cost
        rows = tuple(map(compact, columns))
        best = np.empty(len(n.home), np.int32)
        waiting = np.empty(len(n.home) if with_waiting else 0, np.int32)
        kernel.sweep(rows, compact(n.heads), compact(n.costs), self._price, best, waiting)
        return best, waiting

    def add(self, rows: Ints) -> None:
        """Make rows movable."""
        network, rows = self._network, np.unique(rows)
        arcs = network.row_arcs(rows, self._usable)
        price = np.full(len(rows), INFINITE)
        np.minimum.at(price, arcs.tail, arcs.cost + self._price[arcs.head])
        flow = np.zeros(len(arcs.tail), np.int64)
        flow[: len(rows)] = supply = network.supply[rows]
        self._supply[: self._nodes] -= sum_by(network.home[rows], supply, self._nodes)
        self._arcs = joined(self._arcs, Arcs(arcs.tail + len(self._price), *arcs[1:]))
        self._flow = np.concatenate([self._flow, flow])
        self._supply = np.concatenate([self._supply, supply])
        self._price = np.concatenate([self._price, price])
        self.rows = np.concatenate([self.rows, rows])

    def repair(self, stop: Bools) -> bool:
        """Make the flow optimal for the active rows. Return False if stopped."""
        tail, head, capacity, cost = self._arcs
        arcs = tail, head, capacity, cost
        phases = kernel.repair(arcs, self._flow, self._supply, self._price, self._nodes, stop)
        self._price[: self._nodes][~self._usable] = _CLOSED
        self._update_aggregators()
        self.solved = True
        return phases >= 0

    def _update_aggregators(self) -> None:
        """Give each rack, and the cluster, the price of its cheapest machine."""
        price, machines = self._price, self._network.slots.machine
        racks = self._network.parent[machines]
        price[racks] = _CLOSED
        np.minimum.at(price, racks, price[machines])
        price[CLUSTER] = price[machines].min(initial=_CLOSED)

    def solution(self) -> Solution:
        network, arcs, flow = self._network, self._arcs, self._flow
        used = np.flatnonzero(flow[self._first_row_arc :]) + self._first_row_arc
        rows = self.rows[arcs.tail[used] - self._nodes]
        moved = arcs.head[used] != network.home[rows]
        at_home = np.einsum("i,i", network.supply, network.home_cost, dtype=np.int64)
        at_home -= ints(network.supply[self.rows]) @ network.home_cost[self.rows]
        used, cost = used[moved], int(flow @ arcs.cost + at_home)
        return Solution(rows[moved], arcs.head[used], flow[used], cost, self._price[: self._nodes])
