"""Keep each instance of a service on its *home*: the agent that has its named volumes.

A named volume is a directory on one agent, of which the master knows nothing. The home is recorded
like a persistent volume, with the ID `JOB/INDEX`. No persistent volume has a slash in its ID.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cached_property

from frameworks.jobs.core.placement import volumes
from frameworks.jobs.core.spec.volume import MAX_VOLUMES
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Attempt, Job, Version
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.volumes import Location


class Homes:
    """The homes of one version's instances, valid until the next launch of another job."""

    def __init__(self, s: State, version: Version, room: Room) -> None:
        self._s, self._version, self._room = s, version, room

    def find(self, index: int) -> volumes.Site:
        """Return where an instance must run, or NEW if it has no data yet."""
        own, names = _own(self._s, self._version, index), set(self._version.spec.task.named_volumes)
        if own is None and self._s.volumes.counts[self._version.owner] >= MAX_VOLUMES:
            return volumes.TOO_MANY
        bound = [own] if own is not None and _is_binding(self._s, own) else []
        found = [each for each in bound if names.intersection(each.names)]
        # A volume that is new to this instance may have data from another service of the owner.
        if new := names.difference(*(each.names for each in found)):
            shared = (each for each in self._shared if each.id.endswith(f"/{index}"))
            found += [each for each in shared if new.intersection(each.names)]
        sites = list(map(self._site, found or bound))
        return volumes.common_site(sites) if sites else self._last_site(index)

    def _last_site(self, index: int) -> volumes.Site:
        """Return where an instance without a record last ran, if that agent can still take it.

        There is no record if the volume used to be a cache.
        """
        job, room = naming.job_of(self._s, self._version), self._room
        ended = (each for each in reversed(job.ended if job else []) if each["index"] == index)
        agent = room.view.agents.get(next((each["agent_id"] for each in ended), ""))
        if agent is None or agent.inactive or room.exclusion(self._version.spec.task, agent):
            return volumes.NEW
        return volumes.Site(agent)

    @cached_property
    def _shared(self) -> list[Location]:
        return holding(self._s, self._version, self._version.spec.task.named_volumes)

    def _site(self, home: Location) -> volumes.Site:
        view = self._room.view
        # A machine that has kept its volumes may return under a new agent ID.
        same_host = (each for each in view if each.hostname == home.host and not home.shares_host)
        if agent := view.agents.get(home.agent_id) or next(same_host, None):
            return volumes.Site(agent)
        return volumes.out_of_reach(home, f"named volume {home.label!r}")


def holding(s: State, version: Version, names: Collection[str]) -> list[Location]:
    """Return the homes of the version's owner that have any of these named volumes."""
    own = (each for each in s.volumes if each.owner in (version.owner, None))
    return [each for each in own if set(each.names) & set(names) and _is_binding(s, each)]


def _own(s: State, version: Version, index: int) -> Location | None:
    found = s.volumes.with_id(f"{version.spec.name}/{index}")
    return next((each for each in found if each.owner in (version.owner, None)), None)


def _is_binding(s: State, home: Location) -> bool:
    return home.used or volumes.user_of(s, home) is not None


def record(s: State, job: Job, attempt: Attempt, *, has_run: bool) -> None:
    """Record an attempt's agent as its instance's home, when it is launched and when it runs."""
    version = job.version_of(attempt)
    if not (names := version.spec.task.named_volumes):
        return
    home = volumes.new_location(job, attempt, f"{version.spec.name}/{attempt.index}", version.role)
    home.label, home.used = ",".join(names), has_run
    if (room := s.frameworks[attempt.framework_id].room) is not None:
        home.shares_host = sum(each.hostname == attempt.host for each in room.view) > 1
    if (old := _own(s, version, attempt.index)) is not None:
        if old.used and (old.task_id, old.label) == (home.task_id, home.label):
            return
        home.used, home.shares_host = has_run or old.used, home.shares_host or old.shares_host
        s.volumes.erase(s.journal, old)
    s.volumes.save(s.journal, home)
