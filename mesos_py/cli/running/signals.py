"""Handling of termination signals in asyncio commands."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Callable, Iterator
from typing import Final

ENDING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@contextlib.contextmanager
def on_ending_signals(handle: Callable[[signal.Signals], None]) -> Iterator[None]:
    """Route SIGINT, SIGTERM and SIGHUP to `handle` on the running event loop within the block."""
    loop = asyncio.get_running_loop()
    for number in ENDING:
        loop.add_signal_handler(number, handle, number)
    try:
        yield
    finally:
        for number in ENDING:
            loop.remove_signal_handler(number)
