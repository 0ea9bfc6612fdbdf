"""Broadcast variables, which are sent once per executor instead of with each task.

A pickled `Broadcast` contains only its id. Workers resolve the id through `source`.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable
from typing import Any, Protocol

_NO_VALUE = object()

# Fetches a value by id. Each worker sets it before its first task.
source: Callable[[int], Any] | None = None


class BroadcastOwner(Protocol):
    """The methods of `Runner` that delete broadcasts."""

    def destroy(self, broadcast_id: int) -> None: ...
    def release(self, broadcast_id: int) -> None: ...


class Broadcast[T]:
    """A read-only value shared by all tasks. Create one with `SparkContext.broadcast`."""

    def __init__(self, id: int, value: Any, runner: BroadcastOwner | None = None) -> None:
        self.id = id
        self._value = value
        self._runner = runner
        self._lock = threading.Lock()
        if runner is not None:
            # Iterative programs create a broadcast per step and rarely destroy them.
            weakref.finalize(self, runner.release, id).atexit = False

    def __reduce__(self) -> tuple[Any, ...]:
        if self._runner is not None and self._value is _NO_VALUE:
            raise RuntimeError(f"Broadcast {self.id} was destroyed")
        return _restore, (self.id,)

    def __repr__(self) -> str:
        return f"Broadcast<id={self.id}>"

    @property
    def value(self) -> T:
        """The broadcast value. Tasks fetch it from other executors or the driver on first use."""
        with self._lock:
            if self._value is _NO_VALUE:
                if self._runner is not None:
                    raise RuntimeError(f"Broadcast {self.id} was destroyed")
                assert source is not None, "not running in a task"
                self._value = source(self.id)
            value: T = self._value
        return value

    def unpersist(self, blocking: bool = False) -> None:
        """Do nothing: executors manage their cached copies, and the broadcast remains usable."""
        self._require_driver()

    def destroy(self, blocking: bool = False) -> None:
        """Delete all copies of the value. The broadcast cannot be used afterwards."""
        runner = self._require_driver()
        with self._lock:
            if self._value is _NO_VALUE:
                return
            self._value = _NO_VALUE
        runner.destroy(self.id)

    def _require_driver(self) -> BroadcastOwner:
        if self._runner is None:
            raise RuntimeError("Broadcast can only be unpersisted or destroyed in the driver")
        return self._runner


def _restore(id: int) -> Broadcast[Any]:
    return Broadcast(id, _NO_VALUE)
