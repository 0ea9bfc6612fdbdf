"""The progress of a task on a simulated agent, which is slower during a CPU loan."""

from __future__ import annotations

import math
from collections.abc import Callable

from master.simulator.events import EventLoop


class TaskClock:
    """A countdown that calls `on_done` after `run_s` of work, which may be infinite."""

    def __init__(self, loop: EventLoop, run_s: float, on_done: Callable[[], None]) -> None:
        self.started_s = self._changed_s = loop.now_s
        self._loop, self._run_s, self._on_done = loop, run_s, on_done
        self._speed, self._delay_s = 0.0, 0.0
        # The number of the latest timer. The event loop cannot cancel a callback, so callbacks with
        # older numbers are ignored.
        self._timer = 0
        self.set_speed(1.0)

    @property
    def delay_s(self) -> float:
        """How far the task is behind a task that has always run at full speed."""
        return self._delay_s + (self._loop.now_s - self._changed_s) * (1 - self._speed)

    @property
    def ran_s(self) -> float:
        """The work done so far, in seconds at full speed."""
        return self._loop.now_s - self.started_s - self.delay_s

    def set_speed(self, speed: float) -> None:
        """Continue at a fraction of the full speed. 0 stops the task."""
        if speed == self._speed:
            return
        self._delay_s, self._changed_s, self._speed = self.delay_s, self._loop.now_s, speed
        self._timer += 1
        if speed and self._run_s < math.inf:
            self._loop.after(max(0.0, self._run_s - self.ran_s) / speed, self._ring, self._timer)

    def _ring(self, timer: int) -> None:
        if timer == self._timer:
            self._on_done()
