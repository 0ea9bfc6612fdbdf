"""Records that are sent by the thousand."""

from __future__ import annotations

import operator
from collections.abc import Callable
from dataclasses import fields
from typing import Any


def pickled_by_fields(*kinds: type) -> None:
    """Make dataclasses pickle as a constructor call with their field values.

    This is five times faster than the default for slotted dataclasses.
    """
    for kind in kinds:
        kind.__reduce__ = _reducer(kind)  # type: ignore[method-assign, assignment]


def _reducer(kind: type) -> Callable[[Any], tuple[Any, ...]]:
    names = [each.name for each in fields(kind)]
    values = operator.attrgetter(*names)
    one = len(names) == 1

    def reduce(record: Any) -> tuple[Any, ...]:
        return kind, ((values(record),) if one else values(record))

    return reduce
