"""The single thread that owns a framework's core, and its work queue."""

from __future__ import annotations

import functools
import queue
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.telemetry import logs

log = logs.get("rounds")

T = TypeVar("T")

# Maximum number of work items per round.
MAX_BATCH: Final = 5000
LONG_ROUND_S: Final = 0.2


@dataclass(frozen=True, slots=True)
class _Item:
    """A queued call. `future` is None if no caller waits for it."""

    work: Callable[[], Any]
    future: Future[Any] | None


class CoreThread:
    """Runs queued work in batches, called rounds, on one thread.

    After each round, `settle` persists and performs the resulting effects. It returns the seconds
    until the next round, or None to wait for work.

    An exception from `settle` or from posted work stops the thread. Waiting callers then get
    Unavailable, and `failed` is called last, on that thread.
    """

    def __init__(
        self,
        settle: Callable[[], float | None],
        failed: Callable[[BaseException], None],
        name: str,
    ) -> None:
        self._name = name
        self._settle = settle
        self._failed = failed
        self._queue: queue.SimpleQueue[_Item | None] = queue.SimpleQueue()
        # The current round.
        self._items: list[_Item] = []
        self._lock = threading.Lock()
        self._open = True
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Reject new work and exit after the queued work is done. Thread-safe."""
        with self._lock:
            if self._open:
                self._open = False
                self._queue.put(None)

    def join(self) -> None:
        if self._thread.is_alive() and threading.current_thread() is not self._thread:
            self._thread.join()

    def post(self, work: Callable[[], object]) -> None:
        """Queue `work` for the next round without waiting. Does nothing after `stop`."""
        self._put(_Item(work, None))

    def ask(self, work: Callable[[], T]) -> Future[T]:
        """Queue `work` and return a future that completes once its effects are durable and done.

        The future fails with the work's MesosPyError, or with Unavailable if the thread stops.
        """
        future: Future[T] = Future()
        if not self._put(_Item(work, future)):
            future.set_exception(self._stopped_error())
        return future

    def call(self, work: Callable[[], T], timeout_s: float | None = None) -> T:
        """Run `work` on the core thread and wait for its result."""
        return self.ask(work).result(timeout_s)

    def _put(self, item: _Item) -> bool:
        with self._lock:
            if self._open:
                self._queue.put(item)
            return self._open

    def _run(self) -> None:
        failure: BaseException | None = None
        try:
            self._loop()
        except BaseException as error:
            log.exception("core thread failed", thread=self._name)
            failure = error
        self._close()
        if failure is not None:
            self._failed(failure)

    def _loop(self) -> None:
        pause_s: float | None = 0.0
        running = True
        while running:
            running = self._take_batch(pause_s)
            began_s = time.monotonic()
            completions = [
                complete for item in self._items if (complete := _run_item(item)) is not None
            ]
            pause_s = self._settle()
            for complete in completions:
                complete()
            took_s = time.monotonic() - began_s
            if took_s > LONG_ROUND_S:
                log.info(
                    "long round",
                    thread=self._name,
                    seconds=round(took_s, 3),
                    items=len(self._items),
                )
            self._items.clear()

    def _take_batch(self, pause_s: float | None) -> bool:
        """Wait up to `pause_s` for work and dequeue a batch; return False once stopped."""
        try:
            item = self._queue.get(timeout=None if pause_s is None else max(0.0, pause_s))
            while item is not None:
                self._items.append(item)
                if len(self._items) >= MAX_BATCH:
                    return True
                item = self._queue.get_nowait()
        except queue.Empty:
            return True
        return False

    def _close(self) -> None:
        """Close the queue and fail all waiting callers."""
        with self._lock:
            self._open = False
        while True:
            try:
                item = self._queue.get_nowait()
            except queue.Empty:
                break
            if item is not None:
                self._items.append(item)
        for item in self._items:
            if item.future is not None and not item.future.done():
                item.future.set_exception(self._stopped_error())

    def _stopped_error(self) -> Unavailable:
        return Unavailable(f"the {self._name} has ended")


def _run_item(item: _Item) -> Callable[[], None] | None:
    """Run an item; return a callback that completes its future, or None if it has none."""
    future = item.future
    if future is None:
        item.work()
        return None
    try:
        result = item.work()
    except MesosPyError as error:
        return functools.partial(future.set_exception, error)
    return functools.partial(future.set_result, result)
