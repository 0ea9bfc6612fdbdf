"""Build the incremental solver's subnetwork, and map its prices back to the whole network.

Most machines can be reached only through their rack, because no active row has an arc to them. If
their slots cost nothing, they are interchangeable, and one arc from the rack to the sink pools
them. The kernel's work then depends on the active rows and not on the size of the cell.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints
from frameworks.flow.core.network import CLUSTER, SINK
from frameworks.flow.solvers.kernel import INFINITE, compiled

# The price of a node without slots. Sums of it cannot overflow.
CLOSED: Final = INFINITE // 4
# The rows of an arc table, which has one column per arc.
TAIL, HEAD, CAPACITY, COST = range(4)


@compiled
def starting_prices(parent: Ints, machines: Ints, old: Ints, drop: int) -> Ints:
    """Return the old prices of `machines` less `drop`. All other machines are closed."""
    # In a full cluster, one new machine at price 0 would make every row look misplaced.
    default = old[CLUSTER] if len(old) and old[CLUSTER] < CLOSED else 0
    own = np.empty(len(machines), np.int64)
    for slot, machine in enumerate(machines):
        known = machine < len(old) and old[machine] < CLOSED
        own[slot] = (old[machine] if known else default) - drop
    return _node_prices(parent, machines, own)


@compiled
def survey(
    parent: Ints, slots: tuple[Ints, ...], load: Ints, price: Ints
) -> tuple[Ints, Bools, int]:
    """Return each node's spare slots, the nodes that cannot be pooled, and the priced vacancies.

    A priced vacancy is a free slot that costs less than its machine's price. A rack has the spare
    slots of all its machines.
    """
    machines, capacity, cost = slots
    spare, kept = -load, np.zeros(len(parent), np.bool_)
    spare[SINK] = 0
    kept[SINK] = kept[CLUSTER] = True
    vacant = 0
    for slot, machine in enumerate(machines):
        rack, left = parent[machine], spare[machine] + capacity[slot]
        free = max(0, min(left, capacity[slot]))
        spare[machine], kept[rack] = left, True
        spare[rack] += free
        if cost[slot]:
            kept[machine] = True
        if cost[slot] < price[machine]:
            vacant += free
    return spare, kept, vacant


@compiled
def row_arcs(
    columns: tuple[Ints, ...], preferences: tuple[Ints, Ints], supply: Ints, rows: Ints, price: Ints
) -> tuple[Ints, Ints]:
    """Return the arcs from `rows` to open nodes, and the flow that keeps the rows at home.

    Tails are positions in `rows`.
    """
    home, home_cost, wait_cost, first_arc, arc_count, _ = columns
    heads, costs = preferences
    size = count = 0
    for row in rows:
        size += arc_count[row] + 2
    arcs, flow = np.empty((4, size), np.int32), np.zeros(size, np.int64)
    for tail, row in enumerate(rows):
        flow[count] = supply[row]
        _set_arc(arcs, count, tail, home[row], supply[row], home_cost[row])
        count += 1
        if home[row] != SINK:
            _set_arc(arcs, count, tail, SINK, supply[row], wait_cost[row])
            count += 1
        for arc in range(first_arc[row], first_arc[row] + arc_count[row]):
            if price[heads[arc]] < CLOSED and heads[arc] != home[row]:
                _set_arc(arcs, count, tail, heads[arc], supply[row], costs[arc])
                count += 1
    return arcs[:, :count], flow[:count]


@compiled
def machine_arcs(
    parent: Ints, slots: tuple[Ints, ...], spare: Ints, nodes: Ints, unlimited: int
) -> tuple[Ints, Ints]:
    """Pool all machines but those in `nodes`, which is sorted, and number the rest from 0.

    Returns the arcs from the cluster down to the sink, and each node's number.
    """
    machines, capacity, cost = slots
    number = np.zeros(len(parent), np.int32)
    pool, count = np.empty(len(nodes), np.int64), 0
    for position, node in enumerate(nodes):
        number[node], pool[position] = position, spare[node]
    arcs = np.empty((4, len(machines) + 2 * len(nodes)), np.int32)
    for slot, machine in enumerate(machines):
        if number[machine]:
            _set_arc(arcs, count, number[machine], SINK, capacity[slot], cost[slot])
            count += 1
    for node in nodes[CLUSTER + 1 :]:
        above = number[parent[node]]
        if above:
            pool[above] -= max(spare[node], 0)
            _set_arc(arcs, count, above, number[node], unlimited, 0)
            count += 1
    for position, node in enumerate(nodes):
        if parent[node] == CLUSTER and pool[position]:
            _set_arc(arcs, count, position, SINK, min(pool[position], unlimited), 0)
            count += 1
    return arcs[:, :count], number


@compiled
def expand_prices(
    parent: Ints, machines: Ints, spare: Ints, number: Ints, solved: Ints, old: Ints
) -> Ints:
    """Return the prices of all nodes, given the `solved` prices of the numbered ones."""
    own = np.empty(len(machines), np.int64)
    for slot, machine in enumerate(machines):
        if number[machine]:
            own[slot] = solved[number[machine]]
        else:
            # A full machine gets no flow from its rack, so it may keep a higher price.
            own[slot] = max(solved[number[parent[machine]]], 0 if spare[machine] else old[machine])
    return _node_prices(parent, machines, own)


@compiled
def _node_prices(parent: Ints, machines: Ints, own: Ints) -> Ints:
    """Return the prices of all nodes.

    Machines get their price from `own`. Each rack, and the cluster, gets the price of its cheapest
    machine.
    """
    price = np.full(len(parent), CLOSED)
    price[SINK] = 0
    for slot, machine in enumerate(machines):
        price[machine] = value = max(own[slot], 0)
        if value < price[parent[machine]]:
            price[parent[machine]] = value
            price[CLUSTER] = min(price[CLUSTER], value)
    return price


@compiled
def _set_arc(arcs: Ints, arc: int, tail: int, head: int, capacity: int, cost: int) -> None:
    arcs[TAIL, arc], arcs[HEAD, arc] = tail, head
    arcs[CAPACITY, arc], arcs[COST, arc] = capacity, cost
