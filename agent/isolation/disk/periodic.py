"""A small thread pool that runs recurring work for many keys."""

from __future__ import annotations

import heapq
import itertools
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from mesos_py.telemetry import logs

log = logs.get("agent.isolation.disk")

# Retry delay after an unexpected exception.
_RETRY_S: Final = 60.0


@dataclass(slots=True, eq=False)
class _Schedule:
    """Scheduling state of a key. Only the heap entry with the current `number` is valid."""

    number: int = -1
    busy: bool = False


class PeriodicWorkers:
    """Calls `work(key)` when a key is due, never concurrently for the same key.

    `work` returns the seconds until its next run, or None to stop. Threads exit when no keys
    remain.
    """

    def __init__(self, work: Callable[[str], float | None], name: str, threads: int) -> None:
        self._work = work
        self._name = name
        self._max_threads = threads
        self._threads = 0
        self._changed = threading.Condition()
        self._numbers = itertools.count()
        self._schedules: dict[str, _Schedule] = {}
        self._heap: list[tuple[float, int, str]] = []

    def __len__(self) -> int:
        return len(self._schedules)

    def add(self, key: str, after_s: float) -> None:
        """Schedule the key in `after_s` seconds, replacing its previous schedule."""
        with self._changed:
            schedule = self._schedules.setdefault(key, _Schedule())
            self._put(key, schedule, after_s)
            if self._threads < min(self._max_threads, len(self._schedules)):
                self._threads += 1
                threading.Thread(target=self._run, name=self._name, daemon=True).start()

    def remove(self, key: str) -> None:
        """Unschedule the key. A run in progress is not interrupted."""
        with self._changed:
            if self._schedules.pop(key, None) is not None:
                self._changed.notify_all()

    def _put(self, key: str, schedule: _Schedule, after_s: float) -> None:
        schedule.number = next(self._numbers)
        if not schedule.busy:
            heapq.heappush(self._heap, (time.monotonic() + after_s, schedule.number, key))
            self._changed.notify()

    def _run(self) -> None:
        while (found := self._next()) is not None:
            key, schedule, number = found
            try:
                delay_s = self._work(key)
            except Exception as error:
                log.exception("work failed", key=key, error=error)
                delay_s = _RETRY_S
            with self._changed:
                schedule.busy = False
                if self._schedules.get(key) is not schedule:
                    continue
                if schedule.number != number:  # rescheduled during the run
                    self._put(key, schedule, 0)
                elif delay_s is not None:
                    self._put(key, schedule, delay_s)
                else:
                    del self._schedules[key]
                    self._changed.notify_all()

    def _next(self) -> tuple[str, _Schedule, int] | None:
        """Wait until a key is due and claim it. Return None when no keys remain."""
        with self._changed:
            while self._schedules:
                pause_s: float | None = None
                if self._heap:
                    due_s, number, key = self._heap[0]
                    schedule = self._schedules.get(key)
                    if schedule is None or schedule.number != number or schedule.busy:
                        heapq.heappop(self._heap)
                        continue
                    pause_s = due_s - time.monotonic()
                    if pause_s <= 0:
                        heapq.heappop(self._heap)
                        schedule.busy = True
                        return key, schedule, number
                self._changed.wait(pause_s)
            self._threads -= 1
            return None
