"""The phases of an update: waiting, canaries, rolling, and its outcome or rollback."""

from __future__ import annotations

from collections.abc import Collection

from frameworks.jobs.core.control import dependencies, rollbacks, versions
from frameworks.jobs.core.control.rollout import NO_AGENT
from frameworks.jobs.core.control.successors import PREPARING
from frameworks.jobs.core.spec.job import SYSTEM
from frameworks.jobs.core.state.records import Job, Update, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.templates import inputs
from mesos_py.config.types import duration_text


def begin(s: State, job: Job, *, fresh: bool, is_rollback: bool) -> None:
    """Start an update to the job's current version, replacing any earlier update."""
    fresh |= job.update is None or (job.update.fresh and not job.update.promoted)
    update = Update(job.current.number, "waiting", s.now.wall_s, fresh=fresh)
    update.first_version, stable = update.version, job.stable
    if is_rollback or (not fresh and stable and stable.revision == job.current.revision):
        update.state, update.promoted, update.is_rollback = "rolling", True, is_rollback
    _replace(s, job, update)


def _replace(s: State, job: Job, update: Update) -> None:
    job.update, update.resets_backoff = update, True
    job.suspects.clear()
    s.save(job, update)
    s.wake(job)


def enter(s: State, job: Job, state: str, message: str | None = None) -> None:
    """Move the update to another state."""
    update = job.update
    assert update is not None
    update.state, update.best = state, -1
    update.promoted |= state == "rolling"
    update.end_s = None if update.active else s.now.wall_s
    if message is not None:
        update.message = message
    s.save(job, update)
    s.wake(job)
    details = f": {message}" if message else ""
    s.log(job, f"update to version {update.version}: {state.replace('_', ' ')}{details}")


def advance(s: State, job: Job, indices: Collection[int]) -> None:
    """Advance the update to its next phase, or fail it, based on the state of the instances."""
    update, policy = job.update, job.spec.update
    assert update is not None
    if update.state in ("complete", "rolled_back", "halted", "cancelled"):
        return
    if update.state == "waiting":
        if not dependencies.obstacle(s, job):
            tries_first = policy.canary and job.stable is not None and not update.fresh
            enter(s, job, "canary" if tries_first else "rolling")
        return
    revision, live = job.current.revision, job.attempts.values()
    done = len(
        {a.index for a in live if a.revision == revision and a.counts and a.index in indices}
    )
    goal = len(indices) if update.promoted else min(policy.canary, len(indices))
    known = all(each.confirmed for each in live)
    if _awaits_exits(job, update) or done > update.best or not known or done >= goal > 0:
        update.best, update.progress_s = max(done, update.best), s.now_s
    if update.active and update.failures >= policy.failures:
        _fail(s, job, f"{update.failures} of the new tasks failed; the last: {update.message}")
    elif update.active and (problem := _failing_instance(job)):
        _fail(s, job, problem)
    elif not known:
        update.best = -1
    elif done >= goal and (indices or job.type != SYSTEM):
        _succeed(s, job, update, indices)
    elif update.state == "awaiting_promotion":
        enter(s, job, "canary")
    elif update.active:
        _check_deadline(s, job, update, f"{done} of {goal} instances are updated")


def _failing_instance(job: Job) -> str:
    """Describe a new instance that fails although its task keeps running, or return ""."""
    limit, revision = job.spec.update.failures, job.current.revision
    # During a rollback, the failed probes may stem from the text that was just replaced.
    is_rollback = job.update is not None and job.update.state == "rolling_back"
    for each in job.attempts.values():
        is_new = each.revision == revision and not (each.proven or each.stopping)
        if is_new and each.sidecar_failures >= limit:
            return f"a sidecar of instance {each.index} keeps exiting: {each.sidecar_exits}"
        if is_new and each.has_reloaded and each.healthy is False and not is_rollback:
            return f"instance {each.index} became unhealthy after a reload: {each.message}"
    return ""


def deadline_warnings(version: Version) -> list[str]:
    """Warn if `update.deadline` cuts short the `health.grace` that a job file sets."""
    health, policy = version.spec.task.health, version.spec.update
    if health is None or "grace" not in version.document["health"]:
        return []
    if policy.deadline_s >= (needed_s := health.start_s + policy.stable_s):
        return []
    return [
        f"update.deadline: an update fails after {duration_text(policy.deadline_s)}, but an "
        f"instance that uses all of health.grace needs {duration_text(needed_s)} to become stable; "
        "raise or remove the deadline"
    ]


def _awaits_exits(job: Job, update: Update) -> bool:
    """Return whether old instances have been shutting down since the previous scheduling round.

    Their drain time and grace period are not the new version's fault, so they do not count towards
    the update's deadline.
    """
    was_waiting, revision = update.awaits_exits, job.current.revision
    update.awaits_exits = any(
        each.stopping and not each.lost_s and each.revision != revision
        for each in job.attempts.values()
    )
    return was_waiting


def _check_deadline(s: State, job: Job, update: Update, progress: str) -> None:
    deadline_s = job.spec.update.deadline_s
    if s.now_s < update.progress_s + deadline_s:
        s.wake(job, update.progress_s + deadline_s)
        return
    health = job.spec.task.health
    unready = "pass their health check" if health else "start"
    cause = update.message if update.failures else f"new instances did not {unready} in time"
    new = [each for each in job.attempts.values() if each.revision == job.current.revision]
    if health and not update.failures and any(a.ran and a.healthy is None for a in new):
        grace = duration_text(health.check.grace_period_seconds)
        cause += f"; update.deadline ended before health.grace ({grace})"
    slow = next((a for a in new if a.message and not (a.counts or a.stopping)), None)
    if slow is not None and not update.failures:
        cause += f"; instance {slow.index}: {slow.message}"
    if any(each.lost_s for each in job.attempts.values()):
        cause = "an instance is unreachable"
    if job.wants or job.pace.limit or job.pace.refusals:
        cause = job.pace.limit or "an instance found no room"
    if any(each.reason == NO_AGENT for each in job.waits):
        cause = NO_AGENT
    if wait := next((each for each in job.waits if each.reason.startswith(PREPARING)), None):
        cause = f"instance {wait.indices[0][0]} {wait.reason}"
    cause = job.current.denial or inputs.obstacle(s, job, job.current) or cause
    _fail(s, job, f"no progress for {duration_text(deadline_s)}: {progress}; {cause}")


def _succeed(s: State, job: Job, update: Update, indices: Collection[int]) -> None:
    if not update.promoted:
        state = "awaiting_promotion" if job.spec.update.manual else "rolling"
        if update.state == "failed":
            update.failures = 0
        if update.state != state:
            enter(s, job, state, "")
        return
    version = job.current
    if indices and not version.stable:
        version.stable = True
        s.save(job, version)
        # The next scheduling round stops the old instances that were kept for a rollback.
        s.wake(job)
    for each in job.attempts.values():
        is_managed = each.index in indices or job.type != SYSTEM
        if not each.lost_s and (
            each.stopping or (is_managed and each.revision != version.revision)
        ):
            return
    if update.state == "rolling_back":
        enter(s, job, "rolled_back")
    else:
        enter(s, job, "complete", "")


def _fail(s: State, job: Job, reason: str) -> None:
    update, stable = job.update, job.stable
    assert update is not None
    if update.is_rollback:
        enter(s, job, "halted", f"the rollback failed: {reason}")
    elif stable is None or stable.revision == job.current.revision or not job.spec.update.rollback:
        enter(s, job, "failed", reason)
    else:
        update.promoted, update.is_rollback, update.failures = True, True, 0
        enter(s, job, "rolling_back", reason)
        versions.add(s, job, rollbacks.restored(job, stable), "automatic rollback", None)
        _replace(s, job, update)
