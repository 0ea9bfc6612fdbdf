"""The default executor's state machine, which performs no I/O and reads no clock.

As in Mesos, if a task fails or is killed, the rest of its group is killed. A task that finishes
successfully does not affect the others.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from agent.core.state.records import Exit, Reason, State
from agent.os_level.signalling.ordered_stops import Order
from mesos_py.model.stopping import SIGNALS, signal_name
from mesos_py.v1 import types_pb2 as pb

# Same kill grace period as the Mesos default executor.
GRACE_S: Final = 3.0
_NO_LAUNCH: Final = pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED


class Host(Protocol):
    """The I/O operations that the state machine needs."""

    def start(self, task: pb.TaskInfo) -> None:
        """Start a task, then call `started` or `failed`, possibly before returning."""
        ...

    def signal(self, task_id: str, number: int) -> None:
        """Signal all of a task's processes, ignoring unknown tasks.

        A pending start is aborted and reported through `failed`.
        """
        ...

    def stop(self, task_id: str, order: Order) -> None:
        """Stop a task gracefully, sending the signal to its program before any child processes."""
        ...

    def report(
        self,
        task: pb.TaskInfo,
        state: State,
        message: str = "",
        *,
        reason: Reason | None = None,
        exit: Exit | None = None,
    ) -> None: ...

    def after(self, seconds: float, callback: Callable[[], None]) -> TimerHandle: ...


class TimerHandle(Protocol):
    """Handle of a timer that can be cancelled."""

    def cancel(self) -> None: ...


@dataclass(slots=True, eq=False)
class _Task:
    info: pb.TaskInfo
    group: list[_Task]
    started: bool = False
    killed: bool = False
    # SIGKILL timers, one per kill request. The earliest takes effect.
    kill_timers: list[TimerHandle] = field(default_factory=list)


class Groups:
    """Tracks the active tasks of all groups."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._tasks: dict[str, _Task] = {}
        # Whether the framework supports TASK_KILLING.
        self.reports_killing = False

    def __len__(self) -> int:
        return len(self._tasks)

    def launch(self, infos: Sequence[pb.TaskInfo]) -> None:
        """Report TASK_STARTING for all tasks of a group, then start them in order."""
        group: list[_Task] = []
        for info in infos:
            task = _Task(info, group)
            group.append(task)
            self._tasks[info.task_id.value] = task
            self._host.report(info, pb.TASK_STARTING)
        for task in group:
            # An earlier task may have failed immediately and killed the group.
            if not task.killed:
                self._host.start(task.info)
            elif task.info.task_id.value in self._tasks:
                self.failed(task.info.task_id.value, "its group was killed")

    def started(self, task_id: str) -> None:
        """Report TASK_RUNNING for a task whose process has started."""
        task = self._tasks[task_id]
        task.started = True
        self._host.report(task.info, pb.TASK_RUNNING)
        if task.killed:
            # The kill came too late to abort the start.
            self._host.signal(task_id, signal.SIGKILL)

    def failed(self, task_id: str, reason: str) -> None:
        """Report the terminal state of a task that could not be started."""
        task = self._tasks[task_id]
        if task.killed:
            self._finish(task, pb.TASK_KILLED, "Killed before it was started")
        else:
            self._finish(task, pb.TASK_FAILED, reason, reason=_NO_LAUNCH)

    def ended(self, task_id: str, exit: Exit) -> None:
        """Report the terminal state of a task whose processes have all exited."""
        task = self._tasks[task_id]
        if task.killed:
            state = pb.TASK_KILLED
        else:
            state = pb.TASK_FINISHED if exit.status == 0 else pb.TASK_FAILED
        self._finish(task, state, exit.text("Command"), exit=exit)

    def kill(self, task_id: str, grace_s: float | None) -> None:
        """Kill a task, and so its group. If `grace_s` is None, use the task's kill policy.

        A second kill can only shorten the grace period.
        """
        task = self._tasks.get(task_id)
        if task is not None:
            self._kill(task, _grace_s(task.info) if grace_s is None else grace_s)

    def shut_down(self, grace_s: float) -> None:
        """Kill all tasks within `grace_s`.

        A task that sets `kill_policy.stop` gets its own grace period instead.
        """
        for task in list(self._tasks.values()):
            has_own = task.info.kill_policy.HasField("stop")
            self._kill(task, _grace_s(task.info) if has_own else grace_s)

    def _kill(self, task: _Task, grace_s: float) -> None:
        task_id = task.info.task_id.value
        first, task.killed = not task.killed, True
        if first and task.started and self.reports_killing:
            self._host.report(task.info, pb.TASK_KILLING)
        if grace_s <= 0:
            self._host.signal(task_id, signal.SIGKILL)
            return
        force = self._host.after(grace_s, lambda: self._host.signal(task_id, signal.SIGKILL))
        task.kill_timers.append(force)
        if first and task.info.kill_policy.HasField("stop"):
            name = signal_name("signal", task.info.kill_policy.stop.signal or "SIGTERM")
            self._host.stop(task_id, Order(SIGNALS[name], grace_s=grace_s))
        elif first:
            self._host.signal(task_id, signal.SIGTERM)

    def _finish(
        self,
        task: _Task,
        state: State,
        message: str,
        *,
        reason: Reason | None = None,
        exit: Exit | None = None,
    ) -> None:
        del self._tasks[task.info.task_id.value]
        for force in task.kill_timers:
            force.cancel()
        self._host.report(task.info, state, message, reason=reason, exit=exit)
        if state == pb.TASK_FINISHED:
            return
        for other in task.group:
            if self._tasks.get(other.info.task_id.value) is other and not other.killed:
                self._kill(other, _grace_s(other.info))


def _grace_s(info: pb.TaskInfo) -> float:
    if info.kill_policy.HasField("grace_period"):
        return max(0.0, info.kill_policy.grace_period.nanoseconds / 1e9)
    return GRACE_S
