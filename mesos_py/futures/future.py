"""The future of a remote call, and the decoding of a worker's reply into a result or exception."""

from __future__ import annotations

import linecache
import re
from collections.abc import Callable
from concurrent.futures import Future
from concurrent.futures._base import CANCELLED, PENDING, RUNNING
from typing import Any, Final

from mesos_py.futures import pickling
from mesos_py.futures.errors import CallFailed, RemoteTraceback

_FRAME_WITHOUT_SOURCE: Final = re.compile(r'^  File "(.+)", line (\d+), in .+\n(?!    )', re.M)


class CallFuture(Future[Any]):
    """A future that becomes cancellable again if a worker hands its call back unstarted."""

    def __init__(self, on_cancel: Callable[[], None] = lambda: None) -> None:
        super().__init__()
        self._on_cancel = on_cancel
        self._abandoned = False

    def cancel(self) -> bool:
        if not super().cancel():
            return False
        with self._condition:
            # Notify `wait` and `as_completed` of the cancellation now. Standard executors delay
            # that until a worker is free, which can take a long time on a cluster.
            if self._state == CANCELLED:
                self.set_running_or_notify_cancel()
        self._on_cancel()
        return True

    def stop(self) -> None:
        """Cancel the call, even if it is running."""
        if not self.cancel() and not self.done():
            self._on_cancel()

    def abandon(self) -> None:
        """Cancel the call now, or else as soon as its worker hands it back unstarted."""
        self._abandoned = True
        self.cancel()

    def claim(self) -> bool:
        """Mark the call as running. Returns False if it was cancelled."""
        with self._condition:
            if self._state == PENDING:
                self.set_running_or_notify_cancel()
            return self._state == RUNNING

    def release(self) -> None:
        """Mark the call as pending again, after a worker has handed it back unstarted."""
        with self._condition:
            if self._state == RUNNING:
                self._state = PENDING
        if self._abandoned:
            self.cancel()

    def fail(self, error: BaseException) -> None:
        """Set the exception, unless the call was cancelled."""
        if self.claim():
            self.set_exception(error)

    def load_result(self, chunks: list[bytes], host: str) -> None:
        try:
            result = pickling.load(chunks)
        except BaseException as error:
            error.add_note(f"The client cannot unpickle the result from {host}.")
            self.fail(error)
        else:
            if self.claim():
                self.set_result(result)


def load_exception(chunks: list[bytes], where: str) -> BaseException:
    """Return the exception that a call raised, with the remote traceback as its cause."""
    data, text = pickling.load(chunks)
    error: BaseException
    try:
        error = pickling.load([data])
    except BaseException:
        last_line = text.rpartition("\n")[2]
        error = CallFailed(f"{where} raised an exception that the client cannot load: {last_line}")
    text = _FRAME_WITHOUT_SOURCE.sub(_add_source, text)
    # Bypass the exception's __setattr__, because the exception may be a frozen dataclass.
    BaseException.__setattr__(error, "__cause__", RemoteTraceback(f"in {where}\n{text}"))
    return error


def _add_source(frame: re.Match[str]) -> str:
    """Add the source line to a traceback frame. Only the client has the script's source."""
    line = linecache.getline(frame[1], int(frame[2])).strip()
    return f"{frame[0]}    {line}\n" if line else frame[0]
