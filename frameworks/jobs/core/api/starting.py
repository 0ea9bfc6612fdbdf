"""Handle the requests that resume a stopped job or start a manual run."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from frameworks.jobs.core.api import access, changes, requeuing, scheduled_times
from frameworks.jobs.core.api.changes import Outcome, preview
from frameworks.jobs.core.api.inputs import is_dry
from frameworks.jobs.core.api.previews import texts
from frameworks.jobs.core.api.previews.jobs import name_of
from frameworks.jobs.core.control import (
    dependencies,
    dependents,
    parents,
    runs,
)
from frameworks.jobs.core.control.nights import time_text
from frameworks.jobs.core.placement import repeats
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.spec.task import parse_variables
from frameworks.jobs.core.state.records import Job, Run
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.store import encode
from mesos_py.base.human_units import counted, listed
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.security.caller import Caller

MAX_RUN_ENV_BYTES: Final = 4096
_VARIABLE: Final = "MESOS_PY_SCHEDULED_TIME"
_FIELD: Final = scheduled_times.FIELD


def start(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Resume a stopped job, and add a run to a batch job."""
    if isinstance(given := body.get("env", {}), dict) and _VARIABLE in given:
        reason = "is set by the scheduler; choose its value with --scheduled-time"
        raise InvalidValue("env", _VARIABLE, reason)
    env = parse_variables("env", given)
    access.require_launch(s, caller, job.current)
    adds_run = fields.boolean("run", body.get("run", True))
    if job.type != BATCH:
        if env:
            raise InvalidValue("env", min(env), "applies only to a batch job")
        fields.refuse(body, (_FIELD, "repeat", "failed"), "applies only to a batch job")
        if is_dry(body):
            starts = f"this would start {counted(job.instances, 'instance')} of {name_of(job)}"
            return preview([starts if job.stopped else f"{name_of(job)} is not stopped"])
        return changes.install(s, caller, job, job.current, "apply", resume=True)
    if not adds_run:
        fields.refuse(body, ("env", _FIELD, "repeat", "failed"), "applies only to a new run")
        return _resume(s, caller, job, body)
    if fields.boolean("failed", body.get("failed", False)):
        fields.refuse(body, ("env", _FIELD, "repeat"), "cannot be combined with failed")
        return requeuing.rerun_failed(s, caller, job, body)
    if (held := repeats.held_runs(s, job)) and not (env or body.keys() & {_FIELD, "repeat"}):
        return _continue(s, job, held, body)
    if job.is_as_submitted:
        return requeuing.continue_submission(s, caller, job, body)
    return _start_run(s, caller, job, body, env)


def _start_run(
    s: State, caller: Caller, job: Job, body: Mapping[str, Any], env: dict[str, str]
) -> Outcome:
    time_s, warnings = None, []
    if "repeat" in body:
        fields.refuse(body, (_FIELD,), "cannot be combined with repeat")
        earlier = _stored_run(job, body["repeat"])
        time_s, env = earlier.scheduled_s, earlier.env | env
        if earlier.times > 1:
            count = f"run {earlier.number} stands for {earlier.times} times"
            warnings.append(f"{count}; this repeats the last, and --scheduled-time names another")
    elif _FIELD in body:
        time_s = scheduled_times.parse(s, job, body[_FIELD])
    _check_run(s, job, env)
    requeuing.require_job_uploads(s, job)
    is_other_night = time_s not in (None, job.last_run and job.last_run.scheduled_s)
    is_backfill = is_other_night and bool(dependents.find(s, job))
    warnings += _overlap_warnings(s, job, is_backfill) + _input_warnings(s, job, time_s)
    if is_dry(body):
        return preview(_describe_run(s, job, time_s), warnings)
    if job.stopped:
        changes.resume_job(s, caller, job)
    for each in _replaced_runs(job):
        runs.end(s, job, each, "stopped", "replaced by `job start`")
    run = _add_run(s, job, time_s, warnings)
    run.env, run.backfill = env, is_backfill
    return Outcome(run=run.number, warnings=warnings, details={_FIELD: run.scheduled_s})


def _resume(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Let the schedule or the parents of a stopped batch job start runs again."""
    if not job.current.has_trigger:
        raise Conflict(f"job {job.name!r} has neither a schedule nor `after`, so nothing resumes")
    if is_dry(body):
        resumes = f"this would let {name_of(job)} run at its next trigger, and start no run now"
        return preview([resumes if job.stopped else f"{name_of(job)} is not stopped"])
    if changed := job.stopped:
        changes.resume_job(s, caller, job)
        # Results that arrived while the job was stopped must not start a run either.
        if parents.would_trigger(s, job, job.current):
            parents.mark_used(s, job)
    return Outcome(changed)


def _describe_run(s: State, job: Job, time_s: float | None) -> list[str]:
    number, tasks = max(job.runs, default=0) + 1, counted(job.spec.instances, "task")
    when = "" if time_s is None else f", for {time_text(time_s)}"
    lines = [f"this would start run {number} of {name_of(job)} with {tasks}{when}"]
    replaced = {each.number for each in _replaced_runs(job)}
    lines += texts.stopped_tasks(s, (e for e in job.attempts.values() if e.run in replaced))
    if names := [repr(each.name) for each in dependents.find(s, job) if not each.stopped]:
        lines.append(f"if the run succeeds, it can start job {listed(names)}")
    return lines + requeuing.describe_resuming(job)


def _continue(s: State, job: Job, held: list[Run], body: Mapping[str, Any]) -> Outcome:
    """Resume the runs that were put on hold by a registry restore, instead of adding a run."""
    warnings = [f"run {run.number} continues from its restored state" for run in held]
    if is_dry(body):
        return preview([f"this would release {name_of(job)} from the hold of a restore"], warnings)
    repeats.release(s, job)
    s.wake(job)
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


def _replaced_runs(job: Job) -> list[Run]:
    """Return the active runs that a new run stops."""
    return job.active_runs if job.spec.schedule and job.spec.schedule.overlap == "replace" else []


def _overlap_warnings(s: State, job: Job, is_backfill: bool) -> list[str]:
    """Return warnings about the effect of `schedule.overlap` on a new run and the active runs."""
    if not (active := job.active_runs):
        return []
    names = f"run{'s' * (len(active) > 1)} {', '.join(str(run.number) for run in active)}"
    overlap = job.spec.schedule and job.spec.schedule.overlap
    if overlap not in ("replace", "allow") and (is_backfill or job.spec.wait_for_dependents):
        return [f"the new run waits for {names} and the jobs that follow to end"]
    if overlap != "replace":
        return _describe_overlap(s, job, names)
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


def _input_warnings(s: State, job: Job, time_s: float | None) -> list[str]:
    """Return warnings about a manual run's scheduled time and its parent jobs."""
    inherited_s, warnings = parents.time_s(s, job), []
    if time_s is not None and time_s > s.now.wall_s:
        warnings.append(f"the scheduled time {time_text(time_s)} is in the future")
    problems = parents.problems(s, job)
    for each in problems:
        outcome = "the new run waits for it" if each.is_busy else "the new run starts anyway"
        warnings.append(f"{each.fact}; {outcome}")
    if not problems and inherited_s is not None and time_s not in (None, inherited_s):
        warnings.append(f"after: the latest results are for {time_text(inherited_s)}")
    return warnings


def _add_run(s: State, job: Job, time_s: float | None, warnings: list[str]) -> Run:
    """Start a manual run, and add a warning if it must wait for a service."""
    inherited_s, problems = parents.time_s(s, job), parents.problems(s, job)
    if time_s is None:
        time_s = float(int(s.now.wall_s)) if inherited_s is None else inherited_s
    if time_s == inherited_s and not (problems or parents.obstacles(s, job)):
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
