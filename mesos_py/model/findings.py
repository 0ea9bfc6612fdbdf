"""The findings of EXPLAIN that clients must be able to tell from the others."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Self

from mesos_py.model.messages import Message, untyped


class Decision(Message):
    """A finding that states the allocator's decision about the waiting tasks of one need.

    Attributes:
        need: The name of the need, or "" if it has none.
    """

    need: str

    def __new__(cls, text: str, need: str = "") -> Self:
        decision = super().__new__(cls, untyped(text))
        decision.need = need
        return decision


def with_decisions(findings: Iterable[str], needs: Mapping[int, str]) -> Iterator[str]:
    """Yield a framework's findings. `needs` has the need of each decision, by position."""
    for position, finding in enumerate(findings):
        if position in needs:
            yield Decision(Message(finding), needs[position])
        else:
            yield finding
