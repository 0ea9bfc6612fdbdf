"""Deletion of destroyed volumes' data in a background thread."""

from __future__ import annotations

import threading
from typing import Final

from agent.volumes.store import VolumeStore
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.volumes")

_MAX_PROBLEMS_LOGGED: Final = 5


class Eraser:
    """Deletes destroyed volumes asynchronously. The next agent run finishes interrupted work."""

    def __init__(self, store: VolumeStore, metrics: Metrics) -> None:
        self._store = store
        self._metrics = metrics
        self._lock = threading.Lock()
        # Generations to delete, or None if no pass is requested.
        self._pending: set[int] | None = None
        self._thread: threading.Thread | None = None

    def erase(self, *generations: int) -> None:
        """Schedule deletion of these checkpointed generations and of any leftover trash."""
        with self._lock:
            self._pending = {*(self._pending or ()), *generations}
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="volumes", daemon=True)
                self._thread.start()

    def join(self) -> None:
        """Wait until all scheduled deletions have finished. For tests."""
        while (thread := self._thread) is not None:
            thread.join()

    def _run(self) -> None:
        while (generations := self._next()) is not None:
            try:
                problems = self._store.erase(generations)
            except OSError as error:
                problems = [error]
            for problem in problems[:_MAX_PROBLEMS_LOGGED]:
                log.warning("volume cannot be erased; the next start tries again", error=problem)
            for _ in problems:
                self._metrics.drop("volume not erased")

    def _next(self) -> set[int] | None:
        with self._lock:
            generations, self._pending = self._pending, None
            if generations is None:
                self._thread = None
            return generations
