"""Look up the endpoints for a job's templates, and delay launches that lack a required endpoint."""

from __future__ import annotations

import json
from typing import Final

from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, Version, Wait
from frameworks.jobs.core.state.state import State
from mesos_py.base.human_units import format_size
from mesos_py.model.service_addresses import ADDRESSES
from mesos_py.model.templates import MAX_ENDPOINT_BYTES
from mesos_py.security.authorization.actions import Action

# How often to read the endpoints again, because an ACL change can hide or reveal a job.
_RECHECK_S: Final = 60.0
_EMPTY: Final = "[]"
TOO_LARGE: Final = f"templates: their endpoints exceed {format_size(MAX_ENDPOINT_BYTES)}"


def visible(s: State, version: Version, name: str) -> Job | None:
    """Return the named job if the version's owner may see its endpoints, or else None."""
    job = naming.referent(s, version, name)
    return job if job and may_read(s, version, job) else None


def may_read(s: State, version: Version, job: Job) -> bool:
    """Return whether a version's owner may see a job's endpoints."""
    owner, needed = s.owner_of(version), (Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS)
    return all(owner.may(each, job.current.user) for each in needed)


def endpoints_for(s: State, job: Job, version: Version) -> str:
    """Return `TaskTemplates.endpoints` for a version, and wake the job when they change."""
    names = sorted({each.job for each in version.reads})
    pairs = [f"{json.dumps(name)}:{_read(s, job, version, name)}" for name in names]
    required = sorted({each.job for each in version.reads if each.is_required})
    others = {name: visible(s, version, name) for name in required}
    addresses = {name: other and s.addresses.of(other) for name, other in others.items()}
    return "{" + ",".join([*pairs, f'"{ADDRESSES}":{json.dumps(addresses)}']) + "}"


def publish(s: State, job: Job) -> None:
    """Wake the jobs whose templates use this job's endpoints, if the endpoints have changed."""
    if (read := s.readers.get(job.name)) is not None and read[0] != _instances(job):
        del s.readers[job.name]
        s.dirty.update(read[1])


def forget(s: State, job: Job) -> None:
    """Stop tracking which endpoints a deleted job's templates use."""
    for name, (_, readers) in list(s.readers.items()):
        readers.pop(job, None)
        if not readers:
            del s.readers[name]


def obstacle(s: State, job: Job, version: Version) -> str:
    """Return why a version's templates cannot be rendered now, or an empty string."""
    for template, name, is_required in version.reads:
        if is_required and _read(s, job, version, name) == _EMPTY:
            other = visible(s, version, name)
            # A drain must not wait for a service that may stay down until the drain is over.
            if other and version.stable and any(each.is_drained for each in job.attempts.values()):
                continue
            state = "has no ready endpoint" if other else "does not exist"
            return f"template {template.name!r}: job {name!r} {state}"
    return TOO_LARGE if len(endpoints_for(s, job, version)) > MAX_ENDPOINT_BYTES else ""


def supply(s: State, job: Job) -> None:
    """Attach the templates' endpoints to `job.wants`. Instances wait if an endpoint is missing."""
    for want in [each for each in job.wants if each.version.spec.task.templates]:
        if reason := obstacle(s, job, want.version):
            job.wants.remove(want)
            job.waits.append(Wait(want.run.number if want.run else 0, want.indices, reason))
        else:
            want.endpoints = endpoints_for(s, job, want.version)


def _read(s: State, reader: Job, version: Version, name: str) -> str:
    s.wake(reader, s.now_s + _RECHECK_S)
    if (job := naming.referent(s, version, name)) is None:
        return _EMPTY
    if job is reader:
        # The members of a quorum must find each other before any of them can be ready.
        return _instances(job, only_ready=False)
    if job.name not in s.readers:
        s.readers[job.name] = _instances(job), {}
    text, readers = s.readers[job.name]
    readers[reader] = None
    return text if visible(s, version, name) else _EMPTY


def _instances(job: Job, *, only_ready: bool = True) -> str:
    """List the index, host and ports of each ready or running instance, as JSON."""
    listed = []
    live = (each for each in job.attempts.values() if each.is_up and any(each.ports))
    ready = (each for each in live if each.ready or not only_ready)
    # List an index's newest task first, so that a template that takes one instance picks the
    # replacement, not the task that is about to stop.
    for each in sorted(ready, key=lambda each: (each.index, -each.start_s, each.task_id)):
        ports = zip(job.version_of(each).spec.task.ports, each.ports, strict=True)
        listed.append((each.index, each.host, {port.name: n for port, n in ports if n}))
    return json.dumps(listed, separators=(",", ":"))
