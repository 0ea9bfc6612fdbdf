"""The incremental solver, which starts from the prices of an earlier solution.

At those prices, nearly all rows are best off at home. Only the others, and those that are closest
to moving, form a small network that the kernel solves. A sweep over all rows then either proves
the result optimal or finds rows to add. Any starting prices give an exact result.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints, compact, ints
from frameworks.flow.core.network import CLUSTER, SINK, Network, Solution
from frameworks.flow.solvers import kernel, subnetwork
from frameworks.flow.solvers.kernel import INFINITE, NO_SLACK
from frameworks.flow.solvers.subnetwork import CLOSED, COST, HEAD, TAIL

_MIN_CANDIDATES: Final = 200
_SAMPLE: Final = 16
# The solver reuses the previous round's node prices, and lowers them only if they exceed the
# `_marginal_value` estimate by more than this. Smaller differences come from data locality, which
# the old prices reflect better.
_MIN_DROP: Final = 10_000


def solve(
    network: Network, prices: Ints, stop: Bools | None = None, max_phases: int = INFINITE
) -> Solution | None:
    """Return a minimum-cost flow for the network.

    Returns None if `max_phases` phases are not enough, or if another thread sets `stop[0]`.
    `prices` holds the node potentials to start from. It may be empty, or come from a network with
    fewer nodes.
    """
    stop = np.zeros(1, bool) if stop is None else stop
    part = _Subnetwork(network, prices)
    pressure, repairs = part.priced_vacancies, 0
    crowded = bool(network.supply.sum() > network.slots.capacity.sum())
    # Predict which tasks will move only if the network is large or crowded. Otherwise, an extra
    # iteration of the loop below is cheaper than the prediction.
    large = len(network.supply) > _SAMPLE * _MIN_CANDIDATES
    while True:
        best, waiting = part.sweep(with_waiting=crowded)
        best[part.rows] = NO_SLACK
        misplaced = np.flatnonzero(best < 0)
        if not len(misplaced) and part.solved:
            return part.solution()
        if repairs and len(misplaced) > (limit := len(part.rows) + _MIN_CANDIDATES):
            # The prices overshot, and the worst cases will correct them.
            misplaced = misplaced[np.argpartition(best[misplaced], limit)[:limit]]
        pressure += int(network.supply[misplaced].sum())
        rows = misplaced
        if large or crowded:
            # These proportions were the fastest in the benchmark. They do not affect the result.
            for slack, count in ((best, pressure // 8), (waiting, pressure // 2))[: 1 + crowded]:
                slack[part.rows] = slack[rows] = NO_SLACK
                rows = np.concatenate([rows, _smallest(slack, count + _MIN_CANDIDATES)])
        if len(rows):
            part.add(np.sort(rows))
        if (phases := part.repair(stop, max_phases)) < 0:
            return None
        max_phases -= phases
        pressure, repairs = 0, repairs + 1


def _smallest(slack: Ints, count: int) -> Ints:
    """Return the `count` rows with the least slack, or somewhat fewer."""
    bound, sample = NO_SLACK - 1, slack[::_SAMPLE]
    if (rank := 2 * count // _SAMPLE) < len(sample):
        bound = min(bound, np.partition(sample, rank)[rank])
    rows = np.flatnonzero(slack <= bound)
    return rows[np.argpartition(slack[rows], count)[:count]] if count < len(rows) else rows


def _marginal_value(network: Network) -> int:
    """Estimate the value of one more slot to the best task that will not get a free slot.

    Returns `INFINITE` if no slot is free, or if all waiting tasks fit.
    """
    free = max(int(network.slots.capacity.sum() - network.home_load[CLUSTER:].sum()), 0)
    if not 0 < free < network.home_load[SINK]:
        return INFINITE
    rows = np.flatnonzero(network.home == SINK)
    value = network.wait_cost[rows] - network.least_cost[rows]
    order = np.argsort(-value)
    first = np.searchsorted(np.cumsum(network.supply[rows[order]]), free, "right")
    return max(int(value[order[first]]), 0)


class _Subnetwork:
    """The part of the flow network that is being solved: the machines and the active rows.

    A row is a group of identical tasks. Only active rows may move; all other rows keep their
    current placement.
    """

    def __init__(self, network: Network, prices: Ints) -> None:
        self._network = n = network
        # Any other array type would compile the kernel again.
        columns = n.home, n.home_cost, n.wait_cost, n.first_arc, n.arc_count, n.least_cost
        self._columns = tuple(map(compact, columns))
        self._preferences = compact(n.heads), compact(n.costs)
        self._slots = slots = tuple(np.ascontiguousarray(each, np.int64) for each in n.slots)
        self._machines = slots[0]
        self._price = subnetwork.starting_prices(n.parent, self._machines, prices, 0)
        # If the previous round's prices are far too high, lower them all at once. `kernel.repair`
        # would lower them machine by machine, and would have to reconsider most tasks to do so.
        floor = int(prices[CLUSTER]) if len(prices) else 0
        if _MIN_DROP < floor < CLOSED and (drop := floor - _marginal_value(n)) > _MIN_DROP:
            self._price = subnetwork.starting_prices(n.parent, self._machines, prices, drop)
        self._spare, self._kept, self.priced_vacancies = subnetwork.survey(
            n.parent, slots, n.home_load, self._price
        )
        # One column per arc. An arc's tail, its source node, is stored as an index into `rows`.
        self._arcs: Ints = np.empty((4, 0), np.int32)
        self.rows = self._flow = ints()
        self._cost = 0
        if len(overfull := np.flatnonzero(self._spare.take(n.home) < 0)):
            self.add(overfull)
        # Whether the subnetwork's flow is optimal. If the starting prices already match the
        # machines' load, this is true from the start, and `repair` may never have to run.
        self.solved = not (len(overfull) or self.priced_vacancies or n.slots.cost.any())

    def sweep(self, *, with_waiting: bool) -> tuple[Ints, Ints]:
        """Return the slack of all rows; see `kernel.sweep`."""
        n = self._network
        best = np.empty(len(n.home), np.int32)
        waiting = np.empty(len(n.home) if with_waiting else 0, np.int32)
        kernel.sweep(self._columns, *self._preferences, self._price, best, waiting)
        return best, waiting

    def add(self, rows: Ints) -> None:
        """Add groups of tasks (rows) to the subnetwork, so that the solver can move them.

        `rows` must not contain duplicates or rows that were added before.
        """
        arcs, flow = subnetwork.row_arcs(
            self._columns, self._preferences, compact(self._network.supply), rows, self._price
        )
        arcs[TAIL] += len(self.rows)
        self._kept[arcs[HEAD]] = True
        self._arcs = np.concatenate([self._arcs, arcs], axis=1)
        self._flow = np.concatenate([self._flow, flow])
        self.rows = np.concatenate([self.rows, rows])

    def repair(self, stop: Bools, max_phases: int) -> int:
        """Solve the subnetwork, starting from its current flow. See `kernel.repair`."""
        n, own, nodes = self._network, self._arcs, np.flatnonzero(self._kept)
        tasks = ints(n.supply[self.rows])
        below, number = subnetwork.machine_arcs(
            n.parent, self._slots, self._spare, nodes, int(tasks.sum()) + 1
        )
        arcs, first = np.concatenate([below, own], axis=1), below.shape[1]
        arcs[TAIL, first:] += len(nodes)
        arcs[HEAD, first:] = number.take(own[HEAD])
        flow = np.concatenate([np.zeros(first, np.int64), self._flow])
        supply = np.concatenate([n.home_load[nodes], tasks])
        np.subtract.at(supply, number[n.home[self.rows]], tasks)
        supply[SINK] -= supply.sum()
        price = np.concatenate([self._price[nodes], np.full(len(tasks), INFINITE)])
        np.minimum.at(price[len(nodes) :], own[TAIL], own[COST] + self._price.take(own[HEAD]))
        phases = kernel.repair(tuple(arcs), flow, supply, price, len(nodes), stop, max_phases)
        self._price = subnetwork.expand_prices(
            n.parent, self._machines, self._spare, number, price, self._price
        )
        self._flow, self.solved = flow[first:], True
        self._cost = int(flow @ arcs[COST] - tasks @ n.home_cost[self.rows])
        return phases

    def solution(self) -> Solution:
        """Return the flow of the whole network."""
        n, used = self._network, np.flatnonzero(self._flow > 0)
        rows, heads = self.rows[self._arcs[TAIL, used]], self._arcs[HEAD, used]
        moved = heads != n.home[rows]
        cost = self._cost + int(ints(n.supply) @ n.home_cost)
        return Solution(rows[moved], heads[moved], self._flow[used[moved]], cost, self._price)
