"""Collect the errors ("refusals") and warnings from converting one definition."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from mesos_py.errors import InvalidValue

HIDDEN: Final = "***"
_INDEX: Final = re.compile(r"\[\d+\]")


class Report:
    """The fields of an input definition that could not be converted exactly.

    Attributes:
        ignores_unknown: Whether an unknown key is only a warning, unless it looks like a typo.
        droppable: The paths of the rejected fields that the user could list in `drop` to omit them.
        dropped: The entries of `drop` that turned an error into a warning.
    """

    def __init__(self, drop: Iterable[str] = (), *, ignores_unknown: bool = False) -> None:
        self.ignores_unknown = ignores_unknown
        self._drop = tuple(drop)
        self.refusals: list[InvalidValue] = []
        self.warnings: list[str] = []
        self.droppable: set[str] = set()
        self.dropped: set[str] = set()

    def warn(self, field: str, text: str) -> None:
        """Warn that a field is ignored or behaves differently after the conversion."""
        self.warnings.append(f"{field}: {text}")

    def refuse(self, field: str, value: object, reason: str) -> None:
        """Record an error for a field, or only a warning if the user asked to drop the field.

        The caller must omit the field in both cases.
        """
        if names := [name for name in self._drop if _covers(name, field)]:
            self.dropped.update(names)
            self.warn(field, f"dropped ({reason})")
        else:
            self.droppable.add(field)
            self.fail(field, value, reason)

    def fail(self, field: str, value: object, reason: str) -> None:
        """Record an error that the user cannot avoid by dropping the field."""
        # Mask objects and lists in the error, because they may hold secrets.
        if isinstance(value, dict | list):
            value = "{...}" if isinstance(value, dict) else "[...]"
        self.refusals.append(InvalidValue(field, value, reason))


def without_indices(field: str) -> str:
    """Remove the list indices from a field path, so that `a[0].b` becomes `a.b`."""
    return _INDEX.sub("", field)


def _covers(name: str, field: str) -> bool:
    return any(f".{name}." in f".{path}." for path in (field, without_indices(field)))
