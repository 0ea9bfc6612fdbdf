"""The life cycle of an executor's schedulers and upload, including interpreter exit and forks."""

from __future__ import annotations

import concurrent.futures.thread  # noqa: F401
import os
import sys
import threading
from collections.abc import Hashable
from dataclasses import replace
from typing import Final

from mesos_py.futures.future import CallFuture
from mesos_py.futures.payloads import Payload
from mesos_py.futures.scheduler import CallScheduler
from mesos_py.futures.script_modules import ScriptModules
from mesos_py.futures.settings import CallOptions, Settings
from mesos_py.futures.versions import VersionCheck
from mesos_py.pools.core.executor_pool import ExecutorSize

# Import the thread pool module before `_finish_at_exit` is registered, because exit hooks run in
# reverse order. The calls that finish at exit may still need its threads to resolve host names.
from mesos_py.scheduler.default_sizes import default_mem
from mesos_py.uploads import Upload

_CONNECT_S: Final = 10.0

_open_sessions: set[Session] = set()


class Session:
    """The schedulers and the upload of a `ClusterExecutor`. Thread-safe.

    The executor shares this state with the views that its `options` method returns.
    """

    def __init__(self, settings: Settings, upload: Upload | None) -> None:
        self.settings = settings
        self.modules = ScriptModules()
        self._versions = VersionCheck()
        self._upload = upload
        self._pid = os.getpid()
        self._lock = threading.RLock()
        # Copy-on-write, so that readers need no lock.
        self._schedulers: dict[ExecutorSize, CallScheduler] = {}
        self._closed = False
        self._default_mem: dict[tuple[float, int | str], int] = {}

    def with_default_mem(self, options: CallOptions) -> CallOptions:
        """Add the default memory on this cluster, and check the requested GPUs against it."""
        if options.mem and not options.gpus:
            return options
        settings, key = self.settings, (options.cpus, options.gpus)
        if key not in self._default_mem:
            self._default_mem[key] = default_mem(
                settings.master,
                settings.role,
                *key,
                least_mb=options.least_mem,
                identity=settings.identity,
            )
        return replace(options, default_mem=self._default_mem[key])

    def start(self, size: ExecutorSize) -> None:
        """Subscribe to the master and upload the local files. Raises MesosPyError."""
        try:
            _open_sessions.add(self)
            self._scheduler(size).wait_until_subscribed()
            if self._upload is not None:
                self._upload.open()
                self.settings.uris.append(self._upload.uri)
        except BaseException:
            self.terminate()
            raise

    def require_open(self) -> None:
        if os.getpid() != self._pid:
            raise RuntimeError("a ClusterExecutor cannot be used in a forked process")
        if self._closed:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def submit(self, function: Hashable, payload: Payload, options: CallOptions) -> CallFuture:
        with self._lock:
            self.require_open()
            return self._scheduler(options.size).submit(function, payload, options)

    def abandon(self) -> None:
        """Shut down once the remaining calls have ended.

        This method takes no lock, because the garbage collector can call it at any point.
        """
        self._closed = True
        for scheduler in self._schedulers.values():
            scheduler.closing = True

    def shutdown(self, *, wait: bool, cancel: bool) -> None:
        if os.getpid() != self._pid:
            return
        with self._lock:
            self._closed = True
        try:
            for scheduler in self._schedulers.values():
                scheduler.close(cancel=cancel)
            if wait:
                self._join()
        except KeyboardInterrupt:
            self.terminate()
            raise
        self._release_if_stopped()

    def terminate(self) -> None:
        if os.getpid() == self._pid:
            self.shutdown(wait=False, cancel=True)
            for scheduler in self._schedulers.values():
                scheduler.terminate()
            self._join()

    def _join(self) -> None:
        for scheduler in self._schedulers.values():
            scheduler.join()

    def _scheduler(self, size: ExecutorSize) -> CallScheduler:
        if (found := self._schedulers.get(size)) is None or found.expired:
            found = CallScheduler(
                self.settings,
                size,
                self.modules,
                self._versions,
                self._is_crowded,
                self._release_if_stopped,
                # Only the first scheduler times out on connecting. Later schedulers may start
                # during an outage, and rely on `agent_timeout`.
                connect_timeout_s=None if self._schedulers else _CONNECT_S,
            )
            self._schedulers = {**self._schedulers, size: found}
        return found

    def _is_crowded(self) -> bool:
        return any(each.blocked for each in self._schedulers.values())

    def _release_if_stopped(self) -> None:
        if self._closed and all(each.stopped for each in self._schedulers.values()):
            if self._upload is not None:
                self._upload.close()
            _open_sessions.discard(self)


def _finish_at_exit() -> None:
    """Wait for the remaining calls, as the standard executors do, except after Ctrl-C."""
    interrupted = isinstance(getattr(sys, "last_value", None), KeyboardInterrupt)
    for session in _open_sessions.copy():
        if interrupted:
            session.terminate()
        else:
            session.shutdown(wait=True, cancel=False)


# Use the same hook as the standard executors. `atexit` handlers run too late, when new threads can
# no longer start.
threading._register_atexit(_finish_at_exit)  # type: ignore[attr-defined]
