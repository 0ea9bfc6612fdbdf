"""Work out what tasks without GPUs may use on an agent that has GPUs.

An agent with 64 CPUs and 8 GPUs has 8 CPUs per GPU, and half of them are set aside for each free
GPU. If six GPUs run tasks of 2 CPUs each, 52 CPUs are free, and 8 of them are set aside. Tasks
without GPUs may use the other 44, which are called the surplus. Memory is divided in the same way.
"""

from __future__ import annotations

from collections.abc import Mapping

from mesos_py.resources import Resources
from mesos_py.resources.overlap import without


def kept_for_gpus(total: Mapping[str, int], free_gpus: int) -> dict[str, int]:
    """Return the CPUs and memory that are set aside for an agent's free GPUs, in thousandths."""
    gpus = total.get("gpus", 0)
    if not gpus or not free_gpus:
        return {}
    return {name: total.get(name, 0) * free_gpus // (2 * gpus) for name in ("cpus", "mem")}


def surplus_of(total: Resources, free: Resources) -> Resources:
    """Return an agent's free resources, minus the CPUs and memory set aside for its free GPUs."""
    kept = kept_for_gpus(total.plain.scalars, free.plain.scalars.get("gpus", 0))
    return without(free, Resources({n: m for n, m in kept.items() if m})) if kept else free
