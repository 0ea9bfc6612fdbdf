"""Add and prune the versions of a job."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import Final

from frameworks.jobs.core.control import service_ports
from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.core.spec.job import SERVICE
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.errors import InvalidValue

MAX_VERSIONS: Final = 10
# Marathon clients identify a version by its time in milliseconds.
_MIN_GAP_S: Final = 0.002


def add(s: State, job: Job, version: Version, cause: str, author: str | None) -> None:
    """Make a new object the job's current version. Revision 0 stands for a new revision."""
    version.number = job.current.number + 1 if job.versions else 1
    version.revision = version.revision or version.number
    version.time_s = max(s.now.wall_s, job.current.time_s + _MIN_GAP_S if job.versions else 0)
    version.cause, version.author = cause, author
    version.service_ports = service_ports.assign(s, job, version)
    version.stable, version.uploads = False, version.spec.task.uploads
    s.sweep_frameworks_of(job)
    job.versions[version.number] = version
    s.save(job, version)
    s.log(job, f"version {version.number}: {cause}" + (f" by {author}" if author else ""))
    prune(s, job)
    s.wake(job)


def with_current_count(job: Job, version: Version) -> Version:
    """Copy an earlier version for a rollback, which does not undo scaling."""
    if job.type == SERVICE and job.spec.instances != version.spec.instances:
        document = {**version.document, "instances": job.spec.instances}
        # The version's volume or labels may not allow that count.
        with contextlib.suppress(InvalidValue):
            parse_job(document)
            return replace(version, document=document)
    return replace(version)


def previous(job: Job) -> Version | None:
    """Return the newest stable version that differs in more than its count."""

    def content(each: Version) -> object:
        return each.revision, each.document | ({"instances": 0} if job.type == SERVICE else {})

    others = (v for v in reversed(job.versions.values()) if content(v) != content(job.current))
    return next((each for each in others if each.stable), None)


def prune(s: State, job: Job, limit: int = MAX_VERSIONS) -> None:
    """Delete the oldest versions beyond the limit, except those in use or needed to roll back."""
    if (excess := len(job.versions) - limit) <= 0:
        return
    kept = {job.current, job.stable, previous(job)}
    kept.update(job.versions[run.version] for run in job.active_runs)
    kept.update(map(job.version_of, job.attempts.values()))
    unused = [each for each in job.versions.values() if each not in kept]
    # The cap keeps the write small.
    for version in unused[: min(excess, MAX_VERSIONS)]:
        s.erase(job, job.versions.pop(version.number))
