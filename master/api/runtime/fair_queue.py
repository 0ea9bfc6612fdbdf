"""Limit the time that each event loop iteration spends on incoming messages.

Without a limit, hundreds of busy peers slow the loop to a few iterations per second. Timers then
fire late, and new streams wait for minutes because gRPC accepts one every other iteration. Work
that exceeds the budget is queued in order, and its peer is not read meanwhile.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

BUDGET_S: Final = 0.02
# For HURRY_S after a new stream arrives, the budget drops to SHORT_S. Streams come in bursts, for
# example after a failover, and each takes two iterations to accept.
SHORT_S: Final = 0.003
HURRY_S: Final = 1.0
# Queueing delay that indicates overload. A delay of one or two iterations is normal under load.
LATE_S: Final = 0.06


_Waiting = tuple[Callable[[], object], float, asyncio.Future[Any] | None]


class FairQueue:
    """A work queue with a time budget per iteration of one event loop."""

    def __init__(self, budget_s: float = BUDGET_S, short_s: float = SHORT_S) -> None:
        self._budget_s = budget_s
        self._short_s = min(short_s, budget_s)
        self._hurry_until_s = float("-inf")
        # The shell's batch interval. Input then arrives in bursts, which may wait that much longer.
        self.burst_s = 0.0
        self._loop = asyncio.get_running_loop()
        # Loop time at which this iteration's budget ends; None while idle.
        self._until_s: float | None = None
        # Short steps run first, and may use half of the budget if others are waiting.
        self._short: deque[tuple[Callable[[], object], float]] = deque()
        # Other steps: (step, enqueue time, optional future for the result).
        self._waiting: deque[_Waiting] = deque()
        # Some sources, such as front ends, queue their input elsewhere. This maps each such source
        # to the arrival time of its oldest unhandled input.
        self.waiting_since: dict[object, float] = {}

    def run(self, step: Callable[[], object]) -> None:
        """Run a callback now if this loop iteration has time left, or else queue the callback."""
        if self.can_run_now():
            step()
        else:
            self.queue(step)

    def can_run_now(self) -> bool:
        """Return whether a step may run now without being queued."""
        if self._waiting or self._short:
            return False
        if self._until_s is None:
            self._begin()
            return True
        return self._loop.time() < self._until_s

    @property
    def has_backlog(self) -> bool:
        """Whether any step is queued."""
        return bool(self._waiting or self._short)

    @property
    def overloaded(self) -> bool:
        """Whether the master is overloaded: a step has been queued for longer than LATE_S."""
        late_s = self._loop.time() - LATE_S - self.burst_s
        if any(since_s < late_s for since_s in self.waiting_since.values()):
            return True
        return any(steps and steps[0][1] < late_s for steps in (self._waiting, self._short))

    def budget_spent(self) -> bool:
        """Return whether this iteration's budget is spent, so that a long step can yield."""
        return self._until_s is not None and self._loop.time() >= self._until_s

    def queue(self, step: Callable[[], object], *, short: bool = False) -> None:
        """Queue a step for a later iteration; `short` steps run first. It must not raise."""
        if self._until_s is None:
            self._begin()
        if short:
            self._short.append((step, self._loop.time()))
        else:
            self._waiting.append((step, self._loop.time(), None))

    def shorten_iterations(self) -> None:
        """Shorten iterations for a while so that new streams are accepted quickly."""
        self._hurry_until_s = self._loop.time() + HURRY_S

    async def take(self, step: Callable[[], bool]) -> bool:
        """Queue a step and await its result."""
        if self._until_s is None:
            self._begin()
        done: asyncio.Future[bool] = self._loop.create_future()
        self._waiting.append((step, self._loop.time(), done))
        return await done

    def _begin(self) -> float:
        """Start an iteration's budget and return its deadline."""
        now_s = self._loop.time()
        hurried = now_s < self._hurry_until_s
        self._until_s = now_s + (self._short_s if hurried else self._budget_s)
        self._loop.call_soon(self._round)
        return self._until_s

    def _round(self) -> None:
        if not self.has_backlog:
            self._until_s = None
            return
        until_s = self._begin()
        now_s = self._loop.time()
        half_s = now_s + (until_s - now_s) / (2 if self._waiting else 1)
        while self._short:
            self._short.popleft()[0]()
            if self._loop.time() >= half_s:
                break
        while self._waiting:
            step, _, done = self._waiting.popleft()
            if done is None:
                step()
            elif done.done():
                # The core has already seen this stream close. A REGISTER delivered now would never
                # be cleaned up.
                continue
            else:
                done.set_result(step())
            if self._loop.time() >= until_s:
                return
