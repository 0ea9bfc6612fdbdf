"""Work out what tasks without GPUs may use on an agent that has GPUs.

On an agent with 64 CPUs and 8 GPUs, each GPU's part is 8 CPUs. If six GPUs run tasks of 2 CPUs,
the two free GPUs keep 16 of the 52 free CPUs. The other 36 are the surplus. The same goes for
memory.
"""

from __future__ import annotations

from collections.abc import Mapping


def kept_for_gpus(total: Mapping[str, int], free_gpus: int) -> dict[str, int]:
    """Return the CPUs and memory that an agent's free GPUs keep. Amounts are in thousandths."""
    gpus = total.get("gpus", 0)
    if not gpus or not free_gpus:
        return {}
    return {name: total.get(name, 0) * free_gpus // gpus for name in ("cpus", "mem")}
