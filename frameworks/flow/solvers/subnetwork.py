"""Build the incremental solver's subnetwork, and map its prices back to the whole network.

Most machines can be reached only through their rack, because no task in the subnetwork has an arc
to them. If their slots cost nothing, these machines are interchangeable, and one arc from the rack
to the sink replaces them all. The solver's work then depends on the number of tasks that may move,
not on the size of the cluster.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from frameworks.flow.core.arrays import Bools, Ints
from frameworks.flow.core.network import CLUSTER, SINK
from frameworks.flow.solvers.kernel import INFINITE, compiled

# The price of a node that has no slots. It acts as infinity, but is small enough to add without
# overflow.
CLOSED: Final = INFINITE // 4
# The rows of an arc table, which has one column per arc.
TAIL, HEAD, CAPACITY, COST = range(4)


@compiled
def starting_prices(parent: Ints, machines: Ints, old: Ints, drop: int) -> Ints:
    """Return the initial node prices, which are the `old` prices of `machines` minus `drop`.

    All other machines get the price CLOSED.
    """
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
    """Summarize the free capacity of the flow network.

    Returns:
        The number of spare slots of each node. A rack's number is the sum over its machines.
        A mask of the nodes that must stay separate when machines are merged into their racks.
        The number of free slots that cost less than their machine's price ("priced vacancies").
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
    """Build the outgoing arcs of the tasks in `rows`, and return them with an initial flow.

    The initial flow leaves each task where it is. An arc's tail, its source, is an index into
    `rows`.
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
    """Build the subnetwork's arcs from the cluster node through racks and machines to the sink.

    `nodes` is the sorted list of nodes to keep. The spare slots of all other machines are merged
    into one arc from their rack to the sink. Returns the arcs, and an array that maps each kept
    node to its index in `nodes`.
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
    """Return the prices of all nodes, given the `solved` prices of the subnetwork's nodes."""
    own = np.empty(len(machines), np.int64)
    for slot, machine in enumerate(machines):
        if number[machine]:
            own[slot] = solved[number[machine]]
        else:
            # A machine outside the subnetwork gets its rack's price. A full machine accepts no
            # flow, so it keeps its old price if that is higher.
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
