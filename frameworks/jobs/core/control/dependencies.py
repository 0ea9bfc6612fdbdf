"""Dependencies between jobs (the `after` field) that involve a service.

For example, a web service lists a database migration in `after`. The service's update then waits
until the migration's current definition has succeeded. Conversely, if a batch job lists a service,
the batch job's tasks wait until the service is ready. A service never triggers a run.

In both cases, the listed job is called a *gate*. See `parents` for dependencies between two batch
jobs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from frameworks.jobs.core.control import rollbacks
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, Run, Version
from frameworks.jobs.core.state.state import State
from mesos_py.security.authorization.actions import Action

# How often a waiting job checks again, because an ACL change can make a parent visible.
_RECHECK_S: Final = 60.0


def find_parent(s: State, version: Version, name: str) -> Job | None:
    """Return the named job, or None if it is missing or hidden from the version's owner."""
    parent = naming.referent(s, version, name)
    if parent is None or not s.owner_of(version).may(Action.VIEW_FRAMEWORKS, parent.current.user):
        return None
    return parent


def gates_of(s: State, version: Version) -> tuple[str, ...]:
    """Return the names of the dependencies that delay a job but never trigger a run ("gates").

    The type of a missing dependency is unknown, so that dependency is a gate only if the job's
    current version lists it in `gates`.
    """
    spec, job = version.spec, naming.job_of(s, version)
    if spec.schedule:
        return spec.after

    def is_gate(name: str) -> bool:
        if (parent := find_parent(s, version, name)) is None:
            return job is not None and name in job.current.gates
        return (parent.type == BATCH) != (spec.type == BATCH)

    return tuple(filter(is_gate, spec.after))


def obstacle(s: State, job: Job) -> str:
    """Return why a service's update must wait, and wake the service when its dependency changes."""
    return _first(s, job, _update_problems(s, job))


def hold(s: State, job: Job, run: Run) -> str:
    """Return why a run must wait for a service, and wake the job when that service changes."""
    return _first(s, job, _run_problems(s, job, run))


def holds_update(gate: Job, job: Job) -> bool:
    """Return whether the update of the service `job` must wait for the batch job `gate`."""
    return bool(_batch_problem(gate)) and not _is_restart(job)


def _is_restart(job: Job) -> bool:
    """Return whether an update only restarts the instances, without a new job definition."""
    if job.update is None or job.update.fresh or (stable := job.stable) is None:
        return False
    return rollbacks.same_release(stable, job.current)


def failure(s: State, job: Job) -> str:
    """Describe a failed batch job that directly or indirectly blocks this job's update or run."""
    queue, known = [job], {job}
    for child in queue:
        for name in _awaited(s, child, is_first=child is job):
            if (parent := find_parent(s, job.current, name)) is None or parent in known:
                continue
            if parent.type == BATCH and (problem := _failed_run(parent)):
                return f"after: job {name!r} {problem}"
            known.add(parent)
            queue.append(parent)
    return ""


def _awaited(s: State, job: Job, *, is_first: bool) -> list[str]:
    """Return the names of the jobs that keep a job from proceeding."""
    if job.update is not None:
        is_waiting = job.update.state == "waiting"
        return [name for name, problem in _update_problems(s, job) if problem and is_waiting]
    if not (job.active_runs or is_first or has_run_current(job)):
        return job.current.parents
    idle = (run for run in job.active_runs if not job.has_tasks(run))
    return [name for run in idle for name, problem in _run_problems(s, job, run) if problem]


def _first(s: State, job: Job, problems: Iterator[tuple[str, str]]) -> str:
    for name, problem in problems:
        if problem:
            watch(s, job, name)
            return f"after: job {name!r} {problem}"
    return ""


def _update_problems(s: State, job: Job) -> Iterator[tuple[str, str]]:
    is_deployment = job.update is not None and job.update.deployment
    if is_deployment:
        yield from ((each.name, "is being deployed") for each in _deploying_parents(s, job))
    passed = gates_of(s, job.current) if _is_restart(job) else ()
    for name in (each for each in job.spec.after if each not in passed):
        if (parent := find_parent(s, job.current, name)) is not None and parent.type == BATCH:
            yield name, _batch_problem(parent)
        elif not is_deployment:
            yield name, _service_problem(parent)


def _run_problems(s: State, job: Job, run: Run) -> Iterator[tuple[str, str]]:
    # Scheduled runs and runs that have begun do not wait for a service's update. Otherwise an
    # unpromoted canary could block a nightly backup, or halt an array halfway.
    may_update = run.cause == "schedule" or run.has_begun
    for name in job.current.gates:
        yield name, _service_problem(find_parent(s, job.current, name), may_update=may_update)


def watch(s: State, job: Job, name: str) -> None:
    """Wake `job` when the job called `name` changes."""
    parent = naming.referent(s, job.current, name)
    s.dependents.setdefault(parent.name if parent else name, {})[job] = None
    s.wake(job, s.now_s + _RECHECK_S)


def matching(s: State, version: Version, names: Sequence[str]) -> Iterator[Job]:
    """Yield the jobs that `names` refers to, either directly or through a Marathon group.

    Skip the version's own job, and the jobs that the version's owner may not see.
    """
    prefixes = tuple(f"{each}/" for each in names)
    for name in s.jobs if names else ():
        is_named = name != version.spec.name and f"{name}/".startswith(prefixes)
        if is_named and (parent := find_parent(s, version, name)):
            yield parent


def _deploying_parents(s: State, job: Job) -> Iterator[Job]:
    """Yield the unfinished apps in earlier steps of the job's Marathon deployment."""
    own = job.update
    assert own is not None
    for other in s.jobs.values() if own.step > 0 else ():
        update = other.update
        if update is None or update.deployment != own.deployment or own.step <= update.step:
            continue
        if update.step < 0 or (not other.stopped and (update.active or update.state == "failed")):
            yield other


def _service_problem(parent: Job | None, *, may_update: bool = False) -> str:
    if parent is None:
        return "does not exist"
    if parent.type == BATCH:
        return "is a batch job, but a job with a schedule can wait only for services"
    ready = {each.index for each in parent.attempts.values() if each.ready}
    if parent.stopped or len(ready) < max(1, parent.instances):
        return "is not ready"
    is_updating = parent.update is not None and parent.update.active
    return "is updating" if is_updating and not may_update else ""


def _batch_problem(parent: Job) -> str:
    name, result = parent.name, _result(parent)
    is_good = result is not None and result.state == "succeeded"
    # Once the parent has succeeded, ignore its active scheduled runs. If those runs always overlap,
    # the service would otherwise wait forever.
    if active := [run for run in parent.active_runs if not (is_good and run.cause == "schedule")]:
        return f"has not finished run {active[0].number}; see `mesos-py job status {name}`"
    if result is None:
        return f"has not run version {parent.current.number}; `mesos-py job start {name}` runs it"
    return _failed_run(parent)


def _failed_run(job: Job) -> str:
    """Describe why a batch job's current definition failed. Return "" if a run is active."""
    if job.active_runs or (run := _result(job)) is None or run.state == "succeeded":
        return ""
    what = "failed" if run.state == "failed" else "was stopped"
    advice = f"apply a corrected file, or use `mesos-py job start {job.name}`"
    return f"{what} in run {run.number} ({run.message}); {advice}"


def has_run_current(job: Job) -> bool:
    """Return whether the job's last ended run used the current revision and instance count."""
    return _result(job) is not None


def _result(job: Job) -> Run | None:
    """Return the job's last ended run if it used the current revision and instance count."""
    ended = (run for run in reversed(job.runs.values()) if run.end_s is not None and not run.times)
    if (run := next(ended, None)) is None or run.instances != job.spec.instances:
        return None
    revision = job.current.revision
    if (version := job.versions.get(run.version)) is not None:
        return run if version.revision == revision else None
    # The run's version was pruned, so infer whether the run used the current revision. A revision
    # has the number of the version that introduced it. The revision must therefore be at most
    # `run.version`, and every later version must still have that revision.
    later = (each for each in job.versions.values() if each.number > run.version)
    return run if revision <= run.version and all(e.revision == revision for e in later) else None
