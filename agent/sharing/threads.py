"""Run blocking work in one thread per tenant, so that no tenant waits for another."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")


class TenantThreads:
    """One thread for each tenant that has work. The threads do not delay the agent's exit."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._lock = threading.Lock()
        self._queues: dict[int, deque[tuple[Callable[[], Any], Future[Any]]]] = {}

    def submit(self, uid: int, work: Callable[[], T]) -> Future[T]:
        """Run `work` after the tenant's earlier work. Thread-safe."""
        done: Future[T] = Future()
        with self._lock:
            if uid not in self._queues:
                threading.Thread(target=self._run, args=[uid], name=self._name, daemon=True).start()
                self._queues[uid] = deque()
            self._queues[uid].append((work, done))
        return done

    def _run(self, uid: int) -> None:
        while True:
            with self._lock:
                if not self._queues[uid]:
                    del self._queues[uid]
                    return
                work, done = self._queues[uid].popleft()
            try:
                done.set_result(work())
            except Exception as error:
                done.set_exception(error)
