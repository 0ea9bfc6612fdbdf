"""Stop a load generator's background tasks without hiding their failures."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from bench.processes import BenchFailed


async def cancel_all(tasks: Sequence[asyncio.Task[None]]) -> None:
    """Cancel the tasks and wait for them. Raise BenchFailed if one had already failed."""
    errors = [task.exception() for task in tasks if task.done() and not task.cancelled()]
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    for error in errors:
        if error is not None:
            raise BenchFailed(f"a part of the load generator failed: {error!r}") from error
