"""The conditions that `after` sets for a service. `parents` has those for a batch job."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.security.authorization.actions import Action

# A change of the ACLs can reveal a parent.
_RECHECK_S: Final = 60.0


def find_parent(s: State, version: Version, name: str) -> Job | None:
    """Return a job that the version's owner may view."""
    parent = s.jobs.get(name)
    if parent is None or not s.owner_of(version).may(Action.VIEW_FRAMEWORKS, parent.current.user):
        return None
    return parent


def obstacle(s: State, job: Job) -> str:
    """Return what a service still waits for, and wake it when that job changes."""
    if job.update is not None and job.update.deployment:
        problems = ((each.name, "is being deployed") for each in _deploying_parents(s, job))
    else:
        problems = ((n, _problem(find_parent(s, job.current, n))) for n in job.spec.after)
    for name, problem in problems:
        if problem:
            watch(s, job, name)
            return f"after: job {name!r} {problem}"
    return ""


def watch(s: State, job: Job, name: str) -> None:
    """Wake a job when the job of this name changes."""
    s.dependents.setdefault(name, {})[job] = None
    s.wake(job, s.now_s + _RECHECK_S)


def matching(s: State, version: Version, names: Sequence[str]) -> Iterator[Job]:
    """Yield the other visible jobs that have one of the names, or are in such a Marathon group."""
    prefixes = tuple(f"{each}/" for each in names)
    for name in s.jobs if names else ():
        is_named = name != version.spec.name and f"{name}/".startswith(prefixes)
        if is_named and (parent := find_parent(s, version, name)):
            yield parent


def _deploying_parents(s: State, job: Job) -> Iterator[Job]:
    """Yield what a deployment from /v2 waits for. Marathon's dependencies only order steps."""
    for parent in matching(s, job.current, job.spec.after):
        update = None if parent.stopped else parent.update
        if update is not None and (update.active or update.state == "failed"):
            yield parent


def _problem(parent: Job | None) -> str:
    if parent is None:
        return "does not exist"
    if parent.type == BATCH:
        return f"is a {parent.type} job"
    ready = {each.index for each in parent.attempts.values() if each.ready}
    if parent.stopped or len(ready) < max(1, parent.instances):
        return "is not ready"
    return "is updating" if parent.update is not None and parent.update.active else ""
