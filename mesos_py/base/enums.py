"""Protobuf enum names, tolerating unknown values from newer peers."""

from __future__ import annotations

from typing import Any, Protocol


class Names(Protocol):
    """A generated protobuf enum, such as `types_pb2.TaskState`."""

    def Name(self, number: Any) -> str: ...


def name_of(names: Names, number: int) -> str:
    """Return the name of an enum value, or the number as a string if it is unknown."""
    try:
        return names.Name(number)
    except ValueError:
        return str(number)
