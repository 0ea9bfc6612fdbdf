"""Handle the requests that resume a stopped job, start a manual run or repeat part of a run."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Any, Final

from frameworks.jobs.core.api import access, changes
from frameworks.jobs.core.api.changes import Outcome
from frameworks.jobs.core.control import (
    dependencies,
    dependents,
    nights,
    outages,
    parents,
    runs,
    trails,
)
from frameworks.jobs.core.control.nights import time_text
from frameworks.jobs.core.placement import repeats
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.spec.schedule import Cron
from frameworks.jobs.core.spec.task import parse_variables
from frameworks.jobs.core.state.records import Job, Run
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.store import encode
from frameworks.jobs.core.submissions import reruns
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.task_input import upload_name
from mesos_py.security.caller import Caller

MAX_RUN_ENV_BYTES: Final = 4096
_VARIABLE: Final = "MESOS_PY_SCHEDULED_TIME"
_FIELD: Final = "scheduled_time"
_FORMS: Final = "must be a date such as 2030-01-31, or a time such as 2030-01-31T02:30:00Z"
_END_S: Final = datetime(3000, 1, 1, tzinfo=UTC).timestamp()


def start(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Resume a stopped job, and add a run to a batch job."""
    if isinstance(given := body.get("env", {}), dict) and _VARIABLE in given:
        reason = "is set by the scheduler; choose its value with --scheduled-time"
        raise InvalidValue("env", _VARIABLE, reason)
    env = parse_variables("env", given)
    access.require_launch(s, caller, job.current)
    if job.type != BATCH:
        if env:
            raise InvalidValue("env", min(env), "applies only to a batch job")
        fields.refuse(body, (_FIELD, "repeat", "failed"), "applies only to a batch job")
        return changes.install(s, caller, job, job.current, "apply", resume=True)
    if fields.boolean("failed", body.get("failed", False)):
        fields.refuse(body, ("env", _FIELD, "repeat"), "cannot be combined with failed")
        return _rerun_failed(s, caller, job)
    if (held := repeats.held_runs(s, job)) and not (env or body.keys() & {_FIELD, "repeat"}):
        return _continue(s, job, held)
    time_s, warnings = None, []
    if "repeat" in body:
        fields.refuse(body, (_FIELD,), "cannot be combined with repeat")
        earlier = _stored_run(job, body["repeat"])
        time_s, env = earlier.scheduled_s, earlier.env | env
        if earlier.times > 1:
            count = f"run {earlier.number} stands for {earlier.times} times"
            warnings.append(f"{count}; this repeats the last, and --scheduled-time names another")
    elif _FIELD in body:
        time_s = _parse_time(s, job, body[_FIELD])
    _check_run(s, job, env)
    _require_uploads(s, job)
    if job.stopped:
        changes.resume_job(s, caller, job)
    is_other_night = time_s not in (None, job.last_run and job.last_run.scheduled_s)
    is_backfill = is_other_night and bool(dependents.find(s, job))
    warnings += _apply_overlap(s, job, is_backfill)
    run = _add_run(s, job, time_s, warnings)
    run.env, run.backfill = env, is_backfill
    return Outcome(run=run.number, warnings=warnings, details={_FIELD: run.scheduled_s})


def requeue_unreachable(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Run a batch job's tasks on unreachable agents again, without waiting for those agents."""
    if job.type != BATCH:
        raise InvalidValue("type", job.type, "only the tasks of a batch job can be requeued")
    access.require_launch(s, caller, job.current)
    if lost := [each for each in job.attempts.values() if each.lost_s]:
        s.log(job, changes.by("unreachable tasks given up", caller))
        outages.requeue(s, job, lost)
    run = max((each.run for each in lost), default=None)
    count = len(lost) + trails.stop_waiting(s, job)
    return Outcome(bool(count), run, details={"count": count})


def _rerun_failed(s: State, caller: Caller, job: Job) -> Outcome:
    if (run := job.last_run) is None:
        raise Conflict(f"job {job.name!r} has no runs")
    if chosen := reruns.unsuccessful(job, run):
        rerun(s, caller, job, run, chosen)
    warnings = [] if chosen else [f"run {run.number} has no failed indices"]
    details: dict[str, object] = {_FIELD: run.scheduled_s, "count": chosen.bit_count()}
    return Outcome(bool(chosen), run.number, warnings, details)


def rerun(s: State, caller: Caller, job: Job, run: Run, chosen: int) -> None:
    """Validate and queue a rerun of the ended indices in the index set `chosen`."""
    reruns.check(job, run, chosen)
    _require_uploads(s, job)
    if job.is_over and not job.is_as_submitted:
        access.require_bytes(s, job, job.current, 0)
    if run.submission is not None and run.submission.end_s is not None:
        access.require_queue_space(s, run.submission, job.current)
    reruns.rerun(s, job, run, chosen)
    if job.stopped:
        changes.resume_job(s, caller, job)


def _require_uploads(s: State, job: Job) -> None:
    """Raise Conflict if the master has deleted the files of a job that had ended."""
    # Pinned uploads are never deleted, and a master that lacks one copies it from another master.
    if not job.pins:
        require_uploads(s, f"job {job.name!r}", job.current.user, job.current.uploads)


def require_uploads(s: State, what: str, user: str, digests: Iterable[str]) -> None:
    """Raise Conflict if the master has listed its uploads, and lacks one of these."""
    stored = s.stored_uploads
    if stored is not None and any(upload_name(user, each) not in stored for each in digests):
        raise Conflict(f"{what}: the master has deleted its uploaded files; submit it again")


def _continue(s: State, job: Job, held: list[Run]) -> Outcome:
    """Resume the runs that were put on hold by a registry restore, instead of adding a run."""
    repeats.release(s, job)
    s.wake(job)
    warnings = [f"run {run.number} continues from its restored state" for run in held]
    s.log(job, "; ".join(warnings))
    return Outcome(run=held[-1].number, warnings=warnings, details={_FIELD: held[-1].scheduled_s})


def _check_run(s: State, job: Job, env: dict[str, str]) -> None:
    if (size := len(encode(env))) > MAX_RUN_ENV_BYTES:
        raise InvalidValue("env", f"{size} bytes", f"must be at most {MAX_RUN_ENV_BYTES}")
    if env or not job.is_charged:
        access.require_bytes(s, job, job.current, size)
    if secret := env.keys() & job.current.secret_env.keys():
        raise InvalidValue("env", min(secret), "is also in secret_env")
    if len(job.active_runs) >= runs.MAX_ACTIVE_RUNS:
        raise Conflict(f"job {job.name!r} already has {runs.MAX_ACTIVE_RUNS} active runs")


def _apply_overlap(s: State, job: Job, is_backfill: bool) -> list[str]:
    """Apply `schedule.overlap` to the active runs, and return warnings about the effect."""
    if not (active := job.active_runs):
        return []
    names = f"run{'s' * (len(active) > 1)} {', '.join(str(run.number) for run in active)}"
    overlap = job.spec.schedule and job.spec.schedule.overlap
    if overlap not in ("replace", "allow") and (is_backfill or job.spec.wait_for_dependents):
        return [f"the new run waits for {names} and the jobs that follow to end"]
    if overlap != "replace":
        return _describe_overlap(s, job, names)
    for run in active:
        runs.end(s, job, run, "stopped", "replaced by `job start`")
    return [f'the new run stops {names}, because schedule.overlap is "replace"']


def _describe_overlap(s: State, job: Job, names: str) -> list[str]:
    """Return warnings about a new run that overlaps the active runs listed in `names`."""
    if job.spec.schedule and job.spec.schedule.overlap == "skip":
        warnings = [f'the new run waits for {names} to end, because schedule.overlap is "skip"']
    else:
        warnings = [f"the new run starts beside the active {names}"]
    if following := dependents.find(s, job):
        warnings.append(
            f"job {following[0].name!r} will run only once, after the last of these runs; "
            f"with wait_for_dependents = true in job {job.name!r}, it runs after each"
        )
    return warnings


def _add_run(s: State, job: Job, time_s: float | None, warnings: list[str]) -> Run:
    """Start a manual run, and add warnings about its scheduled time and its parent jobs."""
    inherited_s = parents.time_s(s, job)
    if time_s is None:
        time_s = float(int(s.now.wall_s)) if inherited_s is None else inherited_s
    elif time_s > s.now.wall_s:
        warnings.append(f"the scheduled time {time_text(time_s)} is in the future")
    problems = parents.problems(s, job)
    for each in problems:
        outcome = "the new run waits for it" if each.is_busy else "the new run starts anyway"
        warnings.append(f"{each.fact}; {outcome}")
    if not problems and inherited_s is not None:
        if time_s != inherited_s:
            warnings.append(f"after: the latest results are for {time_text(inherited_s)}")
        elif not parents.obstacles(s, job):
            # Mark the parents' results as used, so that they do not trigger a second run.
            parents.mark_used(s, job)
    run = runs.start(s, job, "start", time_s)
    run.needs_parents = bool(job.current.parents) and all(each.is_busy for each in problems)
    if reason := dependencies.hold(s, job, run):
        warnings.append(f"{reason}; the new run waits for it")
    return run


def _stored_run(job: Job, given: object) -> Run:
    number = fields.integer("repeat", given, 1, 2**53)
    if number not in job.runs:
        kept = f"has runs {', '.join(map(str, job.runs))}" if job.runs else "has no runs"
        raise NotFound("run", str(number), f"job {job.name!r} {kept}")
    return job.runs[number]


def _parse_time(s: State, job: Job, given: object) -> float:
    """Convert a Unix time, an ISO 8601 time or a date to Unix time in whole seconds."""
    if isinstance(given, str):
        time_s = _parse_text(s, job, given)
    elif isinstance(given, int | float) and not isinstance(given, bool):
        time_s = given
    else:
        raise InvalidValue(_FIELD, given, _FORMS)
    if not 0 < time_s < _END_S:
        raise InvalidValue(_FIELD, given, "must be from 1970 to 2999")
    return float(int(time_s))


def _parse_text(s: State, job: Job, given: str) -> float:
    sources = sorted(parents.sources(s, job, job), key=lambda each: each.name)
    scheduled = [each for each in sources if each.spec.schedule]
    # Accept the " UTC" suffix, so that times can be copied from `job status`.
    text = given.strip().replace(" UTC", "Z")
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise InvalidValue(_FIELD, given, _FORMS) from None
    if not 1970 <= moment.year < 3000:
        raise InvalidValue(_FIELD, given, "must be from 1970 to 2999")
    if scheduled and len(text) <= len("2030-01-31"):
        return max(_time_on(each, moment.date(), given) for each in scheduled)
    zone = moment.tzinfo or (_zone_of(scheduled[0]) if scheduled else UTC)
    return moment.replace(tzinfo=zone).timestamp()


def _zone_of(job: Job) -> tzinfo:
    times = job.spec.schedule and job.spec.schedule.times
    return times.zone if isinstance(times, Cron) else UTC


def _time_on(job: Job, day: date, given: str) -> float:
    """Return the job's scheduled time on a day. Raises InvalidValue unless there is exactly one."""
    days = day, day + timedelta(days=1)
    start_s, end_s = (datetime.combine(each, time(), _zone_of(job)).timestamp() for each in days)
    last_s = nights.last_time_s(job, end_s - 1)
    if last_s is None or last_s < start_s:
        amount = "no time"
    elif (nights.last_time_s(job, last_s - 1) or -1) >= start_s:
        amount = "several times"
    else:
        return last_s
    reason = f"the schedule of job {job.name!r} has {amount} on that date; add the time of day"
    raise InvalidValue(_FIELD, given, reason)
