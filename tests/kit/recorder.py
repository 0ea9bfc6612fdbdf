"""A thread-safe event log that tests can wait on."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

T = TypeVar("T")
R = TypeVar("R")

# Generous, for busy machines. Only a failing test waits this long.
PATIENCE_S: Final = 60.0
_SHOWN: Final = 5


class Recorder(Generic[T]):
    """An append-only list that supports waiting for a condition."""

    def __init__(self) -> None:
        self._things: list[T] = []
        self._changed = threading.Condition()

    def note(self, thing: T) -> None:
        with self._changed:
            self._things.append(thing)
            self._changed.notify_all()

    def all(self) -> list[T]:
        with self._changed:
            return list(self._things)

    def wait(
        self, look: Callable[[list[T]], R | None], what: str, limit_s: float = PATIENCE_S
    ) -> R:
        """Call `look` after each change, and return its first result other than None."""
        end = time.monotonic() + limit_s
        with self._changed:
            while (found := look(self._things)) is None:
                left = end - time.monotonic()
                if left <= 0:
                    last = "\n".join(str(thing) for thing in self._things[-_SHOWN:])
                    raise AssertionError(f"not within {limit_s:g} s: {what}; the last:\n{last}")
                self._changed.wait(left)
            return found
