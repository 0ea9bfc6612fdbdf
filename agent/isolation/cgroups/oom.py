"""A thread that waits for OOM notifications from all containers' cgroups.

It blocks on an eventfd (v1) or on `memory.events` (v2) instead of polling. A check can ask to be
repeated, because v1 notifies before it kills, and a container may exit soon after a kill.
"""

from __future__ import annotations

import contextlib
import heapq
import os
import select
import threading
import time
from collections.abc import Callable

from agent.isolation.cgroups.files import EventSource
from mesos_py.telemetry import logs

log = logs.get("agent.isolation.cgroups")

# Checks a container, given whether the kernel notified. Returns the seconds until the next check,
# or None to wait for a notification.
OomCheck = Callable[[str, bool], float | None]


class OomWatch:
    """Runs a check callback in its own thread for each container that has an OOM event."""

    def __init__(self, check: OomCheck) -> None:
        self._check = check
        self._lock = threading.Lock()
        self._notices: dict[str, EventSource] = {}
        self._by_fd: dict[int, str] = {}
        self._epoll: select.epoll | None = None
        self._waker = -1
        self._thread: threading.Thread | None = None
        self._requested: set[str] = set()
        # Heap of (monotonic time, container id) for repeat checks. Used only by the thread.
        self._rechecks: list[tuple[float, str]] = []

    def add(self, container_id: str, notice: EventSource) -> None:
        """Start watching a container, taking ownership of `notice`."""
        with self._lock:
            if self._thread is None:
                self._start()
            assert self._epoll is not None
            self._notices[container_id] = notice
            self._by_fd[notice.fd] = container_id
            self._epoll.register(notice.fd, notice.mask)

    def remove(self, container_id: str) -> None:
        """Stop watching a container. Unknown ids are ignored."""
        with self._lock:
            notice = self._notices.pop(container_id, None)
            if notice is not None:
                self._drop(notice)

    def check_soon(self, container_id: str) -> None:
        """Trigger a check as if the kernel had sent a notification."""
        with self._lock:
            if self._thread is not None:
                self._requested.add(container_id)
                os.eventfd_write(self._waker, 1)

    def close(self) -> None:
        """Stop the thread and close all descriptors."""
        with self._lock:
            thread, self._thread = self._thread, None
            if thread is None:
                return
            os.eventfd_write(self._waker, 1)
        thread.join()
        with self._lock:
            for notice in self._notices.values():
                notice.close()
            self._notices.clear()
            self._by_fd.clear()
            os.close(self._waker)
            assert self._epoll is not None
            self._epoll.close()

    def _start(self) -> None:
        self._epoll = select.epoll()
        self._waker = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._epoll.register(self._waker, select.EPOLLIN)
        self._thread = threading.Thread(
            target=self._run, args=(self._epoll,), name="oom-watch", daemon=True
        )
        self._thread.start()

    def _drop(self, notice: EventSource) -> None:
        del self._by_fd[notice.fd]
        assert self._epoll is not None
        with contextlib.suppress(OSError):
            self._epoll.unregister(notice.fd)
        notice.close()

    def _run(self, epoll: select.epoll) -> None:
        while True:
            ready = [fd for fd, _ in epoll.poll(self._pause_s())]
            if self._waker in ready:
                os.eventfd_read(self._waker)
            with self._lock:
                if self._thread is None:
                    return
                asked, self._requested = self._requested, set()
            now_s = time.monotonic()
            woken = asked | {each for fd in ready if (each := self._rearm(fd))}
            due = set(woken)
            while self._rechecks and self._rechecks[0][0] <= now_s:
                due.add(heapq.heappop(self._rechecks)[1])
            for container_id in sorted(due):
                self._run_check(container_id, container_id in woken)

    def _pause_s(self) -> float:
        """Return the epoll timeout in seconds, or -1 to wait indefinitely."""
        return max(0.0, self._rechecks[0][0] - time.monotonic()) if self._rechecks else -1

    def _rearm(self, fd: int) -> str | None:
        """Consume the event on `fd` and return its container id, if it is still watched."""
        with self._lock:
            container_id = self._by_fd.get(fd)
            if container_id is None:
                return None
            notice = self._notices[container_id]
            if not notice.rearm():
                # A removed cgroup's descriptor would stay ready forever.
                del self._notices[container_id]
                self._drop(notice)
            return container_id

    def _run_check(self, container_id: str, woken: bool) -> None:
        try:
            delay_s = self._check(container_id, woken)
        except Exception as error:
            log.exception("out-of-memory watch failed", container=container_id, error=error)
            return
        if delay_s is not None:
            heapq.heappush(self._rechecks, (time.monotonic() + delay_s, container_id))
