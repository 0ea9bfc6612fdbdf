"""Solve a network with OR-Tools' cost scaling. Run as a module, this is the solver process."""

from __future__ import annotations

import sys
from multiprocessing.connection import Connection

import numpy as np
from ortools.graph.python.min_cost_flow import SimpleMinCostFlow

from frameworks.flow.core.arrays import ints
from frameworks.flow.core.network import Network, Solution


def solve(network: Network, key: object = None) -> Solution:
    """Return an optimal flow. This holds the GIL and cannot be interrupted."""
    arcs, supplies = network.expand()
    solver = SimpleMinCostFlow()
    numbers = solver.add_arcs_with_capacity_and_unit_cost(
        arcs.tail, arcs.head, ints(arcs.capacity), ints(arcs.cost)
    )
    solver.set_nodes_supplies(np.arange(len(supplies), dtype=np.int32), supplies)
    status = solver.solve()
    if status != solver.OPTIMAL:
        raise RuntimeError(f"OR-Tools found no optimal flow: {status.name}")
    flow = solver.flows(numbers)
    used = np.flatnonzero((flow > 0) & (arcs.tail >= len(network.parent)))
    rows = arcs.tail[used] - len(network.parent)
    moved = arcs.head[used] != network.home[rows]
    return Solution(rows[moved], arcs.head[used[moved]], flow[used[moved]], solver.optimal_cost())


def main() -> None:
    """Answer each network on the inherited socket with its solution, until the socket closes."""
    with Connection(int(sys.argv[1])) as parent:
        try:
            while True:
                parent.send(solve(parent.recv()))
        except EOFError, ConnectionError:
            return


if __name__ == "__main__":
    main()
