"""Time slicing that keeps long computations from blocking the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

# A quarter of one scheduling round in master.api.runtime.fair_queue.
SLICE_S: Final = 0.005
# Slice length on an idle loop. It is short because a request takes several loop iterations and
# waits for one slice in each.
LEAST_S: Final = 0.0005
SHARE: Final = 0.25


class Pace:
    """A time budget that makes a long computation yield to the event loop periodically.

    Each slice is the fraction SHARE of the time that other tasks just used, clamped between LEAST_S
    and `slice_s`. This bounds their delay and still guarantees progress on a busy loop.
    """

    def __init__(self, slice_s: float = SLICE_S) -> None:
        self._loop = asyncio.get_running_loop()
        self._slice_s = slice_s
        self._until_s = self._loop.time() + min(LEAST_S, slice_s)

    async def step(self) -> None:
        """Yield to the event loop if the current slice is used up."""
        now_s = self._loop.time()
        if now_s >= self._until_s:
            await asyncio.sleep(0)
            resumed_s = self._loop.time()
            budget_s = max(LEAST_S, SHARE * (resumed_s - now_s))
            self._until_s = resumed_s + min(budget_s, self._slice_s)


async def sliced[T, M](
    convert: Callable[[T], M | None], items: Iterable[T], slices: float | Pace
) -> list[M]:
    """Map `convert` over `items`, dropping None results and yielding to the loop periodically.

    `slices` is the maximum slice length in seconds, or a `Pace` shared by several calls.
    """
    pace = slices if isinstance(slices, Pace) else Pace(slices)
    results: list[M] = []
    for item in items:
        result = convert(item)
        if result is not None:
            results.append(result)
        await pace.step()
    return results
