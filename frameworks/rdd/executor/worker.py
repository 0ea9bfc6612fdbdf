"""The worker process, which runs one task at a time."""

from __future__ import annotations

import contextlib
import errno
import gc
import importlib
import mmap
import os
import signal
import socket
import sys
import time
from pathlib import Path
from typing import Any, Final, NoReturn

from frameworks.rdd import usermodules
from frameworks.rdd.compat import importer
from frameworks.rdd.executor import packets, tasks, worker_messages
from frameworks.rdd.executor.interrupts import Cancelled, ParentExited
from frameworks.rdd.executor.settings import Settings
from frameworks.rdd.executor.shared_counters import TaskCounters
from frameworks.rdd.executor.state import WorkerState

# Make the OOM killer prefer a worker, whose task is retried, to the parent, which holds the cache.
_OOM_SCORE: Final = b"500"
# The exit code of a worker whose connection was closed by user code.
EXIT_SOCKET_CLOSED: Final = 121
# Imported before the user's directories are on sys.path, where a file could shadow a dependency.
_PRELOAD: Final = ("encodings.idna", "frameworks.rdd.api.rdd", "fsspec.implementations.local")
_THREADS: Final = ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS")


def load(settings: Settings) -> None:
    """Configure the fork server and import the modules that every worker needs."""
    # Each task has one core, so numeric libraries must not start thread pools.
    for name in _THREADS:
        os.environ.setdefault(name, "1")
    # Tasks allocate millions of objects but few cycles. With the default thresholds, garbage
    # collection takes a third of the run time.
    gc.set_threshold(20_000, 20, 20)
    import cloudpickle  # noqa: F401

    for name in (*_PRELOAD, *settings.preload):
        with contextlib.suppress(Exception):
            importlib.import_module(name)


def run(settings: Settings, link: socket.socket, counters: int) -> int:
    """Run tasks until the executor stops this worker; return the exit code."""
    usermodules.prepend([str(Path(path).absolute()) for path in settings.python_path])
    if settings.pyspark:
        importer.install()
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_bytes(_OOM_SCORE)
    signal.signal(signal.SIGTERM, _cancel)
    if (numpy := sys.modules.get("numpy")) is not None:
        # Forked workers would otherwise share one random state.
        numpy.random.seed()
    with mmap.mmap(counters, 0) as shared:
        os.close(counters)
        try:
            _Worker(settings, link, TaskCounters(shared)).serve()
        except Cancelled, ParentExited:
            # Skip the user's atexit handlers, which may hang.
            _exit(0)
    return 0


def _cancel(number: int, _frame: object) -> None:
    signal.signal(number, signal.SIG_IGN)
    raise Cancelled


def _exit(code: int) -> NoReturn:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(BaseException):
            stream.flush()
    os._exit(code)


class _Worker:
    def __init__(self, settings: Settings, link: socket.socket, counters: TaskCounters) -> None:
        self._pid = os.getpid()
        self._link = link
        self._counters = counters
        self._stages: dict[str, worker_messages.Define] = {}
        self._state = WorkerState(settings, self._request, self._send, counters)

    def serve(self) -> None:
        self._send(worker_messages.Ready(self._pid))
        while True:
            received = packets.receive(self._link)
            if received is None:
                return
            message, _ = received
            if isinstance(message, worker_messages.Run):
                self._run(message)
            elif isinstance(message, worker_messages.Define):
                self._stages[message.key] = message
            elif isinstance(message, worker_messages.Drop):
                for key in message.stages:
                    self._stages.pop(key, None)
                self._state.forget(message)
            elif isinstance(message, worker_messages.Paths):
                self._state.add_paths(message)

    def _run(self, message: worker_messages.Run) -> None:
        task = message.task
        self._counters.clear()
        begun, cpu = time.monotonic(), _cpu_s()
        outcome, result = tasks.run(task, self._stages[task.stage_key], self._state)
        if os.getpid() != self._pid:
            # This is a child forked by user code. Only the worker reports the outcome.
            _exit(0)
        for stream in (sys.stdout, sys.stderr):
            # User code may have closed them.
            with contextlib.suppress(Exception):
                stream.flush()
        outcome = self._counters.with_metrics(outcome, time.monotonic() - begun, _cpu_s() - cpu)
        try:
            self._send(worker_messages.Done(task.task_id, outcome), () if result < 0 else (result,))
        finally:
            if result >= 0:
                os.close(result)
        with contextlib.suppress(ChildProcessError):
            # Reap children that user code did not wait for.
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass

    def _send(self, record: worker_messages.FromWorker, fds: tuple[int, ...] = ()) -> None:
        try:
            packets.send(self._link, record, fds)
        except ConnectionError:
            raise ParentExited from None
        except OSError as error:
            if error.errno not in (errno.EBADF, errno.ENOTSOCK):
                raise
            # The task closed the worker's socket.
            _exit(EXIT_SOCKET_CLOSED)

    def _request(self, record: worker_messages.FromWorker) -> tuple[Any, list[int]]:
        """Send a request to the executor; return the reply's (value, descriptors) or raise its
        error.
        """
        self._send(record)
        while True:
            received = packets.receive(self._link)
            if received is None:
                raise ParentExited
            message, fds = received
            if isinstance(message, worker_messages.Reply):
                if message.error is not None:
                    raise message.error
                return message.value, fds
            # Only these notifications can arrive during a task.
            if isinstance(message, worker_messages.Drop):
                self._state.forget(message)
            elif isinstance(message, worker_messages.Paths):
                self._state.add_paths(message)


def _cpu_s() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system
