"""A thread-safe event log that tests can wait on."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, TypeVar

R = TypeVar("R")

# Generous, for busy machines. Only a failing test waits this long.
TIMEOUT_S: Final = 60.0
_SHOWN: Final = 5


class Recorder[T]:
    """An append-only list that supports waiting for a condition."""

    def __init__(self) -> None:
        self._items: list[T] = []
        self._changed = threading.Condition()

    def note(self, item: T) -> None:
        with self._changed:
            self._items.append(item)
            self._changed.notify_all()

    def all(self) -> list[T]:
        with self._changed:
            return list(self._items)

    def wait(
        self, check: Callable[[list[T]], R | None], what: str, limit_s: float = TIMEOUT_S
    ) -> R:
        """Call `check` after each change, and return its first result other than None."""
        end = time.monotonic() + limit_s
        with self._changed:
            while (found := check(self._items)) is None:
                left = end - time.monotonic()
                if left <= 0:
                    last = "\n".join(str(item) for item in self._items[-_SHOWN:])
                    raise AssertionError(
                        f"not within {limit_s:g} s: {what}; latest events:\n{last}"
                    )
                self._changed.wait(left)
            return found
