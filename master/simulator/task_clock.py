"""The progress of a task on a simulated agent, which stops while the task is paused."""

from __future__ import annotations

import math
from collections.abc import Callable

from master.simulator.events import EventLoop
from mesos_py.v1.types_pb2 import TaskPause


class TaskClock:
    """A countdown of a task's run time.

    `on_done` is called when the task has run for `run_s`, which may be infinite. `on_lease_end` is
    called when a pause expires without being extended or ended. That callback must resume the task.
    """

    def __init__(
        self,
        loop: EventLoop,
        run_s: float,
        on_done: Callable[[], None],
        on_lease_end: Callable[[], None],
    ) -> None:
        self.started_s = loop.now_s
        self._loop, self._run_s = loop, run_s
        self._on_done, self._on_lease_end = on_done, on_lease_end
        self._ended_pauses_s = 0.0
        self._paused_since_s: float | None = None
        self._resumes_s = math.inf
        # The number of the latest timer. The event loop cannot cancel a callback, so callbacks with
        # older numbers are ignored.
        self._timer = 0
        self._set_timer(run_s)

    @property
    def is_paused(self) -> bool:
        return self._paused_since_s is not None

    @property
    def current_pause_s(self) -> float:
        return 0.0 if self._paused_since_s is None else self._loop.now_s - self._paused_since_s

    @property
    def paused_s(self) -> float:
        """The length of all pauses, including the current one."""
        return self._ended_pauses_s + self.current_pause_s

    @property
    def ran_s(self) -> float:
        return self._loop.now_s - self.started_s - self.paused_s

    def pause(self, lease_s: float) -> None:
        """Pause the task, or extend its current pause, until `lease_s` from now."""
        if self._paused_since_s is None:
            self._paused_since_s = self._loop.now_s
        self._resumes_s = self._loop.now_s + lease_s
        self._set_timer(lease_s)

    def resume(self) -> None:
        """End the current pause, if there is one."""
        if self.is_paused:
            self._ended_pauses_s, self._paused_since_s = self.paused_s, None
            self._set_timer(max(0.0, self._run_s - self.ran_s))

    def stop(self) -> None:
        """Cancel the callbacks of a task that has ended."""
        self._timer += 1

    def report(self) -> TaskPause:
        """Return the task's pause state as an agent reports it."""
        pause = TaskPause(paused=self.is_paused, total_seconds=self.paused_s)
        if self.is_paused:
            pause.current_seconds = self.current_pause_s
            pause.left_seconds = self._resumes_s - self._loop.now_s
        return pause

    def _set_timer(self, delay_s: float) -> None:
        self._timer += 1
        if delay_s < math.inf:
            self._loop.after(delay_s, self._ring, self._timer)

    def _ring(self, timer: int) -> None:
        if timer == self._timer:
            (self._on_lease_end if self.is_paused else self._on_done)()
