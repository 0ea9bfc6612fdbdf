"""Add and prune the versions of a job."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import rollbacks, service_ports
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State

MAX_VERSIONS: Final = 10
# The minimum gap between version timestamps. Marathon clients identify a version by its time in
# milliseconds, so the times must differ.
_MIN_GAP_S: Final = 0.002


def add(s: State, job: Job, version: Version, cause: str, author: str | None) -> None:
    """Add `version` as the job's current version. If its revision is 0, assign a new revision."""
    version.number = job.current.number + 1 if job.versions else 1
    version.revision = version.revision or version.number
    version.time_s = max(s.now.wall_s, job.current.time_s + _MIN_GAP_S if job.versions else 0)
    version.cause, version.author = cause, author
    version.service_ports = service_ports.assign(s, job, version)
    version.stable, version.uploads = False, version.spec.task.uploads
    if job.versions and version.service_ports != job.current.service_ports:
        s.dirty.update(s.referrers.get(version.spec.name, {}))
    s.sweep_frameworks_of(job)
    job.versions[version.number] = version
    s.index_references(job, version)
    s.save(job, version)
    s.log(job, f"version {version.number}: {cause}" + (f" by {author}" if author else ""))
    prune(s, job)
    s.wake(job)


def prune(s: State, job: Job, limit: int = MAX_VERSIONS) -> None:
    """Delete the oldest versions beyond the limit, except those in use or needed to roll back."""
    if (excess := len(job.versions) - limit) <= 0:
        return
    kept = {job.current, *rollbacks.needed(job)}
    kept.update(job.versions[run.version] for run in job.active_runs)
    kept.update(map(job.version_of, job.attempts.values()))
    unused = [each for each in job.versions.values() if each not in kept]
    # If a rollback only undid a restart, sort it just before the preceding version, so that the
    # rollback is pruned first. `stays_in_release` needs the preceding version to recognize such a
    # rollback.
    unused.sort(key=lambda each: each.number - 1.5 * rollbacks.stays_in_release(job, each))
    # Delete only a few versions at a time, to keep the registry write small.
    for version in unused[: min(excess, MAX_VERSIONS)]:
        s.erase(job, job.versions.pop(version.number))
