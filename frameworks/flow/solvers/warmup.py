"""Compile the kernel. Run as a module, this fills Numba's cache for the parent process."""

from __future__ import annotations

import os
import sys
import threading

from frameworks.flow.core.arrays import ints
from frameworks.flow.core.network import CLUSTER, SINK, Network, Slots


def load_kernel() -> None:
    """Load the kernel from the cache, or compile it, by solving a network with one task."""
    from frameworks.flow.solvers import incremental

    one, zero = ints([1]), ints([0])
    network = Network(
        parent=ints([SINK, SINK, CLUSTER, 2]),
        slots=Slots(ints([3]), one, zero),
        supply=one,
        wait_cost=one,
        home=ints([SINK]),
        home_cost=one,
        first_arc=zero,
        arc_count=one,
        least_cost=zero,
        heads=ints([CLUSTER]),
        costs=zero,
    )
    incremental.solve(network, ints())


def _exit_with_parent(descriptor: int) -> None:
    os.read(descriptor, 1)
    os._exit(1)


def _fill_cache() -> None:
    from frameworks.flow.solvers import kernel

    # Compiling in this subprocess helps only if Numba can cache the result for the parent process.
    if kernel.CACHED:
        load_kernel()


if __name__ == "__main__":
    os.nice(10)
    threading.Thread(target=_exit_with_parent, args=[int(sys.argv[1])], daemon=True).start()
    _fill_cache()
