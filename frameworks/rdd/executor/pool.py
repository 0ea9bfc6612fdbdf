"""The executor's pool of worker processes."""

from __future__ import annotations

import asyncio
import contextlib
import mmap
import os
import signal
import socket
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from frameworks.rdd.executor import packets, shared_counters, worker_messages
from frameworks.rdd.executor.fork_server import ForkServer, WorkerExited
from frameworks.rdd.protocol.messages import RunTask
from mesos_py.telemetry import logs

# Grace period between SIGTERM and SIGKILL.
GRACE_S: Final = 2.0
_log = logs.get("rdd.executor")


@dataclass(eq=False)
class Worker:
    """A worker process. `number` is never reused; `leaving` is set once it is being stopped."""

    number: int
    link: socket.socket
    shared: mmap.mmap
    ready: bool = False
    task: RunTask | None = None
    reported: bool = False  # whether the driver has the task's outcome
    leaving: str = ""
    cancelled: str = ""  # the reason, if its task was cancelled
    stages: set[str] = field(default_factory=set)
    unsent: deque[packets.Packet] = field(default_factory=deque)
    kill: asyncio.TimerHandle | None = None

    @property
    def idle(self) -> bool:
        return self.ready and self.task is None and not self.leaving


class WorkerPool:
    """Starts and stops workers and exchanges messages with them.

    Args:
        on_message: Receives each message and its descriptors, which it must close.
        on_exit: Called once per worker, after its last message.
        on_server_exit: Called if the fork server exits.
    """

    def __init__(
        self,
        forks: ForkServer,
        on_message: Callable[[Worker, Any, list[int]], None],
        on_exit: Callable[[Worker, WorkerExited], None],
        on_server_exit: Callable[[], None],
    ) -> None:
        self._forks = forks
        self._on_worker_message = on_message
        self._on_worker_exit = on_exit
        self._on_server_exit = on_server_exit
        self._loop = asyncio.get_running_loop()
        self._numbers = 0
        self.workers: dict[int, Worker] = {}
        self._loop.add_reader(forks.link, self._on_fork_server_event)

    def add(self) -> Worker:
        """Start a worker. Raises OSError if the fork server has exited."""
        self._numbers += 1
        ours, theirs = packets.pair()
        fd = packets.memory_file("page")
        with theirs, contextlib.ExitStack() as stack:
            stack.callback(os.close, fd)
            os.ftruncate(fd, shared_counters.SIZE)
            shared = mmap.mmap(fd, shared_counters.SIZE)
            try:
                self._forks.fork(self._numbers, theirs, fd)
            except BaseException:
                ours.close()
                shared.close()
                raise
        ours.setblocking(False)
        worker = self.workers[self._numbers] = Worker(self._numbers, ours, shared)
        self._loop.add_reader(ours, self._receive, worker)
        return worker

    def send(
        self, worker: Worker, record: worker_messages.ToWorker, fds: Sequence[int] = ()
    ) -> None:
        """Send a message in order, unless the worker has exited. The caller still owns `fds`."""
        packed = packets.Packet(record, fds)
        if worker.unsent:
            packed.dup_fds()
            worker.unsent.append(packed)
            return
        try:
            packed.send(worker.link)
        except BlockingIOError:
            packed.dup_fds()
            worker.unsent.append(packed)
            self._loop.add_writer(worker.link, self._flush, worker)
            return
        except OSError:
            # The worker has exited; the fork server will report that.
            pass
        packed.close()

    def end(self, worker: Worker, reason: str) -> None:
        """Terminate a worker with SIGTERM, then with SIGKILL after the grace period."""
        if worker.leaving:
            return
        worker.leaving = reason
        self._forks.signal(worker.number, signal.SIGTERM)
        worker.kill = self._loop.call_later(GRACE_S, self.kill, worker, reason)

    def kill(self, worker: Worker, reason: str) -> None:
        worker.leaving = worker.leaving or reason
        self._forks.signal(worker.number, signal.SIGKILL)

    def close(self) -> None:
        """Kill all workers and wait for them, without invoking callbacks."""
        self._loop.remove_reader(self._forks.link)
        for worker in list(self.workers.values()):
            self._remove(worker)
        self._forks.close()

    def _receive(self, worker: Worker) -> None:
        # Bounded, so that one worker cannot starve the others.
        for _ in range(16):
            try:
                received = packets.receive(worker.link)
            except BlockingIOError:
                return
            except Exception as error:
                _log.warning("cannot read worker message", reason=str(error))
                received = None
            if received is None:
                # Either the worker has exited or a task closed the socket.
                self._loop.remove_reader(worker.link)
                worker.kill = worker.kill or self._loop.call_later(
                    GRACE_S, self.kill, worker, "it has closed its connection to the executor"
                )
                return
            self._on_worker_message(worker, *received)

    def _on_fork_server_event(self) -> None:
        exited = self._forks.next_exit()
        if exited is None:
            self._loop.remove_reader(self._forks.link)
            self._on_server_exit()
            return
        worker = self.workers.get(exited.number)
        if worker is None:
            return
        # Drain the messages that it sent before exiting.
        while True:
            try:
                received = packets.receive(worker.link)
            except Exception:
                # Includes BlockingIOError when the socket is empty.
                break
            if received is None:
                break
            self._on_worker_message(worker, *received)
        self._remove(worker)
        self._on_worker_exit(worker, exited)

    def _flush(self, worker: Worker) -> None:
        while worker.unsent:
            try:
                worker.unsent[0].send(worker.link)
            except BlockingIOError:
                return
            except OSError:
                pass
            worker.unsent.popleft().close()
        self._loop.remove_writer(worker.link)

    def _remove(self, worker: Worker) -> None:
        del self.workers[worker.number]
        self._loop.remove_reader(worker.link)
        self._loop.remove_writer(worker.link)
        while worker.unsent:
            worker.unsent.popleft().close()
        if worker.kill is not None:
            worker.kill.cancel()
        worker.link.close()
        worker.shared.close()
