"""Describe resources in plain words, for messages to users."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from mesos_py.base.human_units import format_size
from mesos_py.resources.scalars import MILLI, milli_text

if TYPE_CHECKING:
    from mesos_py.resources.vector import Resources

_UNITS: Final = {"gpus": "GPU", "cpus": "CPU", "mem": "", "disk": " disk"}
_EXACT_UNITS: Final = {"mem": "MB of memory", "disk": "MB of disk"}


def amount_in_words(name: str, milli: int) -> str:
    """Format an amount in thousandths without rounding, as "1 GPU" or "1000 MB of memory"."""
    if name in ("cpus", "gpus"):
        return f"{milli_text(milli)} {_UNITS[name]}" + "s" * (milli != MILLI)
    return f"{milli_text(milli)} {_EXACT_UNITS.get(name, name)}"


def scalars_in_words(scalars: Mapping[str, int]) -> str:
    """Format amounts in thousandths as "2 GPUs, 8 CPUs, 16 GB"."""
    parts = []
    for name in filter(scalars.__contains__, dict.fromkeys([*_UNITS, *scalars])):
        milli = scalars[name]
        if name in ("mem", "disk"):
            parts.append(format_size(milli * 2**20 // MILLI).replace(".0 ", " ") + _UNITS[name])
        else:
            parts.append(amount_in_words(name, milli))
    return ", ".join(parts) + " of memory" * (list(scalars) == ["mem"])


def in_words(resources: Resources) -> str:
    """Format resources as "1 CPU, 128 MB, ports:[80-80]"."""
    items = resources.only(lambda name: name not in resources.scalars)
    return ", ".join(filter(None, (scalars_in_words(resources.scalars), str(items or ""))))
