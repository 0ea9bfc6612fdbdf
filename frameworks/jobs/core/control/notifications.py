"""Decide when to notify a job's owner.

A notification is stored in the same atomic write as its cause, or as the entry in `notified` that
prevents a repetition. A failover therefore neither loses an event nor reports the event again.
"""

from __future__ import annotations

import math
from typing import Final

from frameworks.jobs.core.control import attempts, outages
from frameworks.jobs.core.control import notification_texts as texts
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.spec.notify import SILENT, Notify
from frameworks.jobs.core.state.outbox import Notification
from frameworks.jobs.core.state.records import Attempt, Job, Run, Version
from frameworks.jobs.core.state.state import MAX_MESSAGE, State
from frameworks.jobs.core.state.submission import Submission
from mesos_py.base.human_units import format_duration
from mesos_py.errors import InvalidValue, shortened
from mesos_py.model.drains import is_deadline
from mesos_py.notifications import channels
from mesos_py.security.logins.names import account_of
from mesos_py.v1.types_pb2 import IdleGpus

# The warning comes when this share of the time limit is left, or earlier to give _MIN_LEAD_S.
_LEAD_SHARE: Final = 0.1
_MIN_LEAD_S: Final = 600.0
# The master can cancel a revocation. A preemption this long after the notice counts as a new one.
_PREEMPTION_S: Final = 3600.0
# The master repeats the notice of a drain every second, and does not announce a cancellation.
_DRAIN_NOTICE_S: Final = 10.0
# Tasks that are lost within this time after a report belong to the same outage.
_OUTAGE_S: Final = 3600.0
# How often to repeat that a run waits for its outputs.
_AWAITED_OUTPUTS_S: Final = 86400.0
_ENDINGS: Final = {"succeeded": "has succeeded", "failed": "has failed"}


def route(s: State, version: Version) -> tuple[str, str]:
    """Return the channel's name and the mail address for a job. Raises InvalidValue."""
    return _route(
        s, version.spec.notify, account_of(version.owner) or version.owner or version.user
    )


def _route(s: State, notify: Notify, owner: str) -> tuple[str, str]:
    channel, address = channels.route(s.outbox.channels, notify.via, notify.to, owner)
    return channel.name, address


def on_ran(s: State, job: Job, attempt: Attempt) -> None:
    """Report the start of a run's first task."""
    if "start" in job.spec.notify.on and _mark(s, job, attempt, "start", -math.inf):
        _post(s, job, job.runs[attempt.run], "has started", [f"Host: {attempt.host}"])


def on_run_end(s: State, job: Job, run: Run) -> None:
    """Report the result of a run. The caller stores the run."""
    # If the run is requeued, its events are reported again.
    run.notified = None
    is_doomed = run.submission is not None and run.submission.cancel_cause == "dependency"
    on = job.spec.notify.on
    if "end" in on or ("fail" in on and (run.state == "failed" or is_doomed)):
        details = texts.results(run, is_array=_is_array(job, run))
        _post(s, job, run, _ENDINGS.get(run.state, "was cancelled"), details)


def on_preemption(s: State, job: Job, attempt: Attempt, what: str, reason: str) -> None:
    """Report a coming preemption, or a preemption that came without notice."""
    since_s = max(attempt.start_s, s.now.wall_s - _PREEMPTION_S)
    if "preempt" in job.spec.notify.on and _mark(s, job, attempt, "preempt", since_s):
        _warn(s, job, attempt, what, f"Reason: {reason}")


def on_drain(s: State, job: Job, attempt: Attempt, deadline_s: float) -> None:
    """Report a drain's deadline once, even without `notify`, if the deadline may stop a task."""
    ends_s = attempt.overdue_s + job.spec.kill_grace_s
    if not is_deadline(deadline_s) or ends_s <= deadline_s:
        return
    moment = texts.moment(deadline_s)
    text = f"Will be stopped at {moment}: its agent is being drained"
    attempt.notice = text, s.now.wall_s + _DRAIN_NOTICE_S
    # A service moves by itself. The event includes the deadline, so that a new one is reported too.
    is_wanted = job.type == BATCH and bool(s.outbox.channels)
    if is_wanted and _mark(s, job, attempt, f"drain {deadline_s:.0f}", -math.inf):
        detail = "Reason: its agent is being drained, and that is the operator's deadline"
        _warn(s, job, attempt, f"will be stopped at {moment}", detail)


def on_blocking(s: State, job: Job, text: str, since_s: float) -> None:
    """Report that an owner's work keeps another user waiting, even without `notify`.

    One message covers all of the owner's jobs. Each of them records the report, so that a new
    leader does not repeat it for a wait that began, at `since_s`, before the report.
    """
    owner = job.current.owner or job.current.user
    jobs = [each for each in s.jobs.values() if (each.current.owner or each.current.user) == owner]
    reports = filter(None, ((each.notified or {}).get("blocking") for each in jobs))
    if not s.outbox.channels or any(since_s <= reported_s for reported_s, _ in reports):
        return
    for each in (each for each in jobs if each.attempts):
        each.notified = (each.notified or {}) | {"blocking": [s.now.wall_s, 0.0]}
        s.save(each)
    run = next((job.runs[a.run] for a in job.attempts.values() if a.run in job.runs), None)
    _post(s, job, run, "keeps another user waiting", [text], is_warning=True)


def on_idle(s: State, job: Job, attempt: Attempt, idle: IdleGpus) -> None:
    """Report idle GPUs. If the master may reclaim them, do so even without `notify`."""
    if idle.HasField("reclaim_time"):
        event, what, is_wanted = "reclaim", "may lose its idle GPUs", bool(s.outbox.channels)
    else:
        event, what, is_wanted = "idle", "has idle GPUs", "idle" in job.spec.notify.on
    if is_wanted and _mark(s, job, attempt, event, idle.since_time):
        advice = f". To keep the GPUs, use one before {texts.moment(idle.reclaim_time)}"
        _warn(s, job, attempt, what, idle.message + advice * (event == "reclaim"))


def on_gpu_intrusion(s: State, job: Job, attempt: Attempt, text: str) -> None:
    """Report outside use of a task's GPUs, even without `notify`, but once for each task."""
    if s.outbox.channels and _mark(s, job, attempt, "intrusion", attempt.start_s):
        _warn(s, job, attempt, "shares a GPU with work outside the cluster", text)


def on_lost_outputs(s: State, job: Job, run: Run, text: str, *, is_new: bool = False) -> None:
    """Store a warning about a run's outputs, and report the first one, even without `notify`."""
    text = shortened(text, MAX_MESSAGE)
    if (is_new or not run.outputs_warning) and s.outbox.channels:
        _post(s, job, run, "has lost outputs", [f"Reason: {text}"], is_warning=True)
    run.outputs_warning = text
    s.save(job, run)
    if run.submission is not None:
        run.submission.outputs_warning = text
        s.ledger.save(run.submission)


def on_awaited_outputs(s: State, job: Job, run: Run, reason: str) -> None:
    """Report a wait for an agent with outputs, even without `notify`, because it has no end."""
    last_s = (run.notified or {}).get("outputs", [-math.inf])[0]
    if s.outbox.channels and s.now.wall_s >= last_s + _AWAITED_OUTPUTS_S:
        run.notified = (run.notified or {}) | {"outputs": [s.now.wall_s, 0.0]}
        s.save(job, run)
        _post(s, job, run, "waits for an unreachable agent", [f"It {reason}"], is_warning=True)


def on_removed_results(s: State, submission: Submission, text: str) -> None:
    """Report that a full disk has cost a submission its results, even if its job is deleted."""
    if not s.outbox.channels:
        return
    owner, job = submission.owner or submission.user, s.ledger.job_of(submission)
    subject = f"{submission.number} ({shortened(submission.name, 60)})"
    title, body = texts.message(
        subject,
        str(submission.number),
        owner,
        "has lost results",
        [f"Reason: {text}"],
        s.now.wall_s,
    )
    new = Notification(submission.job, submission.job_id, owner, title, body)
    _send(s, new, job.spec.notify if job else SILENT, submission.owner, is_warning=True)


def watch_time_limits(s: State, job: Job) -> None:
    """Report a task that nears its time limit, or set a timer for that moment."""
    for each in job.attempts.values() if "time_limit" in job.spec.notify.on else ():
        limit_s = each.extended_s or job.versions.get(each.version, job.current).spec.timeout_s
        if not (limit_s and each.confirmed and each.is_up):
            continue
        lead_s = max(_LEAD_SHARE * limit_s, min(_MIN_LEAD_S, limit_s / 2))
        is_near = attempts.is_due(s, job, each.overdue_s - lead_s)
        if is_near and _mark(s, job, each, "time_limit", each.start_s, limit_s):
            left = format_duration(max(0, round(each.overdue_s - s.now.wall_s)))
            command = f"mesos-py job extend {texts.handle(job, job.runs[each.run])} 1h"
            _warn(s, job, each, f"reaches its time limit in {left}", f"To add time: {command}")
            s.journal.seal()


def watch_outages(s: State, job: Job) -> None:
    """Report a wait for an unreachable agent, even without `notify`, because it has no end."""
    if not (s.outbox.channels and (lost := outages.awaited(job))):
        return
    latest, notified = max(lost, key=lambda each: each.lost_s), job.notified or {}
    if "unreachable" in notified and latest.lost_s < notified["unreachable"][0] + _OUTAGE_S:
        return
    job.notified = notified | {"unreachable": [latest.lost_s, 0.0]}
    s.save(job)
    run = job.runs.get(latest.run)
    details = [
        f"Host: {latest.host}",
        "The task may still be running there. If so, it continues when the agent returns.",
        f"To run it again now: {outages.owner_command(texts.handle(job, run))}",
        f"If the machine will not return, an operator runs: {outages.operator_command(latest)}",
    ]
    _post(s, job, run, "waits for an unreachable agent", details, is_warning=True)
    s.journal.seal()


def on_tried(s: State, taken: Notification, problem: str) -> None:
    """Apply the result of a try to send. `problem` is empty after a success."""
    is_last = s.outbox.settle(taken, s.now_s, is_sent=not problem)
    if problem and is_last:
        _give_up(s, taken, f"channel {taken.channel!r}: {problem}")
    elif not problem and (job := _job_of(s, taken)) is not None and job.undelivered:
        job.undelivered = ""
        s.save(job)
    s.journal.seal()


def _is_array(job: Job, run: Run | None) -> bool:
    return run is not None and run.instances > 1 and not job.versions[run.version].spec.task.gang


def _mark(
    s: State, job: Job, attempt: Attempt, event: str, since_s: float, limit_s: float = 0.0
) -> bool:
    """Record an event as reported, and return whether the event is new.

    An event is new if it has a longer time limit than in the last report. Except in an array, an
    event is also new if its cause began, at `since_s`, after the last report.
    """
    run = job.runs.get(attempt.run)
    if attempt.stopping or (attempt.run and (run is None or run.end_s is not None)):
        return False
    holder = run or job
    if (last := (holder.notified or {}).get(event)) is not None:
        reported_s, reported_limit_s = last
        # A warning that precedes a kill must also come for an index that goes idle hours later.
        is_once = _is_array(job, run) and event != "reclaim"
        if limit_s <= reported_limit_s and (since_s <= reported_s or is_once):
            return False
    holder.notified = (holder.notified or {}) | {event: [max(s.now.wall_s, since_s), limit_s]}
    s.save(job, run)
    return True


def _warn(s: State, job: Job, attempt: Attempt, what: str, detail: str) -> None:
    run, details = job.runs.get(attempt.run), [detail, f"Host: {attempt.host}"]
    if _is_array(job, run):
        details.append(f"Index: {attempt.index}. Other indices may be affected too.")
    _post(s, job, run, what, details, is_warning=True)


def _post(
    s: State, job: Job, run: Run | None, what: str, details: list[str], *, is_warning: bool = False
) -> None:
    owner = job.current.owner or job.current.user
    title, body = texts.compose(job, run, owner, what, details, s.now.wall_s)
    new = Notification(job.name, job.id, owner, title, body)
    _send(s, new, job.spec.notify, job.current.owner, is_warning=is_warning)


def _send(
    s: State, new: Notification, notify: Notify, principal: str | None, *, is_warning: bool
) -> None:
    try:
        new.channel, new.address = _route(s, notify, account_of(principal) or new.owner)
        problem = s.outbox.add(new, s.now_s, is_warning=is_warning)
    except InvalidValue as error:
        problem = error.message
    if problem:
        _give_up(s, new, problem)


def _job_of(s: State, notification: Notification) -> Job | None:
    job = s.jobs.get(notification.job)
    return job if job is not None and job.id == notification.job_id else None


def _give_up(s: State, notification: Notification, reason: str) -> None:
    s.outbox.on_failure(notification, reason)
    if (job := _job_of(s, notification)) is not None:
        job.undelivered = f"the notification {notification.title!r} was not sent: {reason}"
        s.log(job, job.undelivered)
