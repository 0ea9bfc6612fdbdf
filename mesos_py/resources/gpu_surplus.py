"""Work out what tasks without GPUs may use on an agent that has GPUs.

On an agent with 64 CPUs and 8 GPUs, 8 CPUs are set aside for each free GPU. If six GPUs run tasks
of 2 CPUs each, 52 CPUs are free, and 16 of them are set aside. Tasks without GPUs may use the other
36, which are called the surplus. Memory is divided in the same way.
"""

from __future__ import annotations

from collections.abc import Mapping


def kept_for_gpus(total: Mapping[str, int], free_gpus: int) -> dict[str, int]:
    """Return the CPUs and memory that are set aside for an agent's free GPUs, in thousandths."""
    gpus = total.get("gpus", 0)
    if not gpus or not free_gpus:
        return {}
    return {name: total.get(name, 0) * free_gpus // gpus for name in ("cpus", "mem")}
