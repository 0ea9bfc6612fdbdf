"""The timeout of a fetch, which excludes the time spent waiting for a concurrency slot."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from agent.fetcher.job import Item, is_remote
from agent.sharing.requester import Requester
from agent.sharing.slots import FairSlots


class OutOfTime(Exception):
    """A fetch timed out.

    Attributes:
        turns: The timeout tracker of that fetch.
        spent_s: The duration of the step that timed out.
    """

    def __init__(self, turns: Turns, spent_s: float) -> None:
        super().__init__()
        self.turns = turns
        self.spent_s = spent_s


class Turns:
    """Tracks the timeout that all steps of one fetch share. Time in a queue does not count.

    Attributes:
        shown: The redacted URI that the fetch is working on.
        left_s: What remains of the timeout.
    """

    def __init__(self, requester: Requester, timeout_s: float) -> None:
        self.tenant = requester.tenant
        self.shown = "its URIs"
        self.left_s = timeout_s
        self._report_wait = requester.report_wait
        self._reported = ""

    def working_on(self, item: Item) -> None:
        """Tell the requester which item the launch is waiting for."""
        self.shown = item["shown"]
        self._report(f"{'downloading' if is_remote(item) else 'unpacking'} {self.shown}")

    @contextlib.asynccontextmanager
    async def take(self, slots: FairSlots, item: Item) -> AsyncIterator[None]:
        """Acquire a concurrency slot, and run the block under the timeout. Raises OutOfTime.

        `item` is the first file that the block works on, for progress messages.
        """
        loop = asyncio.get_running_loop()
        queued = f"waiting for a free fetcher for {item['shown']}"
        async with slots.hold(self.tenant, lambda: self._report(queued)):
            self.working_on(item)
            began_s = loop.time()
            try:
                async with asyncio.timeout(self.left_s):
                    yield
            except TimeoutError:
                raise OutOfTime(self, self.left_s) from None
            finally:
                self.left_s -= loop.time() - began_s

    def _report(self, text: str) -> None:
        if text != self._reported:
            self._reported = text
            self._report_wait(text)
