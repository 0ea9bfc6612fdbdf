"""Validate a job's persistent volumes, and handle requests to list or forget volumes."""

from __future__ import annotations

import shlex
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Any, Final

from frameworks.jobs.core.placement import volumes
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.spec.volume import MAX_VOLUMES, Volume
from frameworks.jobs.core.state.records import Job, Version, short_name
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.volumes import Location
from mesos_py.base.local_hosts import agent_name
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.policy import is_under
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

_MAX_NAMED: Final = 5


def _declared(version: Version) -> dict[str, Volume]:
    """Return the volumes with a size of all instances, by ID."""
    sized, count = (
        [each for each in version.spec.task.volumes if each.size_milli],
        version.spec.instances,
    )
    if count * len(sized) > MAX_VOLUMES:
        reason = f"must be at most {MAX_VOLUMES // len(sized)} with volume.size"
        raise InvalidValue("instances", count, reason)
    found = {each.id_for(index): each for each in sized for index in range(count)}
    if len(found) < count * len(sized):
        raise InvalidValue("volume", [each.pattern for each in sized], "gives two volumes one ID")
    return found


def check(s: State, version: Version) -> None:
    """Raise InvalidValue if a declared volume belongs to another owner or role."""
    for volume_id in _declared(version):
        if problem := volumes.conflict(s, version, volume_id):
            raise InvalidValue("volume.id", volume_id, problem)


def obstacles(s: State, version: Version, others: Iterable[Job]) -> list[str]:
    """Return warnings about volumes that a version, or one of `others`, would wait for forever.

    Sharing a service's volume is not an error, because the owner may stop the service for a backup.
    """
    ids = _ids(version)
    shared = (_describe_sharing(version, ids, each) for each in others if _wants_volumes(each))
    return _limited(list(filter(None, shared))) + _limited(list(_in_other_roles(s, version, ids)))


def _ids(version: Version) -> set[str]:
    indices = range(min(version.spec.instances, MAX_VOLUMES))
    return {each.id_for(index) for each in version.spec.task.volumes for index in indices}


def _wants_volumes(job: Job) -> bool:
    """Return whether a job with volumes runs permanently or repeatedly."""
    if job.stopped or job.spec.paused or not job.spec.task.volumes:
        return False
    return job.type != BATCH or job.current.has_trigger


def _describe_sharing(version: Version, ids: set[str], other: Job) -> str:
    theirs = other.current
    # Batch jobs take turns, because their tasks end.
    if version.spec.type == other.type == BATCH:
        return ""
    is_related = is_under(version.role, theirs.role) or is_under(theirs.role, version.role)
    # A job in "*" has no volumes of its own, so the job must mean its owner's volume.
    lacks_role = version.role == "*" and version.owner == theirs.owner
    if not ((is_related or lacks_role) and (shared := ids & _ids(theirs))):
        return ""
    holder, waiter = f"job {other.name!r}", "this job"
    if other.type == BATCH:
        holder, waiter = waiter, holder
    return (
        f"volume: {min(shared)!r} serves one task at a time, so {waiter} cannot run until "
        f"{holder} is stopped; to back up a running service, connect to its port or add a sidecar"
    )


def _in_other_roles(s: State, version: Version, ids: set[str]) -> Iterator[str]:
    for volume_id in sorted(ids):
        own = [each for each in s.volumes.with_id(volume_id) if each.owner == version.owner]
        if own and not any(each.serves(version.role) for each in own):
            yield (
                f"volume: {volume_id!r} belongs to role {own[0].role!r}, but this job has role "
                f'{version.role!r}; to use that volume, set role = "{own[0].role}"'
            )


def consequences(s: State, job: Job, new: Version) -> list[str]:
    """Return warnings about volumes that stay larger than declared, or are no longer used."""
    warnings = []
    for volume_id, volume in _declared(new).items():
        location = volumes.location_of(s, new, volume_id)
        if location is not None and location.size_mb > volume.size_mb:
            command = shlex.join([agent_name(location.host), volume_id, "--role", location.role])
            warnings.append(
                f"volume.size: volume {volume_id!r} keeps its {location.size_mb:.10g} MB, because "
                f"a job never shrinks a volume; stop the job and use `mesos-py volume shrink "
                f"{command} --by {location.size_mb - volume.size_mb:.10g}`"
            )
    old = job.spec.task.volumes if job.versions else ()
    is_left = {each.pattern for each in old} - {each.pattern for each in new.spec.task.volumes}
    return _limited(warnings) + (kept(s, job, _declared(new)) if is_left else [])


def kept(s: State, job: Job, in_use: Container[str] = ()) -> list[str]:
    """Return warnings that the job's volumes still hold data, with commands to destroy them."""
    name = job.spec.name
    own = (e for e in s.volumes if short_name(e.job) == name and e.size_mb and e.id not in in_use)
    return _limited([_how_to_destroy(each) for each in own if each.owner == job.current.owner])


def _how_to_destroy(location: Location) -> str:
    host, role = agent_name(location.host), ["--role", location.role]
    commands = [["volume", "destroy", host, location.id, *role]]
    if location.label:
        commands.append(["unreserve", host, "--all", *role, "--label", location.label])
    steps = " and ".join(f"`mesos-py {shlex.join(each)}`" for each in commands)
    return (
        f"volume {location.id!r} on {host} keeps its data; "
        f"to erase the data and free the disk, run {steps}"
    )


def _limited(warnings: list[str]) -> list[str]:
    if (more := len(warnings) - _MAX_NAMED) <= 0:
        return warnings
    return [*warnings[:_MAX_NAMED], f"the same applies to {more} more; see `mesos-py job volumes`"]


def _may_control(caller: Caller, location: Location) -> bool:
    return caller.may(Action.TEARDOWN_FRAMEWORKS, location.owner)


def listing(s: State, caller: Caller) -> dict[str, Any]:
    """Return the recorded volumes of the owners whose jobs the caller may stop."""
    own = (each for each in s.volumes if _may_control(caller, each))
    return {"volumes": [_view(s, e) for e in own if caller.may(Action.VIEW_ROLES, e.role)]}


def _view(s: State, location: Location) -> dict[str, Any]:
    return {
        "id": location.id,
        "role": location.role,
        "owner": location.owner,
        "agent_id": location.agent_id,
        "host": location.host,
        "size_mb": location.size_mb or None,
        "named_volumes": location.names,
        "job": location.job,
        "job_deleted": volumes.job_of(s, location) is None,
    }


def forget(s: State, caller: Caller, body: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the record of a volume, so that a job may create it again. No data is erased."""
    fields.refuse(body, ("if_version",), "applies only to a job")
    volume_id = fields.name("id", body.get("id"))
    found = [each for each in s.volumes.with_id(volume_id) if _may_control(caller, each)]
    if "role" in body:
        found = [each for each in found if each.role == fields.name("role", body["role"])]
    if not found:
        raise NotFound("volume", volume_id, "has no record; see `mesos-py job volumes`")
    if len(roles := sorted({each.role for each in found})) > 1:
        raise Conflict(f"volume {volume_id!r} exists in roles {', '.join(roles)}; specify --role")
    for each in found:
        if (attempt := volumes.user_of(s, each)) is not None:
            advice = "stop the job"
            if attempt.lost_s:
                advice = f"delete the job or use `mesos-py gone {agent_name(each.host)}`"
            raise Conflict(f"volume {volume_id!r} is in use by job {each.job!r}; {advice} first")
    # The record of a deleted service with the same named volume would keep the instance there.
    copies = {(each.owner, each.agent_id, name) for each in found for name in each.names}
    unused = (each for each in s.volumes if each not in found and not volumes.job_of(s, each))
    found += [e for e in unused if any((e.owner, e.agent_id, name) in copies for name in e.names)]
    for each in found:
        s.volumes.erase(s.journal, each)
        s.journal.seal()
        caller.record("job_forget_volume", volume=each.id, role=each.role, owner=each.owner)
    return {"volumes": [_view(s, each) for each in found]}
