"""Cancellation-safe opening of files in a worker thread."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol


class Closable(Protocol):
    def close(self) -> None: ...


async def open_in_thread[C: Closable](opener: Callable[[], C]) -> C:
    """Call `opener` in a thread and return the opened object.

    If the caller is cancelled, the object is closed so that its descriptor does not leak.
    """
    opening = asyncio.ensure_future(asyncio.to_thread(opener))
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        opening.add_done_callback(_close)
        raise


def _close[C: Closable](opening: asyncio.Future[C]) -> None:
    if not opening.cancelled() and opening.exception() is None:
        opening.result().close()
