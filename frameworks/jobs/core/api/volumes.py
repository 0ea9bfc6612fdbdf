"""Validate a job's persistent volumes, and handle requests to list or forget volumes."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any, Final

from frameworks.jobs.core.placement import volumes
from frameworks.jobs.core.spec.volume import MAX_VOLUMES
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.volumes import Location
from mesos_py.base.local_hosts import agent_name
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

_MAX_NAMED: Final = 5


def _declared_ids(version: Version) -> list[str]:
    volume = version.spec.task.volume
    if volume is None or not volume.size_milli:
        return []
    if (count := version.spec.instances) > MAX_VOLUMES:
        raise InvalidValue("instances", count, f"must be at most {MAX_VOLUMES} with volume.size")
    return list(map(volume.id_for, range(count)))


def check(s: State, version: Version) -> None:
    """Raise InvalidValue if a declared volume belongs to another owner or role."""
    for volume_id in _declared_ids(version):
        if problem := volumes.conflict(s, version, volume_id):
            raise InvalidValue("volume.id", volume_id, problem)


def consequences(s: State, job: Job, new: Version) -> list[str]:
    """Return warnings about volumes that stay larger than declared, or are no longer used."""
    volume, warnings = new.spec.task.volume, []
    for volume_id in _declared_ids(new):
        location = volumes.location_of(s, new, volume_id)
        if volume is not None and location is not None and location.size_mb > volume.size_mb:
            command = shlex.join([agent_name(location.host), volume_id, "--role", location.role])
            warnings.append(
                f"volume.size: volume {volume_id!r} keeps its {location.size_mb:.10g} MB, because "
                f"a job never shrinks a volume; stop the job and use `mesos-py volume shrink "
                f"{command} --by {location.size_mb - volume.size_mb:.10g}`"
            )
    old = job.spec.task.volume if job.versions else None
    is_left = old is not None and (volume is None or volume.pattern != old.pattern)
    return _limited(warnings) + (kept(s, job) if is_left else [])


def kept(s: State, job: Job) -> list[str]:
    """Return warnings that the job's volumes still hold data, with commands to destroy them."""
    own = (each for each in s.volumes if each.job == job.name and each.size_mb)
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
    for each in found:
        s.volumes.erase(s.journal, each)
        s.journal.seal()
        caller.record("job_forget_volume", volume=each.id, role=each.role, owner=each.owner)
    return {"volumes": [_view(s, each) for each in found]}
