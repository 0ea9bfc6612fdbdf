"""Pausing of command tasks, which lends their CPUs to short work.

    PAUSE_TASK -> checkpoint -> PauseContainer -> `applied` -> UPDATE_PAUSE
    end of the pause -> ResumeContainer -> `applied` -> checks restart, UPDATE_PAUSE

A pause ends on the master's order, when its lease ends, when the task is killed, when the freeze
fails, or when the master is gone and no other task uses the CPUs. `AgentState.resume` is the common
path of all five.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import PauseContainer, TaskKey, sum_of
from agent.core.state.pause_state import Pause
from agent.core.state.records import Executor, Task
from agent.core.tasks import check_schedule
from mesos_py.base.clock import Now
from mesos_py.errors import shortened
from mesos_py.model.task_units import MAX_LEASE_S
from mesos_py.model.whole_cores import WHOLE_CORES_LABEL, has_whole_cores
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# How long a disconnected agent waits for a master before it resumes paused tasks whose CPUs are
# free.
MASTER_WAIT_S: Final = 10.0
# How often the agent checks whether a paused task should resume.
REVIEW_S: Final = 1.0


def on_order(s: AgentState, order: agent_pb2.Event.PauseTask, now: Now) -> None:
    """Handle PAUSE_TASK. The master always gets an UPDATE_PAUSE, unless the task ends first."""
    key = (order.framework_id.value, order.task_id.value)
    task = s.tasks.get(key)
    if task is None or key[1] not in task.executor.tasks:
        past = task.pause.to_proto() if task is not None and task.pause else pb.TaskPause()
        past.paused, past.message = False, "the task is not running on this agent"
        _send(s, key, past, order.sequence, failed=order.seconds != 0)
        return
    if not order.seconds and task.pause is None:
        _send(s, key, pb.TaskPause(paused=False), order.sequence)
        return
    pause = task.pause = task.pause or Pause()
    pause.sequence = order.sequence
    if not order.seconds:
        if not s.resume(task, now):
            _report(s, task, pause)
    elif reason := _refusal(s, task, order.seconds):
        _fail(s, task, pause, reason, now)
    else:
        if not pause.active:
            pause.since_s = now.monotonic_s
            _stop_clocks(s, task, pause, now.monotonic_s)
        pause.until_s, pause.message = now.monotonic_s + order.seconds, shortened(order.message)
        s.journal.task(task)
        _freeze(s, task, pause, now)


def _refusal(s: AgentState, task: Task, seconds: float) -> str:
    """Return why the task cannot be paused for this long, or ""."""
    if not 0 < seconds <= MAX_LEASE_S:
        return f"seconds: {seconds:g}: must be from 0 to {MAX_LEASE_S:g}"
    if not s.can_pause:
        return "the warden is too old; drain and restart the agent"
    if task.executor.custom:
        return "only command tasks can be paused"
    if task.executor.terminating:
        return "the task is being killed"
    if task.state != pb.TASK_RUNNING:
        return "the task has not started yet"
    if has_whole_cores(task.info.labels):
        return f"no other task can use the cores of a task with the label {WHOLE_CORES_LABEL}"
    return ""


def _stop_clocks(s: AgentState, task: Task, pause: Pause, now_s: float) -> None:
    """Suspend a paused task's time limit and checks. A running probe is repeated later."""
    timer = ("completion", task.executor.container_id)
    deadline_s = s.timers.at_s(timer)
    pause.limit_left_s = None if deadline_s is None else deadline_s - now_s
    s.timers.cancel(timer)
    _stop_checks(s, task, pause, now_s)


def _stop_checks(s: AgentState, task: Task, pause: Pause, now_s: float) -> None:
    if pause.checks_stopped_s is None:
        pause.checks_stopped_s = now_s
        pause.probes_due_in_s = check_schedule.due_in_s(s, task, now_s)
        s.stop_checks(task)


def _freeze(s: AgentState, task: Task, pause: Pause, now: Now) -> None:
    pause.number += 1
    s.effects.append(PauseContainer(task.executor.container_id, pause.number, pause.until_s))
    _schedule_review(s, task, pause, now)


def _schedule_review(s: AgentState, task: Task, pause: Pause, now: Now) -> None:
    pause.as_of_s = now.monotonic_s
    at_s = min(now.monotonic_s + REVIEW_S, pause.until_s)
    s.timers.set(("pause", task.executor.container_id), at_s)


def _fail(s: AgentState, task: Task, pause: Pause, reason: str, now: Now) -> None:
    s.resume(task, now)
    pause.message = shortened(reason)
    s.journal.task(task)
    _report(s, task, pause, failed=True)


def applied(s: AgentState, container_id: str, number: int, error: str, now: Now) -> None:
    """Handle the result of a PauseContainer or ResumeContainer effect, unless it is outdated."""
    executor = s.containers.get(container_id)
    for task in list(executor.tasks.values()) if executor is not None else ():
        pause = task.pause
        if pause is None or pause.number != number:
            continue
        if error:
            _fail(s, task, pause, error, now)
            continue
        pause.as_of_s = now.monotonic_s
        if not pause.active:
            _thawed(s, task, pause, now)
        _report(s, task, pause)


def _thawed(s: AgentState, task: Task, pause: Pause, now: Now) -> None:
    executor = task.executor
    if pause.killed_s is not None and executor.deadline_s is not None and not executor.forced:
        # The task was frozen when it was told to stop. Extend its grace period by the time in which
        # it could not handle SIGTERM.
        executor.deadline_s += now.monotonic_s - pause.killed_s
        s.journal.container(executor)
        s.timers.set(("force", executor.container_id), executor.deadline_s)
    if pause.checks_stopped_s is not None and not executor.terminating:
        for check in task.checks:
            if check.health is not None:
                check.health.extend_grace(now.monotonic_s - pause.checks_stopped_s)
            delay_s = pause.probes_due_in_s.get(check.name, 0.0)
            check_schedule.schedule_probe(s, task, check, delay_s, now)
    pause.checks_stopped_s = pause.killed_s = None


def review(s: AgentState, executor: Executor, now: Now) -> None:
    """Resume a paused task if its pause has expired.

    Also resume it if the agent has had no master for MASTER_WAIT_S and enough CPUs are free.
    """
    for task in executor.tasks.values():
        pause = task.pause
        assert pause is not None
        if s.registered:
            pause.alone_since_s = None
        elif pause.alone_since_s is None:
            pause.alone_since_s = now.monotonic_s
        since_s = pause.alone_since_s
        alone = since_s is not None and now.monotonic_s - since_s >= MASTER_WAIT_S
        if now.monotonic_s >= pause.until_s or (alone and _has_room(s, task)):
            s.resume(task, now)
        else:
            _schedule_review(s, task, pause, now)


def _has_room(s: AgentState, paused: Task) -> bool:
    """Return whether the agent has enough free CPUs to resume the task `paused`."""
    return _fit(s, lambda task: task is paused or not task.is_paused)


def _fit(s: AgentState, counts: Callable[[Task], bool]) -> bool:
    """Return whether the agent has enough CPUs for its executors and some of its tasks.

    A task is included if `counts(task)` is true.
    """
    holders: list[pb.TaskInfo | pb.ExecutorInfo] = []
    for executor in s.containers.values():
        holders += [executor.info] if executor.info is not None else []
        holders += [task.info for task in executor.tasks.values() if counts(task)]
    return _cpus(sum_of(holders)) <= _cpus(s.total)


def _cpus(resources: Resources) -> int:
    # Count only unreserved CPUs, because a paused task never lends reserved CPUs.
    return resources.unreserved.scalars.get("cpus", 0)


# --- The master ----------------------------------------------------------------------------------


def registering(s: AgentState) -> None:
    """Reset the state of pause reporting when the agent registers with a master.

    The REGISTER call lists all pauses, so none of them needs a separate report.
    """
    found = [task.pause for task in s.tasks.values() if task.pause is not None]
    for pause in found:
        pause.sequence, pause.unreported = 0, False
    s.reported_overdraft = bool(found) and not _fit(s, lambda _: True)


def registered(s: AgentState, now: Now, *, accepted: bool) -> None:
    """Report the pauses that changed since REGISTER was sent.

    If the master does not support pausing (`accepted` is false), resume all tasks instead.
    """
    s.master_accepts_pauses = accepted
    for task in s.tasks.values():
        if task.pause is None:
            continue
        task.pause.alone_since_s = None
        if not accepted:
            s.resume(task, now)
        elif task.pause.unreported:
            _report(s, task, task.pause)


def _report(s: AgentState, task: Task, pause: Pause, *, failed: bool = False) -> None:
    pause.unreported = not s.registered
    _send(s, task.key, pause.to_proto(), pause.sequence, failed=failed)


def _send(
    s: AgentState, key: TaskKey, pause: pb.TaskPause, sequence: int, *, failed: bool = False
) -> None:
    if s.registered and s.master_accepts_pauses:
        update = agent_pb2.Call.UpdatePause(pause=pause, sequence=sequence, failed=failed)
        update.framework_id.value, update.task_id.value = key
        s.send(agent_pb2.Call(type=agent_pb2.Call.UPDATE_PAUSE, update_pause=update))


# --- Recovery ------------------------------------------------------------------------------------


def recover(s: AgentState, task: Task, now: Now) -> None:
    """Freeze a recovered task again if its pause continues, and otherwise thaw it.

    The freeze or thaw is always repeated, because the previous agent run may have died halfway
    through it. The task's other timers must already be set.
    """
    pause = task.pause
    if pause is None or task.executor.custom or task.executor.pid is None:
        return
    if task.executor.terminating or now.monotonic_s >= pause.until_s:
        pause.end(now.monotonic_s)
        s.journal.task(task)
    if pause.active:
        _stop_clocks(s, task, pause, now.monotonic_s)
        _freeze(s, task, pause, now)
    else:
        _stop_checks(s, task, pause, now.monotonic_s)
        s.thaw(task.executor, pause)
