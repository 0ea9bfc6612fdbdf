"""Batch the events for the job scheduler while they arrive in quick succession."""

from __future__ import annotations

import asyncio
from typing import Final

# The average time between the rounds that events cause. A round costs both processes about as much
# as a launch, and usually a durable write, however few events it has.
INTERVAL_S: Final = 0.012
# This many rounds may come early, so that a few tasks on an idle cluster never wait.
BURST: Final = 16


class PacedWake:
    """A callable that sets `wake`, at once or as soon as the pace allows."""

    def __init__(self, wake: asyncio.Event) -> None:
        self._wake = wake
        self._is_pending = False
        # When the rounds so far would have ended, had each waited for INTERVAL_S.
        self._paid_until_s = 0.0

    def __call__(self) -> None:
        if self._is_pending or self._wake.is_set():
            return
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        due_s = self._paid_until_s - BURST * INTERVAL_S
        self._paid_until_s = max(self._paid_until_s, now_s) + INTERVAL_S
        if due_s <= now_s:
            self._wake.set()
        else:
            self._is_pending = True
            loop.call_at(due_s, self._fire)

    def _fire(self) -> None:
        self._is_pending = False
        self._wake.set()
