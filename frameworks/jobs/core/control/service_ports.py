"""Choose the ports on which Marathon's load balancers publish a service."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State

RANGE: Final = range(10_000, 65_536)


def assign(s: State, job: Job, version: Version) -> list[int]:
    """Return a number for each port: its own, the one that its position had, or an unused one."""
    task = version.spec.task
    named = [port.service or (0 if task.bridged else port.host) for port in task.ports]
    before = job.current.service_ports if job.versions else []
    kept = {position: each for position, each in enumerate(before) if each not in named}
    unused = _unused(s, named)
    return [each or kept.get(position) or next(unused, 0) for position, each in enumerate(named)]


def _unused(s: State, named: list[int]) -> Iterator[int]:
    used = _used(s).union(named)
    yield from (each for each in RANGE if each not in used)


def _used(s: State, but: Job | None = None) -> set[int]:
    jobs = (job for job in s.jobs.values() if job.versions and job is not but)
    return {each for job in jobs for each in job.current.service_ports}


def collisions(s: State, job: Job, version: Version) -> list[str]:
    """Return warnings about the numbers that a version names and another job has."""
    named = {port.service for port in version.spec.task.ports if port.service in RANGE}
    shared = named and named & _used(s, but=job)
    return [f"service port {each} is also used by another job" for each in sorted(shared)]


def backfill(s: State, job: Job) -> None:
    """Assign the numbers that records of format 1 lack."""
    for version in reversed(job.versions.values()):
        if version.document.get("ports") and not version.service_ports:
            version.service_ports = assign(s, job, version)
            s.save(job, version)
            s.journal.seal()
