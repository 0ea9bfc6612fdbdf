"""The future of a call, and the conversion of a worker's reply to its outcome."""

from __future__ import annotations

import linecache
import pickle
import re
from collections.abc import Callable
from concurrent.futures import Future
from concurrent.futures._base import CANCELLED, PENDING, RUNNING
from typing import Any, Final

from mesos_py.futures import pickling
from mesos_py.futures.errors import CallFailed, RemoteTraceback

_FRAME_WITHOUT_SOURCE: Final = re.compile(r'^  File "(.+)", line (\d+), in .+\n(?!    )', re.M)


class CallFuture(Future[Any]):
    """A future that can be cancelled again if a worker returns its call unstarted."""

    def __init__(self, on_cancel: Callable[[], None] = lambda: None) -> None:
        super().__init__()
        self._on_cancel = on_cancel
        self._abandoned = False

    def cancel(self) -> bool:
        if not super().cancel():
            return False
        with self._condition:
            # Wake `wait` and `as_completed` now, because a worker may be a long time coming.
            if self._state == CANCELLED:
                self.set_running_or_notify_cancel()
        self._on_cancel()
        return True

    def abandon(self) -> None:
        """Cancel the call. If a worker has it, cancel it when the worker returns it unstarted."""
        self._abandoned = True
        self.cancel()

    def claim(self) -> bool:
        """Mark the call as running. Returns False if it was cancelled."""
        with self._condition:
            if self._state == PENDING:
                self.set_running_or_notify_cancel()
            return self._state == RUNNING

    def release(self) -> None:
        """Undo `claim`."""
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
        error = pickle.loads(data)
    except BaseException:
        last_line = text.rpartition("\n")[2]
        error = CallFailed(f"{where} raised an exception that the client cannot load: {last_line}")
    text = _FRAME_WITHOUT_SOURCE.sub(_add_source, text)
    # Bypass the exception's own __setattr__, because it may be a frozen dataclass.
    BaseException.__setattr__(error, "__cause__", RemoteTraceback(f"in {where}\n{text}"))
    return error


def _add_source(frame: re.Match[str]) -> str:
    """Add a line of the script or notebook, whose source only the client has."""
    line = linecache.getline(frame[1], int(frame[2])).strip()
    return f"{frame[0]}    {line}\n" if line else frame[0]
