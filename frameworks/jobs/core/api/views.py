"""The JSON views of a job."""

from __future__ import annotations

import heapq
from itertools import pairwise
from typing import Any

from frameworks.jobs.core.api import coarse_states, definitions, waits
from frameworks.jobs.core.control import attempts, dependencies, triggers
from frameworks.jobs.core.placement import adoption, repeats
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Attempt, Job, Run, Update, Version
from frameworks.jobs.core.state.results import describe_files
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from frameworks.jobs.core.submissions import progress
from frameworks.jobs.core.submissions.progress import JobProgress
from frameworks.jobs.core.templates import refreshes
from mesos_py.model.run_states import RunState

type Json = dict[str, Any]


def summary(s: State, job: Job) -> Json:
    """Return a job's row in the job list."""
    version, spec, stable, live = job.current, job.spec, job.stable, job.attempts.values()
    # An instance that is out of contact may be dead, although discovery still lists it.
    known = (each for each in live if each.ready and not progress.is_out_of_contact(s, each))
    ready = len({(each.run, each.index) for each in known})
    last_run = job.last_run
    next_s, runs = triggers.next_time_s(job), JobProgress(s, job)
    return {
        "name": job.name,
        "type": job.type,
        "submission": job.submission and job.submission.number,
        "owner": version.owner,
        "role": version.role,
        "user": version.user,
        "labels": spec.labels,
        "priority": spec.priority,
        "preemptible": spec.preemptible,
        "pausable": job.is_pausable(version),
        "version": version.number,
        "stable_version": stable and stable.number,
        "state": _state(job, runs, ready, next_s),
        "run_state": _run_state(job, runs, next_s),
        "run_counts": runs.counts(),
        "instances": job.instances,
        "resources": {name: milli / 1000 for name, milli in spec.task.size.scalars.items()},
        "timeout": spec.timeout_s,
        "limit_time": max(filter(None, map(limit_time, live)), default=None),
        "on_hold": job.submission is not None and job.submission.is_held,
        "running": sum(each.ran and not each.lost_s for each in live),
        "paused_instances": sum(each.paused for each in live),
        "ready": ready,
        "waiting": waits.count(s, job),
        "update": job.update and _update(job, job.update),
        "last_run": last_run and _run(runs, last_run),
        "last_result": job.last_result,
        "after": list(spec.after),
        "schedule": spec.schedule and str(spec.schedule.times),
        "next_run_time": next_s,
        "last_success_time": job.last_success_s,
        "failures": job.totals.get("failures", 0),
        **{f"{each}_runs": job.totals.get(each, 0) for each in ("failed", "missed", "skipped")},
        **({"warning": text} if (text := _warning(s, job)) else {}),
        **({"results": left} if (left := _results(job)) else {}),
    }


def _results(job: Job) -> str:
    submission = job.submission
    return describe_files(submission) if submission and submission.end_s is not None else ""


def _warning(s: State, job: Job) -> str:
    found = [refreshes.describe_problems(job), job.undelivered]
    if (run := job.last_run) is not None:
        found += [run.outputs_warning, run.image_warning]
    if s.rewind.id:
        found.append(repeats.describe(s, job) if job.type == BATCH else adoption.describe(job))
    return "; ".join(filter(None, found))


def status(s: State, job: Job, limit: int) -> Json:
    """Return a job's summary, its first `limit` tasks, its runs and why its instances wait."""
    live = job.attempts.values()
    first = heapq.nsmallest(limit, live, key=lambda each: (each.run, each.index, each.start_s))
    frameworks = {each.framework_id for each in live} | {each["framework_id"] for each in job.ended}
    if job.wants and (own := s.find_framework(job.current)) is not None:
        frameworks.add(own.id)
    return summary(s, job) | {
        "tasks": [_task(s, job, each) for each in first],
        "task_count": len(live),
        "addresses": s.addresses.describe(job),
        "ended": [_ended_task(job, each) for each in reversed(job.ended)],
        "runs": _runs(s, job),
        "waits": waits.describe(s, job),
        "blocked": waits.is_blocked(s, job),
        "failed_dependency": dependencies.failure(s, job) or None,
        "task_prefix": job.task_prefix,
        "framework_ids": sorted(frameworks),
        **(origin_of(job.submission) if job.submission else {}),
    }


def origin_of(submission: Submission) -> Json:
    """Return the keys that say what a submission runs, without the empty ones."""
    keys = "command", "grid", "git", "rerun_of"
    return {key: value for key in keys if (value := getattr(submission, key))}


def history(s: State, job: Job, versions: list[Version]) -> Json:
    """Return the given versions, the runs and the events, newest first."""
    diffs = {new: definitions.diff(old, new) for old, new in pairwise(versions)}
    return {
        "versions": [
            {
                "version": each.number,
                "time": each.time_s,
                "author": each.author,
                "cause": each.cause,
                "stable": each.stable,
                "diff": diffs.get(each, []),
            }
            for each in reversed(versions)
        ],
        "runs": _runs(s, job),
        "events": job.events[::-1],
    }


def _run_state(job: Job, runs: JobProgress, next_s: float | None) -> RunState | None:
    """Return the state of a job's unfinished runs, or else of its last run.

    Return None for a service, and for a job between runs, whose `state` says what comes next.
    """
    if (state := runs.state) is not None:
        return state
    is_suspended = job.spec.paused or (job.stopped and job.current.has_trigger)
    if is_suspended or next_s is not None or (last_run := job.last_run) is None:
        return None
    return runs.of(last_run).state


def _state(job: Job, runs: JobProgress, ready: int, next_s: float | None) -> str:
    if job.deleting:
        return "deleting"
    if job.stopped:
        return "stopping" if job.attempts else "stopped"
    if job.type != BATCH:
        if job.update is not None and job.update.active:
            return "updating"
        return "running" if ready >= job.instances else "degraded"
    if job.active_runs:
        known = progress.foremost(each.last_known_state for each in runs.unfinished)
        return coarse_states.of_active_job(known)
    if job.spec.paused:
        return "paused"
    if next_s is not None:
        return "scheduled"
    return "waiting" if (last_run := job.last_run) is None else last_run.state


def _update(job: Job, update: Update) -> Json:
    revision, live = job.current.revision, job.attempts.values()
    return {
        "version": update.version,
        "first_version": update.first_version,
        "state": update.state,
        "message": update.message,
        "updated": len({a.index for a in live if a.revision == revision and a.proven and a.ready}),
        "outdated": len({a.index for a in live if a.revision != revision and a.ready}),
        "failures": update.failures,
        "start_time": update.start_s,
        "end_time": update.end_s,
    }


def _runs(s: State, job: Job) -> list[Json]:
    runs = JobProgress(s, job)
    return [_run(runs, each) for each in reversed(job.runs.values())]


def _run(runs: JobProgress, run: Run) -> Json:
    listed = sum(high - low + 1 for low, high in run.failed_indices)
    return {
        "run": run.number,
        "version": run.version,
        "state": run.state,
        "run_state": None if run.times else runs.of(run).state,
        "has_launched": run.has_begun,
        "cause": run.cause,
        "scheduled_time": run.scheduled_s,
        "start_time": run.start_s,
        "end_time": run.end_s,
        "instances": run.instances,
        "succeeded": run.succeeded,
        "failed": run.failed,
        "failed_indices": waits.indices_text(run.failed_indices) + ",..." * (listed < run.failed),
        "message": run.message,
        "times": run.times or 1,
        "restarts": run.restarts,
        "backfill": run.backfill,
        "image_digest": run.image_digest or None,
    }


def limit_time(attempt: Attempt) -> float | None:
    """Return the Unix time at which an attempt reaches its time limit, which loans postpone."""
    return attempt.deadline_s + attempt.paused_s if attempt.deadline_s else None


def _ended_task(job: Job, task: Json) -> Json:
    run, ending = task["run"], task["state"]
    state = run and progress.ended_task_state(job, task["task_id"], run, task["index"], ending)
    return task | {"run_state": state}


def _task(s: State, job: Job, attempt: Attempt) -> Json:
    state = coarse_states.of_task(progress.last_known_state(job, attempt), attempt)
    version, update = job.version_of(attempt), job.update
    trying = update is not None and not update.promoted and not attempt.stopping
    ports = list(zip(version.spec.task.ports, attempt.ports, strict=True))
    paused_s = attempt.paused_s + (s.now_s - attempt.pause_reported_s if attempt.paused else 0.0)
    return attempts.describe(attempt, state) | {
        "run_state": progress.task_state(s, job, attempt),
        "paused_seconds": round(paused_s, 3),
        "version": version.number,
        "ready": attempt.ready,
        "canary": trying and version is job.current,
        "ports": {port.name: number for port, number in ports},
        "tcp_ports": {p.name: p.container or n for p, n in ports if n and "tcp" in p.protocols},
        "limit_time": limit_time(attempt),
    }
