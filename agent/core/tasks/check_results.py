"""Handling of probe results: status updates and kills of unhealthy tasks.

The agent checks command tasks and default executor tasks. As in Mesos, custom executors check their
own tasks.
"""

from __future__ import annotations

from typing import Final

from agent.core.state.agent_state import AgentState
from agent.core.state.check_state import CHECK, HEALTH, Check, Health, Outcome
from agent.core.state.effects import StopProbe, TaskKey
from agent.core.state.records import Executor, Reason, Task
from agent.core.tasks import check_schedule, command_tasks, executors
from agent.core.tasks.check_schedule import DUE
from mesos_py.base.backoff import next_delay_s
from mesos_py.base.clock import Now
from mesos_py.config.types import duration_text
from mesos_py.model.job_requests import JOB_LABEL
from mesos_py.v1 import types_pb2 as pb

# With this many unacknowledged updates, only the newest check result is kept for later.
MAX_WAITING: Final = 8
# Bounds of the exponential backoff between reports of failed probes during a check's grace period.
_MIN_NOTICE_PAUSE_S: Final = 2.0
_MAX_NOTICE_PAUSE_S: Final = 60.0
# The longest pause between probes of a starting or unhealthy instance, so that it serves soon.
_RECOVERY_INTERVAL_S: Final = 1.0

_REASONS: Final[dict[str, Reason]] = {
    HEALTH: pb.TaskStatus.REASON_TASK_HEALTH_CHECK_STATUS_UPDATED,
    CHECK: pb.TaskStatus.REASON_TASK_CHECK_STATUS_UPDATED,
}


def on_timer(s: AgentState, executor: Executor, timer: str, name: str, now: Now) -> None:
    """Start a probe that is due, or fail one that has timed out."""
    found = check_schedule.find_check(executor, name)
    if found is None:
        return
    task, check = found
    if timer in DUE:
        check_schedule.probe(s, task, check, now)
    else:
        s.effects.append(StopProbe(executor.container_id, name))
        text = f"timed out after {check.plan.timeout_s:g} s"
        _handle_outcome(s, task, check, Outcome(False, None, text), now)


def probe_ended(
    s: AgentState, container_id: str, name: str, number: int, outcome: Outcome, now: Now
) -> None:
    """Handle a probe's result, ignoring it if the probe was already stopped."""
    executor = s.containers.get(container_id)
    found = check_schedule.find_check(executor, name) if executor is not None else None
    if found is not None:
        task, check = found
        if check.in_flight and check.number == number:
            _handle_outcome(s, task, check, outcome, now)
            return
    s.drop("outcome of a probe that was given up", container=container_id, kind=name)


def restart_probes(s: AgentState, late_s: float, now: Now) -> None:
    """Restart running probes and extend grace periods after the agent stalled for `late_s`."""
    for executor in s.containers.values():
        for task in executor.tasks.values():
            for check in task.checks:
                if check.health is not None:
                    check.health.extend_grace(late_s)
                if check.in_flight:
                    s.effects.append(StopProbe(executor.container_id, check.name))
                    check_schedule.finish_probe(s, task, check)
                    check_schedule.schedule_probe(s, task, check, 0.0, now)


def acknowledged(s: AgentState, key: TaskKey, now: Now) -> None:
    """Retry a deferred check result, now that an update has been acknowledged."""
    task = s.tasks.get(key)
    if task is None or not task.unreported or key[1] not in task.executor.tasks:
        return
    kind, text = task.unreported
    _report(s, task, kind, text, now)


def _handle_outcome(s: AgentState, task: Task, check: Check, outcome: Outcome, now: Now) -> None:
    container_id = task.executor.container_id
    check_schedule.finish_probe(s, task, check)
    check_schedule.schedule_probe(s, task, check, check.plan.interval_s, now)
    if outcome.good is None:
        s.drop("probe was lost", container=container_id, kind=check.name, why=outcome.text)
    elif check.health is None:
        if outcome.value != check.value:
            check.value = outcome.value
            _report(s, task, CHECK, f"Check: {outcome.text}", now)
    else:
        _update_health(s, task, check, check.health, outcome, now)


def _update_health(
    s: AgentState, task: Task, check: Check, health: Health, outcome: Outcome, now: Now
) -> None:
    verdict = health.evaluate(outcome, now.monotonic_s)
    if verdict.healthy:
        text = f"Health check: {outcome.text}"
    elif check.plan.keeps_unhealthy and not health.is_kept:
        text = (
            f"Health check did not pass within health.grace ({duration_text(check.plan.grace_s)}); "
            f"raise it if the program needs longer to start: {outcome.text}"
        )
    else:
        text = (
            f"Health check failed ({health.failures} of {check.plan.failures} in a row): "
            f"{outcome.text}"
        )
    if verdict.report:
        _report(s, task, HEALTH, text, now)
    elif health.healthy is None:
        _report_grace_failure(s, task, check, outcome, now)
    is_starting = check.plan.keeps_unhealthy and health.healthy is None
    if is_starting or (health.is_kept and not health.healthy):
        pause_s = min(check.plan.interval_s, _RECOVERY_INTERVAL_S)
        check_schedule.schedule_probe(s, task, check, pause_s, now)
    if verdict.kill:
        task.unhealthy = text
        s.journal.task(task)
        if task.executor.custom:
            executors.kill(s, task, None, now)
        else:
            command_tasks.kill(s, task, None, now)


def _report_grace_failure(
    s: AgentState, task: Task, check: Check, outcome: Outcome, now: Now
) -> None:
    """Report why a health check is still failing during its grace period.

    Only the job scheduler gets this update, because other frameworks do not expect it.
    """
    if all(label.key != JOB_LABEL for label in task.info.labels.labels):
        return
    reason, last = f"the health check has not passed yet: {outcome.text}", task.status
    # Send nothing if the reason is unchanged or the task already has a health result. A result can
    # already exist because an agent restart begins a new grace period.
    if last is not None and (last.wait_reason == reason or last.HasField("healthy")):
        return
    if now.monotonic_s < check.next_notice_s or s.updates.waiting(task.key):
        return
    pause_s = next_delay_s(check.notice_pause_s, _MAX_NOTICE_PAUSE_S, first_s=_MIN_NOTICE_PAUSE_S)
    check.next_notice_s, check.notice_pause_s = now.monotonic_s + pause_s, pause_s
    s.report(task, pb.TASK_RUNNING, now, reason=_REASONS[HEALTH], wait_reason=reason)


def _report(s: AgentState, task: Task, kind: str, text: str, now: Now) -> None:
    """Send an update with the current check results, or defer it if too many are pending."""
    if s.updates.waiting(task.key) >= MAX_WAITING:
        task.unreported = (kind, text)
        return
    task.unreported = None
    s.report(task, pb.TASK_RUNNING, now, reason=_REASONS[kind], message=text)
