"""A thread pool that runs and retries file system operations."""

from __future__ import annotations

import functools
import heapq
import itertools
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from frameworks.mapreduce.core.views import Trouble
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs

log = logs.get("mapreduce.labour")

THREADS: Final = 8
# Retry delays in seconds. The last one repeats.
PAUSES: Final = (0.1, 0.5, 2.0, 5.0, 10.0)


# Receives the error message and, if retries timed out, the retry status.
Failed = Callable[[str, Trouble | None], object]


@dataclass(slots=True)
class _Operation:
    """An operation with its callbacks and retry state. Without `failed` it retries forever."""

    what: str
    work: Callable[[], object]
    done: Callable[[], object] | None = None
    failed: Failed | None = None
    timeout_s: float = 0.0
    trouble: Callable[[Trouble], object] | None = None
    since_s: float = 0.0
    count: int = 0

    def troubled(self, error: Exception, now_s: float, pause_s: float) -> Trouble:
        return Trouble(
            what=self.what,
            why=_text(error),
            tries=self.count,
            since_s=self.since_s,
            next_s=now_s + pause_s,
            until_s=self.since_s + self.timeout_s if self.failed is not None else 0.0,
        )


class IoPool:
    """A pool for retried I/O. Callbacks run on pool threads, and never after `close`.

    An operation holds no thread between retries, so one job's outage does not block other jobs.
    """

    def __init__(self) -> None:
        self._pool = ThreadPoolExecutor(THREADS, thread_name_prefix="mapreduce files")
        self._closed = threading.Event()
        # Retry heap of (due time, sequence number, operation).
        self._later: list[tuple[float, int, _Operation]] = []
        self._numbers = itertools.count()
        self._changed = threading.Condition()
        self._clock: threading.Thread | None = None

    def begin(
        self, what: str, work: Callable[[], object], done: Callable[[], object] | None = None
    ) -> None:
        """Run `work`, retrying until it succeeds, and then call `done`."""
        self._submit(_Operation(what, work, done))

    def attempt(
        self,
        what: str,
        work: Callable[[], object],
        done: Callable[[], object],
        failed: Failed,
        *,
        timeout_s: float,
        trouble: Callable[[Trouble], object] | None = None,
    ) -> None:
        """Run `work`, retrying for up to `timeout_s` after its first failure.

        A MesosPyError is not retried. `trouble` is called before each retry, and `done` or `failed`
        at the end.
        """
        self._submit(_Operation(what, work, done, failed, timeout_s, trouble))

    def close(self) -> None:
        """Cancel queued work and retries, and wait for running operations."""
        self._closed.set()
        with self._changed:
            self._changed.notify()
        if self._clock is not None:
            self._clock.join()
        self._pool.shutdown(cancel_futures=True)

    # --- Pool threads ----------------------------------------------------------------------------

    def _submit(self, operation: _Operation) -> None:
        # `close` may shut the pool down concurrently.
        with suppress(RuntimeError):
            if not self._closed.is_set():
                self._pool.submit(self._try, operation)

    def _try(self, operation: _Operation) -> None:
        if self._closed.is_set():
            return
        operation.count += 1
        try:
            operation.work()
        except Exception as error:
            # Each fsspec backend has its own exception types.
            self._failed(operation, error)
        else:
            if operation.done is not None:
                self._notify(operation.done)

    def _failed(self, operation: _Operation, error: Exception) -> None:
        now_s = time.time()
        operation.since_s = operation.since_s or now_s
        pause_s = PAUSES[min(operation.count, len(PAUSES)) - 1]
        found = operation.troubled(error, now_s, pause_s)
        if operation.failed is not None:
            ours = isinstance(error, MesosPyError)
            if ours or now_s - operation.since_s >= operation.timeout_s:
                self._notify(
                    functools.partial(operation.failed, found.why, None if ours else found)
                )
                return
        log.warning(
            "file operation failed, retrying",
            what=operation.what,
            tries=operation.count,
            error=repr(error),
        )
        if operation.trouble is not None:
            self._notify(functools.partial(operation.trouble, found))
        self._schedule_retry(operation, pause_s)

    def _notify(self, call: Callable[[], object]) -> None:
        if not self._closed.is_set():
            call()

    # --- Retries ---------------------------------------------------------------------------------

    def _schedule_retry(self, operation: _Operation, pause_s: float) -> None:
        with self._changed:
            if self._closed.is_set():
                return
            due_s = time.monotonic() + pause_s
            heapq.heappush(self._later, (due_s, next(self._numbers), operation))
            if self._clock is None:
                name = "mapreduce files retry"
                self._clock = threading.Thread(target=self._wake, name=name, daemon=True)
                self._clock.start()
            self._changed.notify()

    def _wake(self) -> None:
        with self._changed:
            while not self._closed.is_set():
                now_s = time.monotonic()
                while self._later and self._later[0][0] <= now_s:
                    self._submit(heapq.heappop(self._later)[2])
                self._changed.wait(self._later[0][0] - now_s if self._later else None)


def _text(error: Exception) -> str:
    return error.message if isinstance(error, MesosPyError) else f"{type(error).__name__}: {error}"
