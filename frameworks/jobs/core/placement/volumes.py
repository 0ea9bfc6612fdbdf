"""Find and record which agent holds each volume that a job declares.

The cell state omits unreachable agents, so it cannot prove that a volume does not exist. The
scheduler therefore stores the chosen agent before it sends the launch that creates a volume. The
scheduler then uses no other agent for the volume, unless the master rejects that first launch or
the record is dropped.
"""

from __future__ import annotations

import shlex
from collections.abc import Container, Sequence
from typing import Final, NamedTuple

from frameworks.jobs.core.placement.provisioning import LABEL, Provision
from frameworks.jobs.core.spec.job import SYSTEM
from frameworks.jobs.core.spec.volume import MAX_VOLUMES
from frameworks.jobs.core.state.records import Attempt, Job, Version
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.volumes import Location
from mesos_py.base.local_hosts import agent_name
from mesos_py.cell.view import CellAgent
from mesos_py.resources.reservation_keys import role_of, stack_of

# How often jobs that wait for a volume check again. A volume's record can change without a cell
# state update to wake them.
RECHECK_S: Final = 5.0


class Site(NamedTuple):
    """The agent that holds a volume, or the `problem` that prevents using the volume.

    If neither field is set, the volume does not exist yet.
    """

    agent: CellAgent | None = None
    problem: str = ""


NEW: Final = Site()
TOO_MANY: Final = Site(
    problem=f"an owner may have {MAX_VOLUMES} volumes; see `mesos-py job volumes`"
)


def location_of(s: State, version: Version, volume_id: str) -> Location | None:
    """Return the record of the volume with this ID that the version's owner and role can use."""
    usable = (each for each in s.volumes.with_id(volume_id) if each.serves(version.role))
    own = (each for each in usable if each.owner in (version.owner, None))
    return max(own, key=lambda each: (len(each.role), each.owner is not None), default=None)


def conflict(s: State, version: Version, volume_id: str) -> str:
    """Return why a version must neither use nor create a volume, or an empty string."""
    if location_of(s, version, volume_id) is not None:
        return ""
    for each in s.volumes.with_id(volume_id):
        if each.serves(version.role):
            return f"another owner has volume {volume_id!r} in role {each.role!r}; use another ID"
        if each.owner == version.owner or (each.owner is None and each.job == version.spec.name):
            return (
                f"volume {volume_id!r} belongs to role {each.role!r} and cannot move to role "
                f'{version.role!r}; set role = "{each.role}", use another ID, or {_way_out(each)}'
            )
    return ""


def common_site(sites: Sequence[Site]) -> Site:
    """Return where an instance can use or create all of its volumes."""
    agents = {each.agent.id: each.agent for each in sites if each.agent is not None}
    if problem := next((each.problem for each in sites if each.problem), ""):
        return Site(problem=problem)
    if len(agents) > 1:
        hosts = " and ".join(agent_name(each.hostname) for each in agents.values())
        return Site(problem=f"the instance's volumes are on different agents: {hosts}")
    return next(map(Site, agents.values()), NEW)


def find_existing(room: Room, volume_id: str) -> Site:
    """Find the agent with a volume that no job declares."""
    if len(holders := room.volumes.get(volume_id, [])) == 1:
        return Site(holders[0])
    who = "more than one" if holders else "no reachable"
    return Site(problem=f"{who} agent has volume {volume_id!r} for role {room.role!r}")


def find(s: State, version: Version, room: Room, volume_id: str, ended: Container[Attempt]) -> Site:
    """Decide where an instance can use or create a declared volume, once `ended` have ended."""
    holders = room.volumes.get(volume_id, [])
    if (location := location_of(s, version, volume_id)) is not None:
        site, user = _recorded_site(s, location, room, holders), user_of(s, location)
        # The cell state does not yet show a volume that a pending launch is creating.
        if site.agent and user is not None and user not in ended:
            return Site(problem=f"volume {volume_id!r} is in use by job {location.job!r}")
        return site
    if problem := conflict(s, version, volume_id):
        return Site(problem=problem)
    if s.volumes.counts[version.owner] >= MAX_VOLUMES:
        return TOO_MANY
    return find_existing(room, volume_id) if holders else NEW


def _recorded_site(s: State, location: Location, room: Room, holders: list[CellAgent]) -> Site:
    # A machine that has kept its volumes may return under a new agent ID.
    same_host = (each for each in holders if each.hostname == location.host)
    agent = room.view.agents.get(location.agent_id) or next(same_host, None)
    name, host = f"volume {location.id!r}", agent_name(location.host)
    if agent is None:
        return out_of_reach(location, name)
    if agent.inactive or not location.used or any(each.id == agent.id for each in holders):
        return Site(agent)
    if job_of(s, location) is None and not holders:
        # Both the job and its volume were deleted, so the owner wants a fresh start.
        return NEW
    return Site(problem=f"{name} no longer exists on {host}; {_way_out(location)}")


def out_of_reach(location: Location, name: str) -> Site:
    """Explain that the agent with a volume is missing. `name` describes the volume."""
    problem = f"{name} is on {agent_name(location.host)}, which is unreachable or gone"
    return Site(problem=f"{problem}; if that agent will not return, {_way_out(location)}")


def _way_out(location: Location) -> str:
    words = shlex.join([location.id, "--role", location.role])
    return f"run `mesos-py job forget-volume {words}` to start with an empty volume"


def job_of(s: State, location: Location) -> Job | None:
    """Return the job that last used a volume, or None if that job was deleted."""
    job = s.jobs.get(location.job)
    return job if job is not None and job.id == location.job_id else None


def user_of(s: State, location: Location) -> Attempt | None:
    """Return the attempt that holds a volume or is about to create it."""
    job = job_of(s, location)
    return None if job is None else job.attempts.get(location.task_id)


def on_claim(s: State, job: Job, attempt: Attempt, provision: Provision) -> None:
    """Record which agent holds a volume, in the same registry write as the attempt."""
    version, volume, is_new = job.version_of(attempt), provision.volume, provision.is_new
    [key] = volume.names()
    location = new_location(job, attempt, provision.declared.id_for(attempt.index), role_of(key))
    old = location_of(s, version, location.id)
    location.size_mb, location.used = volume.scalar(key), not is_new
    location.is_first_claim = is_new and (old is None or old.used)
    if label := dict(stack_of(key)[-1].labels or ()).get(LABEL):
        location.label = f"{LABEL}={label}"
    if old is not None:
        s.volumes.erase(s.journal, old)
    s.volumes.save(s.journal, location)


def on_rejected(s: State, job: Job, attempt: Attempt) -> None:
    """Delete a volume's record if the master rejected the only launch that could have created it.

    The volume cannot exist in that case, so the next launch may choose any agent.
    """
    for location in _recorded(s, job, attempt).values():
        if location is not None and location.is_first_claim and location.task_id == attempt.task_id:
            s.volumes.erase(s.journal, location)


def creation_failure(s: State, job: Job, attempt: Attempt) -> str:
    """Explain a dropped launch that should have created a volume, or return an empty string."""
    unused = (each for each in _recorded(s, job, attempt).values() if each and not each.used)
    if (location := next(unused, None)) is None:
        return ""
    advice = f"see the agent's log, or {_way_out(location)}"
    return f"The agent did not confirm the creation of volume {location.id!r}; {advice}"


def on_ran(s: State, job: Job, attempt: Attempt) -> None:
    """Record that an attempt's volume may hold data.

    Volumes that were created by hand are recorded too, in case a job declares them later while
    their agent is unreachable.
    """
    version = job.version_of(attempt)
    for volume_id, known in _recorded(s, job, attempt).items() if job.type != SYSTEM else ():
        location = known
        if location is not None and not location.size_mb and location.agent_id != attempt.agent_id:
            s.volumes.erase(s.journal, location)
            location = None
        if location is None and s.volumes.counts[version.owner] < MAX_VOLUMES:
            location = new_location(job, attempt, volume_id, version.role)
        if location is not None and not location.used:
            location.used, location.is_first_claim = True, False
            s.volumes.save(s.journal, location)


def _recorded(s: State, job: Job, attempt: Attempt) -> dict[str, Location | None]:
    version = job.version_of(attempt)
    ids = (each.id_for(attempt.index) for each in version.spec.task.volumes)
    return {each: location_of(s, version, each) for each in ids}


def new_location(job: Job, attempt: Attempt, volume_id: str, role: str) -> Location:
    """Build the record of a volume on an attempt's agent."""
    return Location(
        owner=job.version_of(attempt).owner,
        role=role,
        id=volume_id,
        agent_id=attempt.agent_id,
        host=attempt.host,
        job=job.name,
        job_id=job.id,
        task_id=attempt.task_id,
    )
