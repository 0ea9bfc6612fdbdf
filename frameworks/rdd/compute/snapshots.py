"""Pickled copies of user functions, which later changes to their variables do not affect."""

from __future__ import annotations

import pickle
from collections.abc import Sequence, Set
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from frameworks.rdd.broadcasts import Broadcast


@dataclass(eq=False, repr=False)
class Snapshot:
    """A list of objects that were pickled together, so that they still share variables.

    pickled: the list, or a broadcast of it if it is large.
    broadcasts: those that the objects use; holding them prevents their release.
    files: the source files of the functions, for tracebacks.
    """

    pickled: bytes | Broadcast[Any]
    broadcasts: Sequence[Broadcast[Any]]
    files: Set[str] = frozenset()

    def __reduce__(self) -> tuple[Any, ...]:
        return Snapshot, (self.pickled, self.broadcasts)

    @cached_property
    def values(self) -> list[Any]:
        """Unpickle on first use: a task skips cached ancestors and other branches of a union."""
        data = self.pickled if isinstance(self.pickled, bytes) else self.pickled.value
        return list(pickle.loads(data))

    def call(self, index: int, *arguments: Any) -> Any:
        return self.values[index](*arguments)
