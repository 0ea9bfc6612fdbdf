"""Window size and raw mode for the local terminal."""

from __future__ import annotations

import contextlib
import os
import signal
import termios
import tty
from collections.abc import Iterator
from types import FrameType
from typing import Final

# Signals that terminate the process by default. Ctrl-C raises no SIGINT in raw mode.
_TERMINATION_SIGNALS: Final = (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)


def size(*fds: int) -> os.terminal_size | None:
    """Return the window size of the first descriptor that is a terminal, or None."""
    for fd in fds:
        with contextlib.suppress(OSError):
            return os.get_terminal_size(fd)
    return None


@contextlib.contextmanager
def raw(fd: int) -> Iterator[None]:
    """Put a terminal in raw mode, and restore it on exit or on a terminating signal.

    Must be used from the main thread.
    """
    before = termios.tcgetattr(fd)

    def restore() -> None:
        # The terminal may have been closed.
        with contextlib.suppress(termios.error):
            termios.tcsetattr(fd, termios.TCSANOW, before)

    def end(number: int, _: FrameType | None) -> None:
        restore()
        # Re-raise so that the parent sees the signal in the exit status.
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    # Signals that were inherited as ignored stay ignored.
    handled = [each for each in _TERMINATION_SIGNALS if signal.getsignal(each) is signal.SIG_DFL]
    try:
        for each in handled:
            signal.signal(each, end)
        tty.setraw(fd, termios.TCSANOW)
        yield
    finally:
        restore()
        for each in handled:
            signal.signal(each, signal.SIG_DFL)


__all__ = ["raw", "size"]
