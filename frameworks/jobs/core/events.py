"""Apply the master's events to the jobs of one framework."""

from __future__ import annotations

import heapq
from typing import Final

from frameworks.jobs.core.control import (
    attempts,
    evictions,
    gangs,
    health,
    notifications,
    pins,
    returns,
    runs,
    services,
    trails,
    vacancies,
)
from frameworks.jobs.core.control.rollout import is_movable
from frameworks.jobs.core.placement import homes, unfit, volumes
from frameworks.jobs.core.placement.demand import precedence
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import results
from frameworks.jobs.core.state.framework import Framework, Link
from frameworks.jobs.core.state.records import Attempt, Job, Revocation
from frameworks.jobs.core.state.state import MAX_MESSAGE, State
from frameworks.jobs.core.submissions import image_tags
from mesos_py.base.human_units import format_duration
from mesos_py.base.local_hosts import agent_name
from mesos_py.cell.refusals import ELSEWHERE_S
from mesos_py.errors import shortened
from mesos_py.model import task_states as states
from mesos_py.scheduler import outcomes
from mesos_py.scheduler.needs import AskedBack, asked_back
from mesos_py.v1.cell_pb2 import CommitResult, Rejection
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import Filters, InverseOffer, TaskStatus

_ENDINGS: Final = {
    states.TASK_FINISHED: "finished",
    states.TASK_FAILED: "failed",
    states.TASK_ERROR: "failed",
    states.TASK_KILLED: "killed",
}
# Have the master repeat a drain's inverse offer every second, so that the scheduler can change its
# response.
_DRAIN_FILTERS: Final = Filters(refuse_seconds=1.0)
_CLOCK_ERROR_S: Final = 0.1
# The status for a kill with an unknown cause. The cause may have been a revocation or a drain, so
# the kill must not count as a failure.
_INTERRUPTED: Final = TaskStatus(
    state=states.TASK_KILLED,
    reason=TaskStatus.REASON_AGENT_DISCONNECTED,
    message="Killed; its agent disconnected before it reported why",
)
_TIMED_OUT: Final = TaskStatus(
    state=states.TASK_FAILED,
    reason=TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED,
    message="Reached its timeout",
)


def on_status(s: State, framework: Framework, link: Link, status: TaskStatus) -> None:
    """Apply a task status update. The acknowledgement is sent after the changes are stored."""
    task_id = status.task_id.value
    job = framework.tasks.get(task_id) or returns.take_back(s, framework, status)
    if job is not None and (digest := status.container_status.image_digest):
        runs.on_image_digest(s, job, job.attempts[task_id], digest)
    if job is not None:
        image_tags.on_status(s, job, status)
        pins.on_versions(s, job, job.attempts[task_id], status.venv_versions)
    has_run = status.state in (states.TASK_RUNNING, states.TASK_FINISHED)
    if job is not None and (has_run or status.HasField("exit_status")):
        volumes.on_ran(s, job, job.attempts[task_id])
        homes.record(s, job, job.attempts[task_id], has_run=True)
        notifications.on_ran(s, job, job.attempts[task_id])
    if job is None:
        _on_unknown_task(s, framework, status)
    elif _has_ended_unexplained(job, job.attempts[task_id], status):
        _on_end(s, job, job.attempts[task_id], _INTERRUPTED)
    elif status.state not in states.TERMINAL:
        _on_progress(s, job, job.attempts[task_id], status)
    elif _lacks_reason(attempt := job.attempts[task_id], status):
        attempt.reported, attempt.dying = status.state, True
        s.save(job, attempt)
        link.session.reconcile_until_answered([(task_id, attempt.agent_id)])
    else:
        _on_end(s, job, attempt, status)
        _resume_denied(s, framework, 1)
    link.session.acknowledge([status])


def _lacks_reason(attempt: Attempt, status: TaskStatus) -> bool:
    """Return whether a task's failure or kill is first being reported through reconciliation.

    The agent's own update, which has the real reason, may still be on its way.
    """
    return (
        status.reason == TaskStatus.REASON_RECONCILIATION
        and status.state in (states.TASK_FAILED, states.TASK_KILLED)
        and not (status.uuid or attempt.stopping or attempt.reported == status.state)
    )


def _has_ended_unexplained(job: Job, attempt: Attempt, status: TaskStatus) -> bool:
    """Return whether a batch task has ended, and its agent was lost before it reported why.

    The task cannot be running, so it may run again without waiting for the agent.
    """
    is_lost = status.state == states.TASK_UNREACHABLE
    return is_lost and attempt.reported in states.TERMINAL and job.type == BATCH and job.spec.rerun


def _on_unknown_task(s: State, framework: Framework, status: TaskStatus) -> None:
    task_id, agent_id = status.task_id.value, status.agent_id.value
    if task_id not in framework.stale:
        if status.state in states.TERMINAL or status.state == states.TASK_UNKNOWN:
            framework.orphans.pop(task_id, None)
        else:
            framework.orphans[task_id] = agent_id
        s.sweep_soon(framework)
    elif status.state in states.TERMINAL:
        s.set_stale(framework, task_id, None)
        s.sweep_soon(framework)
    elif not outcomes.has_ended(status) and status.state != states.TASK_KILLING:
        attempts.kill(framework, task_id, agent_id)


def _on_progress(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    before = attempt.ran, attempt.healthy, attempt.dying, attempt.lost_s
    if outcomes.has_ended(status):
        attempt.lost_s, attempt.kill_sent = attempt.lost_s or s.now.wall_s, False
    else:
        attempt.lost_s = 0.0
        if status.state == states.TASK_RUNNING and not attempt.ran:
            unfit.on_running(job, attempt)
            attempt.ran, attempt.deadline_s = True, runs.deadline_s(s, job, attempt)
            attempt.deadline_s = attempt.deadline_s and attempt.deadline_s + status.extra_seconds
        if attempt.ran and status.extended_limit_seconds > attempt.extended_s:
            runs.extend(s, job, attempt, status.extended_limit_seconds)
        attempt.dying |= status.state == states.TASK_KILLING
        if status.HasField("healthy"):
            attempt.healthy = status.healthy
    _track_loans(s, job, attempt, status)
    if status.reason == TaskStatus.REASON_CONTAINER_LIMITATION:
        s.log(job, f"instance {attempt.index}: {shortened(status.message, MAX_MESSAGE)}")
    _set_message(attempt, status)
    attempt.warning = shortened(_warning_in(status), MAX_MESSAGE) or attempt.warning
    _notify_follower(s, job)
    _notify_owner(s, job, attempt, status)
    health.on_status(s, job, attempt, status)
    attempt.was_ready |= attempt.ready
    if changed := before != (attempt.ran, attempt.healthy, attempt.dying, attempt.lost_s):
        s.save(job, attempt)
    if changed or not attempt.confirmed or attempt.reported != status.state:
        s.wake(job)
    framework = s.frameworks[attempt.framework_id]
    is_first = attempt.reported is None
    filled = framework.vacancies.pop((job, attempt.index), None) if is_first else None
    if filled or before[-1] != attempt.lost_s:
        s.demand_changed(framework)
    attempt.confirmed, attempt.reported = True, status.state
    if status.state == states.TASK_KILLING and status.reason == TaskStatus.REASON_AGENT_DRAINING:
        gangs.on_drain(s, job, attempt)


def _warning_in(status: TaskStatus) -> str:
    if status.reason == TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY:
        return f"out of memory: {status.message}"
    if status.reason == TaskStatus.REASON_CONTAINER_LIMITATION:
        return status.message
    return status.warning or _gpu_warnings(status)


def _gpu_warnings(status: TaskStatus) -> str:
    return ". ".join(filter(None, (status.idle_gpus.message, status.gpu_intrusion)))


def _notify_owner(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    if status.HasField("blocking_since_time"):
        notifications.on_blocking(s, job, status.warning, status.blocking_since_time)
    if status.HasField("idle_gpus"):
        notifications.on_idle(s, job, attempt, status.idle_gpus)
    if status.gpu_intrusion:
        notifications.on_gpu_intrusion(s, job, attempt, status.gpu_intrusion)


def _notify_follower(s: State, job: Job) -> None:
    """Wake the client of an attached run, for a change of a task that is not stored."""
    if job.submission is not None and job.submission.is_attached:
        s.ledger.touch(job.submission)


def _set_message(attempt: Attempt, status: TaskStatus) -> None:
    """Set the message that `job status` shows for a live attempt."""
    attempt.wait_reason = shortened(status.wait_reason, MAX_MESSAGE)
    is_well = attempt.ready and not status.failed_probes
    if attempt.wait_reason:
        attempt.message = attempt.wait_reason
    elif warnings := _gpu_warnings(status):
        attempt.message = shortened(warnings, MAX_MESSAGE)
    elif attempt.paused:
        attempt.message = shortened(f"lends its CPUs {status.pause.message}".strip(), MAX_MESSAGE)
    elif status.reason != TaskStatus.REASON_RECONCILIATION or is_well:
        attempt.message = "" if is_well else shortened(status.message, MAX_MESSAGE)
    if status.sidecar_exits not in attempt.message:
        parts = filter(None, (attempt.message, status.sidecar_exits))
        attempt.message = shortened("; ".join(parts), MAX_MESSAGE)


def _track_loans(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    """Track how long a task has lent its CPUs, so that loans do not use up its `timeout`."""
    paused = status.state == states.TASK_RUNNING and status.pause.paused
    total_s = max(attempt.paused_s, status.pause.total_seconds)
    if attempt.paused and not status.HasField("pause"):
        # Statuses such as TASK_KILLING and TASK_UNREACHABLE have no loan information. Assume that
        # the loan lasted until now.
        total_s += s.now_s - attempt.pause_reported_s
    if (paused, total_s) != (attempt.paused, attempt.paused_s):
        s.wake(job)
    attempt.paused, attempt.paused_s, attempt.pause_reported_s = paused, total_s, s.now_s


def _with_cause(s: State, attempt: Attempt, status: TaskStatus) -> TaskStatus:
    """Return a terminal status with the real cause of a kill, such as a timeout."""
    if outcomes.is_overdue(status):
        return _TIMED_OUT
    if status.state != states.TASK_KILLED or attempt.stopping or not outcomes.is_fault(status):
        return status
    if attempt.overdue_s <= s.now.wall_s:
        return _TIMED_OUT
    if status.reason == TaskStatus.REASON_RECONCILIATION and not outcomes.is_unhealthy(status):
        return _INTERRUPTED
    return status


def _describe(status: TaskStatus) -> str:
    text = " ".join(status.message.split()) or outcomes.describe_status(status)
    is_over_quota = any(each.name == "disk" for each in status.limitation.resources)
    return f"{text}; raise --disk" if is_over_quota else text


def _on_end(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    attempts.remove(s, job, attempt)
    attempt.reported_end_s = status.timestamp
    if attempt.is_revoked and states.is_preempted(status):
        attempt.stopping = ""  # Show the master's message, which names the preemptor.
    reported, status = status, _with_cause(s, attempt, trails.on_end(s, job, attempt, status))
    status = unfit.on_end(s, job, attempt, status)
    is_dropped = status.state == states.TASK_DROPPED and not outcomes.is_handed_back(status)
    if is_dropped and (problem := volumes.creation_failure(s, job, attempt)):
        # Count a failed volume creation as a task failure, so that retries back off. Each failed
        # operation makes the agent re-register.
        status = TaskStatus(state=states.TASK_FAILED, message=problem)
    attempt.reported = status.state
    text = attempt.note or _describe(status)
    if outcomes.is_maintenance(status):
        text = f"Its agent was drained or stopped: {text}"
    attempt.message = f"{shortened(text, MAX_MESSAGE)} (on {agent_name(attempt.host)})"
    if attempt.ran and (states.is_preempted(status) or outcomes.is_maintenance(status)):
        notifications.on_preemption(s, job, attempt, "was preempted", text)
    exited = status.HasField("exit_status") or status.state == states.TASK_FINISHED
    code = int(outcomes.code_of(status)) if exited or status is _TIMED_OUT else None
    attempts.record_end(s, job, attempt, _ENDINGS.get(status.state, "lost"), code)
    if reported.signalled not in job.ended[-1]["message"]:
        job.ended[-1]["message"] += f"; {shortened(reported.signalled, MAX_MESSAGE)}"
    if status is _TIMED_OUT and reported.HasField("exit_status"):
        status = TaskStatus(exit_status=reported.exit_status, signalled=reported.signalled)
        status.MergeFrom(_TIMED_OUT)
    if outcomes.is_handed_back(status):
        # The agent refused the task because the agent is unhealthy, draining or stopping. Delay the
        # retry, so that the cell state has time to show that the agent accepts no tasks.
        job.pace.not_before_s = s.now_s + ELSEWHERE_S
    if (run := gangs.run_of(job, attempt)) is not None:
        gangs.on_end(s, job, run, attempt, status)
    elif attempt.is_requeued:
        attempts.retry(s, job, attempt, attempt.failures)
    elif not attempt.stopping:
        (runs if job.type == BATCH else services).on_end(s, job, attempt, status)
    results.record(s, job, attempt, status)
    results.record_usage(s, job, attempt, reported)
    results.record_files(s, job, attempt, reported)
    if job.type != BATCH:
        vacancies.keep_place(s, job, attempt)


def _resume_denied(s: State, framework: Framework, count: int) -> None:
    """Wake up to `count` jobs that are backing off after the master denied their launches."""
    denied = (job for job in framework.active_watchers() if job.pace.is_denied)
    paused = (job for job in denied if job.pace.not_before_s > s.now_s)
    for job in heapq.nsmallest(count, paused, key=precedence):
        job.pace.not_before_s = s.now_s
        s.wake(job)


def on_result(s: State, framework: Framework, link: Link, result: CommitResult) -> None:
    """Apply the result of a commit."""
    if (commit := link.commits.settle(result)) is None or (job := s.jobs.get(commit.job)) is None:
        return
    was_denied, ahead = job.pace.is_denied, 0
    if result.rejections:
        own, denied = precedence(job), (j for j in framework.active_watchers() if j.pace.is_denied)
        ahead = sum(precedence(each) < own for each in denied)
    job.pace.on_result(result, link.session.cell(), ahead, s.now_s)
    if was_denied and result.launched:
        # Each successful launch wakes two more denied jobs, so that a long queue resumes quickly.
        _resume_denied(s, framework, 2)
    if job.type != BATCH and not result.rejections:
        # If a launch succeeds on an agent where the master rejected one before, retry the other
        # agents that had the same rejection. Otherwise all instances would go to this one agent.
        job.pace.on_accepted(commit.claimed)
    s.wake(job)
    # If the master rejects a commit as a whole, retry its tasks instead of failing them. The
    # exception is an error that points at one task, such as an invalid member of a gang.
    blames_tasks = not result.reason or result.field.startswith("claims[")
    for rejection in result.rejections:
        if (attempt := job.attempts.get(rejection.task_id)) is None:
            continue
        volumes.on_rejected(s, job, attempt)
        if rejection.reason == Rejection.INVALID and blames_tasks:
            _on_end(s, job, attempt, TaskStatus(state=states.TASK_ERROR, message=rejection.message))
        else:
            attempts.remove(s, job, attempt)
            if (run := gangs.run_of(job, attempt)) is not None:
                gangs.abort(s, job, run)
            else:
                attempts.retry(s, job, attempt, attempt.failures)
        s.journal.seal()


def on_inverse_offers(s: State, framework: Framework, link: Link, event: Event) -> None:
    """Move services away before maintenance, a drain or a revocation."""
    offers: dict[str, InverseOffer] = {}
    for offer in event.inverse_offers.inverse_offers:
        if (asked := asked_back(offer)) is None:
            offers[offer.agent_id.value] = offer
        else:
            _on_revocation(s, framework, asked)
    # Accepting a drain's inverse offer makes the master wait for this framework to stop its tasks.
    # For maintenance, the response tells the operator whether the agent will be empty.
    accepts = {agent_id: not offer.draining for agent_id, offer in offers.items()}
    for task_id, job in framework.tasks.items() if offers else ():
        attempt = job.attempts[task_id]
        if (agent_id := attempt.agent_id) not in offers:
            continue
        is_drain = offers[agent_id].draining
        if is_drain:
            deadline_s = offers[agent_id].unavailability.start.nanoseconds / 1e9
            notifications.on_drain(s, job, attempt, deadline_s)
            _notify_follower(s, job)
            s.journal.seal()
            # A batch job that a service waits for is labelled as a service, so the master would not
            # wait for that job if this framework declined.
            accepts[agent_id] |= job.type == BATCH
        if evictions.needs_notice(job, attempt) if is_drain else is_movable(job):
            accepts[agent_id] |= is_drain
            job.vacating = True
            s.wake(job)
        elif not is_drain and (job.type == BATCH or job.spec.task.is_pinned):
            accepts[agent_id] = False
    for agent_id, offer in offers.items():
        filters = _DRAIN_FILTERS if offer.draining else None
        link.session.answer_inverse([offer.id.value], accepts[agent_id], filters)


def _on_revocation(s: State, framework: Framework, asked: AskedBack) -> None:
    """Record a revocation on the attempts that it affects.

    The inverse offer is left unanswered, so that the master rescinds it if the revocation is
    cancelled.
    """
    reason = shortened(asked.reason, MAX_MESSAGE)
    for task_id in asked.task_ids:
        if (job := framework.tasks.get(task_id)) is None:
            continue
        what = f"may be preempted in {format_duration(max(0, asked.deadline_s - s.now.wall_s))}"
        notifications.on_preemption(s, job, job.attempts[task_id], what, reason)
        job.attempts[task_id].notice = f"About to be preempted: {reason}", asked.deadline_s
        _notify_follower(s, job)
        s.journal.seal()
        if evictions.needs_notice(job, job.attempts[task_id]):
            job.attempts[task_id].revocation = Revocation(asked.offer_id, asked.deadline_s, reason)
            job.vacating = True
            s.wake(job)


def on_rescind(s: State, framework: Framework, offer_id: str) -> None:
    """Cancel a revocation whose inverse offer is rescinded before the deadline."""
    for job in (each for each in dict.fromkeys(framework.tasks.values()) if each.vacating):
        for revocation in (each.revocation for each in job.attempts.values() if each.revocation):
            is_early = s.now.wall_s < revocation.deadline_s - _CLOCK_ERROR_S
            if revocation.offer_id == offer_id and is_early:
                # Wait briefly before cancelling. The master shrinks a revocation by rescinding the
                # inverse offer and sending a new one.
                revocation.called_off_s = s.now_s + evictions.MARGIN_S
                s.wake(job)
