"""Detect misspelt resource names, which would otherwise pass as custom resources."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from mesos_py.base.spelling import closest

STANDARD: Final = ("cpus", "mem", "disk", "ports", "gpus")
_SYNONYMS: Final = {"cores": "cpus", "memory": "mem", "ram": "mem"}


def likely_meant(name: str) -> str | None:
    """Return the standard resource that `name` looks like a misspelling of, if any."""
    if name in STANDARD:
        return None
    lower = name.lower()
    # The cutoff matches "cpu" and "disks" but not "tpus".
    if near := closest(lower, STANDARD, cutoff=0.8):
        return near
    anagrams = (each for each in STANDARD if sorted(each) == sorted(lower))
    return next(anagrams, _SYNONYMS.get(lower))


def spelling_warnings(option: str, names: Iterable[str]) -> list[str]:
    """Return a warning for each name that is probably misspelt."""
    return [
        f"{option}: {name!r} is treated as a custom resource; did you mean {meant!r}?"
        for name in sorted(set(names))
        if (meant := likely_meant(name))
    ]
