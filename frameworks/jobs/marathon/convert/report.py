"""Collect the refusals and warnings of one conversion."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from mesos_py.errors import InvalidValue

HIDDEN: Final = "***"
_INDEX: Final = re.compile(r"\[\d+\]")


class Report:
    """What did not carry over, by field path in the source.

    Attributes:
        ignores_unknown: Whether a key that resembles no field gets a warning instead of a refusal.
        droppable: The refused paths that `drop` could override.
        dropped: The entries of `drop` that overrode a refusal.
    """

    def __init__(self, drop: Iterable[str] = (), *, ignores_unknown: bool = False) -> None:
        self.ignores_unknown = ignores_unknown
        self._drop = tuple(drop)
        self.refusals: list[InvalidValue] = []
        self.warnings: list[str] = []
        self.droppable: set[str] = set()
        self.dropped: set[str] = set()

    def warn(self, field: str, text: str) -> None:
        """Record that a field has no effect, or a different one."""
        self.warnings.append(f"{field}: {text}")

    def refuse(self, field: str, value: object, reason: str) -> None:
        """Refuse a field unless it is to be dropped. The caller leaves it out either way."""
        if names := [name for name in self._drop if _covers(name, field)]:
            self.dropped.update(names)
            self.warn(field, f"dropped ({reason})")
        else:
            self.droppable.add(field)
            self.fail(field, value, reason)

    def fail(self, field: str, value: object, reason: str) -> None:
        """Refuse a field that cannot be dropped."""
        # Nested values may hold secrets.
        if isinstance(value, dict | list):
            value = "{...}" if isinstance(value, dict) else "[...]"
        self.refusals.append(InvalidValue(field, value, reason))


def without_indices(field: str) -> str:
    """Return a path that stands for the same field in every list entry."""
    return _INDEX.sub("", field)


def _covers(name: str, field: str) -> bool:
    return any(f".{name}." in f".{path}." for path in (field, without_indices(field)))
