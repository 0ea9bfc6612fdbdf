"""`ResultIterable`. Saved pickle files refer to this module by name, so it must not move."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any


class ResultIterable[T]:
    """The grouped values of one key. Supports `len` and repeated iteration."""

    def __init__(self, data: Sequence[Any]) -> None:
        self.data = data
        self.index = 0
        self.maxindex = len(data)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.data)

    def __len__(self) -> int:
        return len(self.data)
