"""The conversion of replies to dataclasses."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from _typeshed import DataclassInstance


def build[T: "DataclassInstance"](kind: type[T], row: Mapping[str, Any]) -> T:
    """Build a dataclass from `row`. Ignore unknown keys, which a newer master may send."""
    try:
        return kind(**row)
    except TypeError:
        return kind(**{each.name: row[each.name] for each in fields(kind) if each.name in row})
