"""Handling of termination signals in asyncio commands."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Callable, Iterator
from typing import Final

# Windows has no SIGHUP.
ENDING: Final = tuple(
    each for each in signal.Signals if each.name in ("SIGINT", "SIGTERM", "SIGHUP")
)


@contextlib.contextmanager
def on_ending_signals(handle: Callable[[signal.Signals], None]) -> Iterator[None]:
    """Route SIGINT, SIGTERM and SIGHUP to `handle` on the running event loop within the block."""
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as stack:
        for number in ENDING:
            if number.name == "SIGHUP" and signal.getsignal(number) is signal.SIG_IGN:
                continue  # The command runs under nohup.
            try:
                loop.add_signal_handler(number, handle, number)
                stack.callback(loop.remove_signal_handler, number)
            except NotImplementedError:
                # The event loops of Windows do not handle signals.
                previous = signal.signal(
                    number, lambda got, _: loop.call_soon_threadsafe(handle, signal.Signals(got))
                )
                stack.callback(signal.signal, number, previous)
        yield
