"""Track the health of a service's instances, and restart the instances that stay unhealthy.

An agent kills only an instance that never passes its check. The scheduler decides about later
failures, because only the scheduler can see whether the other instances fail too.
"""

from __future__ import annotations

import math
from typing import Final

from frameworks.jobs.core.control import attempts
from frameworks.jobs.core.state.records import Attempt, Job, Wait
from frameworks.jobs.core.state.state import State
from mesos_py.config.types import duration_text
from mesos_py.v1.types_pb2 import TaskStatus

# How far apart instances may notice that a shared dependency has failed or returned, in addition
# to the check's interval and timeout.
_SKEW_S: Final = 5.0
_SPARED: Final = "is unhealthy, but is not restarted until another instance passes its health check"


def on_status(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    """Record since when a live attempt has been well or unhealthy.

    A failed probe or a sidecar's exit leaves an instance in discovery, but restarts its
    `update.stable_for` period. Otherwise, a version that fails soon after its start would replace a
    working version.
    """
    before = attempt.ready_since_s, attempt.unhealthy_since_s, attempt.sidecar_failures
    is_well = attempt.ready and not status.failed_probes
    if status.sidecar_exits and _is_on_trial(job, attempt):
        is_well &= not status.sidecar_down
        if status.sidecar_exits != attempt.sidecar_exits:
            attempt.sidecar_exits, attempt.ready_since_s = status.sidecar_exits, math.inf
            # Exits before the instance is ready are normal for a sidecar that needs the server.
            attempt.sidecar_failures += attempt.ready and attempt.was_ready and attempt.confirmed
    attempt.ready_since_s = min(attempt.ready_since_s, s.now_s) if is_well else math.inf
    is_kept = status.failed_probes and not (attempt.healthy or attempt.lost_s)
    attempt.unhealthy_since_s = min(attempt.unhealthy_since_s, s.now_s) if is_kept else math.inf
    if before != (attempt.ready_since_s, attempt.unhealthy_since_s, attempt.sidecar_failures):
        s.wake(job)


def _is_on_trial(job: Job, attempt: Attempt) -> bool:
    # Exempt the stable version, so that a failing sidecar cannot hold up a rollback or a drain.
    return not attempt.proven and (job.stable is None or job.stable.revision != attempt.revision)


def restart_unhealthy(s: State, job: Job) -> None:
    """Kill the instances that have been unhealthy for `health.restart_after`.

    If no instance is ready, the cause is probably shared, such as a database. One instance then
    restarts as a trial, and the others keep running until some instance passes its check.
    """
    unwell = [a for a in job.attempts.values() if a.unhealthy_since_s < math.inf or a.note]
    if not unwell:
        return
    live = [each for each in job.attempts.values() if not (each.lost_s or each.stopping)]
    well_s = min((each.ready_since_s for each in live), default=math.inf)
    # Instances that are starting or awaiting a restart already serve as the trial.
    needs_trial = not job.retries and all(
        each.confirmed and (each.was_ready or each in unwell) and not each.dying for each in live
    )
    for attempt in unwell:
        health = job.version_of(attempt).spec.task.health
        if health is None or attempt.stopping or attempt.lost_s or not attempt.confirmed:
            continue
        if not attempt.dying:
            due_s = attempt.unhealthy_since_s + health.restart_after_s
            if well_s < math.inf or not needs_trial:
                # Restart only after another instance has passed probes while this one failed.
                lag_s = health.check.interval_seconds + health.check.timeout_seconds + _SKEW_S
                due_s = max(due_s, max(well_s, attempt.unhealthy_since_s) + lag_s)
            if due_s <= s.now_s:
                _condemn(s, job, attempt, health.restart_after_s)
                needs_trial = False
            elif due_s < math.inf:
                s.wake(job, due_s)
            elif health.restart_after_s < math.inf:
                job.waits.append(Wait(0, [(attempt.index, attempt.index)], _SPARED))
        if attempt.note and not attempt.kill_sent:
            attempts.send_kill(s, job, attempt)


def _condemn(s: State, job: Job, attempt: Attempt, wait_s: float) -> None:
    """Mark an attempt to be killed. Unlike with `attempts.stop`, its end counts as a failure."""
    text = f"Unhealthy for longer than health.restart_after ({duration_text(wait_s)})"
    attempt.dying, attempt.note = True, f"{text}: {attempt.message or 'its check fails'}"
    s.save(job, attempt)
    s.journal.seal()
