"""The time limits of a command task, which do not count its pauses.

A task can have three, in this order: a notice, the time at which it is stopped with its signal and
grace period, and `max_completion_time`, at which it is killed. One timer stands for the next one.
"""

from __future__ import annotations

import enum
import math

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import SignalContainer
from agent.core.state.records import Task
from agent.core.tasks import completion_deadline
from mesos_py.base.clock import Now
from mesos_py.model.stopping import signal_name


class Limit(enum.IntEnum):
    NOTICE = enum.auto()
    STOP = enum.auto()
    KILL = enum.auto()


def _remaining(task: Task) -> list[tuple[float, Limit]]:
    """Return the limits that are still ahead, earliest first, each with its run time."""
    stop, found = task.info.kill_policy.stop, []
    if not task.executor.terminating:
        if stop.HasField("notice_after") and not task.was_notified:
            found.append((stop.notice_after.nanoseconds / 1e9, Limit.NOTICE))
        if stop.HasField("after"):
            found.append((stop.after.nanoseconds / 1e9, Limit.STOP))
    # A stop at the time limit has its own deadline; see `max_grace_s`.
    kill_s, cause = completion_deadline.limit_s(task.info), task.executor.cause
    if kill_s is not None and (cause is None or cause != completion_deadline.stop_cause(task.info)):
        found.append((kill_s, Limit.KILL))
    return sorted(found)


def watch(s: AgentState, task: Task, ran_s: float, now: Now) -> None:
    """Set the timer for the next limit of a task that has run for `ran_s`."""
    if remaining := _remaining(task):
        task.next_limit_s = max(remaining[0][0], ran_s)
        at_s = now.monotonic_s + task.next_limit_s - ran_s
        s.timers.set(("completion", task.executor.container_id), at_s)


def reached(task: Task) -> Limit | None:
    """Return the limit for which the timer has fired, or None if that no longer applies.

    If several limits have passed while the agent was down, the task still gets its stop signal and
    grace period.
    """
    passed = [kind for at_s, kind in _remaining(task) if at_s <= task.next_limit_s]
    return Limit.STOP if Limit.STOP in passed else max(passed, default=None)


def max_grace_s(task: Task) -> float:
    """Return the time that `max_completion_time` leaves after the stop signal."""
    if (kill_s := completion_deadline.limit_s(task.info)) is None:
        return math.inf
    return kill_s - task.info.kill_policy.stop.after.nanoseconds / 1e9


def notify(s: AgentState, task: Task) -> None:
    """Send the task its notice."""
    task.was_notified = True
    s.journal.task(task)
    name = signal_name("notice_signal", task.info.kill_policy.stop.notice_signal)
    s.effects.append(SignalContainer(task.executor.container_id, name))
