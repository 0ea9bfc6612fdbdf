"""The compiled part of the incremental solver: a primal-dual repair of a flow.

`price` holds the node potentials. An arc's reduced cost is `cost + price[head] - price[tail]`, and
no residual arc ever has a negative reduced cost. Each phase runs one Dijkstra search between all
nodes with an excess and all with a deficit, adjusts the prices and augments along the arcs that
became tight. Phases mostly alternate direction: `sign` is 1 for a search from the excesses, and -1
for a search from the deficits.

docs/internals/index.md#package-documentation explains the algorithm.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from numba import njit

from frameworks.flow.core.arrays import Bools, Ints
from frameworks.flow.core.network import CLUSTER, SINK

INFINITE: Final = 2**60
# Marks a row that cannot move.
NO_SLACK: Final = 2**31 - 1
# Columns of a half-edge. Each arc has one at its tail and a reversed one at its head.
TO, COST, RESIDUAL, CAPACITY = range(4)


def _can_cache() -> bool:
    """Return whether Numba finds a writable cache directory for this module."""
    try:
        njit(cache=True)(_can_cache)
    except RuntimeError:
        return False
    return True


CACHED: Final = _can_cache()
compiled = njit(cache=CACHED, nogil=True)


@compiled
def _push(heap: Ints, size: int, key: int, item: int) -> None:
    while size and heap[(size - 1) >> 2, 0] > key:
        parent = (size - 1) >> 2
        heap[size, 0], heap[size, 1] = heap[parent, 0], heap[parent, 1]
        size = parent
    heap[size, 0], heap[size, 1] = key, item


@compiled
def _pop(heap: Ints, size: int) -> None:
    """Remove the root of a 4-ary heap that has `size` entries afterwards."""
    key, item, at = heap[size, 0], heap[size, 1], 0
    while 4 * at + 1 < size:
        best = 4 * at + 1
        for child in range(best + 1, min(best + 4, size)):
            if heap[child, 0] < heap[best, 0]:
                best = child
        if heap[best, 0] >= key:
            break
        heap[at, 0], heap[at, 1] = heap[best, 0], heap[best, 1]
        at = best
    heap[at, 0], heap[at, 1] = key, item


@compiled
def _residual(edges: Ints, edge: int, sign: int) -> int:
    """Return the residual capacity away from the edge's node, or towards it if `sign` is -1."""
    left: int = edges[edge, RESIDUAL]
    return left if sign > 0 else edges[edge, CAPACITY] - left


@compiled
def _send(edges: Ints, twin: Ints, edge: int, amount: int) -> None:
    edges[edge, RESIDUAL] -= amount
    edges[twin[edge], RESIDUAL] += amount


@compiled
def _build(tail: Ints, head: Ints, capacity: Ints, cost: Ints, nodes: int) -> tuple[Ints, ...]:
    """Return an empty flow as adjacency lists, with the forward half-edge of each arc."""
    start = np.zeros(nodes + 1, np.int32)
    for arc in range(len(tail)):
        start[tail[arc] + 1] += 1
        start[head[arc] + 1] += 1
    for node in range(nodes):
        start[node + 1] += start[node]
    free = start.copy()
    edges = np.empty((2 * len(tail), 4), np.int32)
    twin, edge_of = np.empty(2 * len(tail), np.int32), np.empty(len(tail), np.int32)
    for arc in range(len(tail)):
        out, back = free[tail[arc]], free[head[arc]]
        free[tail[arc]] += 1
        free[head[arc]] += 1
        edges[out, TO], edges[back, TO] = head[arc], tail[arc]
        edges[out, COST], edges[back, COST] = cost[arc], -cost[arc]
        edges[out, RESIDUAL], edges[back, RESIDUAL] = capacity[arc], 0
        edges[out, CAPACITY] = edges[back, CAPACITY] = capacity[arc]
        twin[out], twin[back], edge_of[arc] = back, out, out
    return start, edges, twin, edge_of


@compiled
def _search(  # noqa: C901, PLR0912, PLR0915 (calls in this loop cost reference counts)
    graph: tuple[Ints, Ints, Ints], price: Ints, excess: Ints, heap: Ints, sign: int, first_row: int
) -> tuple[Ints, Ints]:
    """Run Dijkstra's algorithm until all targets are reached, and adjust the prices.

    A target that needs k units is reached only by its k-th cheapest task arc, and the cheaper ones
    are saturated. A phase would otherwise move one unit into it for each distinct cost.

    Returns the nodes in the order reached, and each node's position in that order.
    """
    start, edges, twin = graph
    nodes = len(price)
    distance, missing = np.full(nodes, INFINITE), -sign * excess
    order, rank = np.empty(nodes, np.int32), np.full(nodes, nodes, np.int32)
    skipped = np.empty(len(edges) // 2 + 1, np.int32)
    reached = scanned = size = skips = level = targets = released = 0
    for node in range(nodes):
        targets += missing[node] > 0
        if missing[node] < 0:
            distance[node], rank[node], order[reached] = 0, reached, node
            reached += 1
    while targets:
        if scanned == reached:
            if size:
                level, edge = heap[0, 0], heap[0, 1]
                size -= 1
                _pop(heap, size)
            elif released < skips:
                # The target has fewer arcs than it needs units.
                edge = skipped[released]
                released += 1
                missing[edges[edge, TO]] = 1
            else:
                break
            node = edges[edge, TO]
            if rank[node] < nodes:
                continue
            if missing[node] > 1 and max(node, edges[twin[edge], TO]) >= first_row:
                room = _residual(edges, edge, sign)
                if room < missing[node]:
                    missing[node] -= room
                    skipped[skips] = edge
                    skips += 1
                    continue
            distance[node], rank[node], order[reached] = level, reached, node
            reached += 1
            targets -= missing[node] > 0
        node = order[scanned]
        scanned += 1
        own = price[node]
        for edge in range(start[node], start[node + 1]):
            left = edges[edge, RESIDUAL]
            if left == (0 if sign > 0 else edges[edge, CAPACITY]):
                continue
            other = edges[edge, TO]
            key = level + sign * (edges[edge, COST] + price[other] - own)
            if key >= distance[other]:
                continue
            if missing[other] <= 1:
                distance[other] = key
                if key == level:
                    rank[other], order[reached] = reached, other
                    reached += 1
                    targets -= missing[other] > 0
                    continue
            _push(heap, size, key, edge)
            size += 1
    for node in order[:reached]:
        price[node] += sign * (level - distance[node])
    for edge in skipped[:skips]:
        node, other = edges[twin[edge], TO], edges[edge, TO]
        if sign * (edges[edge, COST] + price[other] - price[node]) < 0:
            amount = sign * _residual(edges, edge, sign)
            _send(edges, twin, edge, amount)
            excess[node] -= amount
            excess[other] += amount
    return order[:reached], rank


@compiled
def _augment(
    graph: tuple[Ints, Ints, Ints], price: Ints, excess: Ints, order: Ints, rank: Ints, sign: int
) -> None:
    """Connect targets to roots by depth-first search over tight arcs of decreasing rank."""
    start, edges, twin = graph
    current, path = start.copy(), np.empty(len(order) + 1, np.int32)
    for target in order:
        node, depth = target, 0
        while sign * excess[target] < 0:
            if sign * excess[node] > 0:
                amount = min(sign * excess[node], -sign * excess[target])
                for step in range(depth):
                    amount = min(amount, _residual(edges, path[step], -sign))
                for step in range(depth):
                    _send(edges, twin, path[step], -sign * amount)
                excess[node] -= sign * amount
                excess[target] += sign * amount
                node, depth = target, 0
                continue
            edge, end = current[node], start[node + 1]
            while edge < end and (
                edges[edge, RESIDUAL] == (edges[edge, CAPACITY] if sign > 0 else 0)
                or rank[edges[edge, TO]] >= rank[node]
                or edges[edge, COST] + price[edges[edge, TO]] != price[node]
            ):
                edge += 1
            current[node] = edge
            if edge < end:
                path[depth] = edge
                node, depth = edges[edge, TO], depth + 1
            elif depth:
                depth -= 1
                node = edges[twin[path[depth]], TO]
                current[node] += 1
            else:
                break


@compiled
def _restore(
    graph: tuple[Ints, Ints, Ints], price: Ints, before: Ints, heap: Ints, sign: int
) -> None:
    """Lower (or with -1, raise) prices towards `before` as far as the flow stays optimal."""
    start, edges, _ = graph
    shift = np.maximum(sign * (price - before), 0)
    size = 0
    # The first pass relaxes every node once, so that only the few that improve enter the heap.
    first = 0
    while first < len(price) or size:
        if first < len(price):
            node = first
            first += 1
        else:
            key, node = heap[0, 0], heap[0, 1]
            size -= 1
            _pop(heap, size)
            if key > shift[node]:
                continue
        for edge in range(start[node], start[node + 1]):
            other = edges[edge, TO]
            if shift[other] > shift[node] and _residual(edges, edge, sign):
                key = shift[node] + sign * (edges[edge, COST] + price[other] - price[node])
                if key < shift[other]:
                    shift[other] = key
                    _push(heap, size, key, other)
                    size += 1
    for node in range(len(price)):
        price[node] -= sign * shift[node]


@compiled
def repair(
    arcs: tuple[Ints, ...],
    flow: Ints,
    supply: Ints,
    price: Ints,
    first_row: int,
    stop: Bools,
    max_phases: int,
) -> int:
    """Update `flow` and `price` in place until they are a minimum-cost solution.

    Any starting values work, but the problem must be feasible. Returns the number of phases used.
    Returns -1 if `max_phases` is reached, or if another thread sets `stop[0]`.
    """
    tail, head, capacity, cost = arcs
    start, edges, twin, edge_of = _build(tail, head, capacity, cost, len(price))
    graph, excess, before = (start, edges, twin), supply.copy(), price.copy()
    for arc in range(len(tail)):
        reduced = cost[arc] + price[head[arc]] - price[tail[arc]]
        amount = capacity[arc] if reduced < 0 else 0 if reduced else flow[arc]
        _send(edges, twin, edge_of[arc], amount)
        excess[tail[arc]] -= amount
        excess[head[arc]] += amount
    # Most imbalances end at the nearest free slot, which needs no search.
    for arc in range(len(tail) - 1, -1, -1):
        node, edge = tail[arc], edge_of[arc]
        near = head[arc] == SINK or node >= first_row
        if near and excess[node] and cost[arc] + price[head[arc]] == price[node]:
            low = edges[edge, RESIDUAL] - capacity[arc]
            amount = max(low, min(excess[node], edges[edge, RESIDUAL]))
            _send(edges, twin, edge, amount)
            excess[node] -= amount
            excess[head[arc]] += amount
    heap = np.empty((2 * len(edges) + 1, 2), np.int64)
    phases, sign = 0, -1
    while excess.any():
        if stop[0] or phases >= max_phases:
            return -1
        order, rank = _search(graph, price, excess, heap, sign, first_row)
        _augment(graph, price, excess, order, rank, sign)
        phases += 1
        # Near free slots, many forward searches are cheaper than one backward search of them all.
        if sign < 0 or 16 * len(order) > len(price) or phases % 8 == 0:
            sign = -sign
    if phases:
        price -= price[SINK]
        # Needless price changes would make rows outside this subnetwork look misplaced.
        for sign in (1, -1):
            if (sign * (price - before) > 0).any():
                _restore(graph, price, before, heap, sign)
    for arc in range(len(tail)):
        flow[arc] = capacity[arc] - edges[edge_of[arc], RESIDUAL]
    return phases


@compiled
def sweep(
    rows: tuple[Ints, ...], heads: Ints, costs: Ints, price: Ints, best: Ints, waiting: Ints
) -> None:
    """Store how much more than its home each row's best alternative costs, including prices.

    Reading a row's arcs is a cache miss, so a lower bound is stored if that is not negative.
    Unless `waiting` is empty, it gets the slack between running and waiting.
    """
    home, home_cost, wait_cost, first_arc, arc_count, least_cost = rows
    floor = price[CLUSTER]
    for row in range(len(home)):
        own = home[row]
        now = home_cost[row] + price[own]
        cheapest = INFINITE if own == SINK else wait_cost[row]
        if own != SINK and least_cost[row] + floor >= now:
            cheapest = min(cheapest, least_cost[row] + floor)
        else:
            for arc in range(first_arc[row], first_arc[row] + arc_count[row]):
                if costs[arc] + floor >= cheapest:
                    break
                if heads[arc] != own:
                    cheapest = min(cheapest, costs[arc] + price[heads[arc]])
        best[row] = max(-NO_SLACK, min(cheapest - now, NO_SLACK))
        if len(waiting):
            other = cheapest if own == SINK else wait_cost[row]
            waiting[row] = max(-NO_SLACK, min(other - now, NO_SLACK))
