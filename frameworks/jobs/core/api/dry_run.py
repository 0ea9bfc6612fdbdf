"""Predict which instances an apply would restart, and how many would not fit on the cluster."""

from __future__ import annotations

from typing import Final, NamedTuple

from frameworks.jobs.core.api.changes import supersedes_runs
from frameworks.jobs.core.control import successors
from frameworks.jobs.core.placement import gangs
from frameworks.jobs.core.placement.placer import Placer, release
from frameworks.jobs.core.spec.job import BATCH, SYSTEM
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Version
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.errors import Unavailable

# A dry run tries to place at most this many instances, to keep the request fast.
MAX_TRIED: Final = 10_000


class Unplaced(NamedTuple):
    """The keys of a dry run's reply that describe the instances that would not fit."""

    unplaced: int = 0
    unplaced_reason: str | None = None
    lacks_cpus: bool = False


def reloaded(s: State, job: Job, version: Version) -> set[Attempt]:
    """Return the attempts that would reach a version by reloading templates."""
    framework = s.find_framework(version)
    room = framework.room if framework else None
    # Canaries are new tasks, and they replace the first instances.
    is_known = job.stable is None or job.stable.revision == version.revision
    canaries = 0 if is_known else version.spec.update.canary
    others = (a for a in job.attempts.values() if a.index >= canaries and not a.run)
    return {each for each in others if successors.can_reload(job, each, version, room)}


def replaced(s: State, job: Job, version: Version) -> list[Attempt]:
    """Return the attempts that applying a version would replace."""
    live = [each for each in job.attempts.values() if not each.stopping]
    if job.type == BATCH:
        runs = job.active_runs
        ending = {r.number for r in runs if supersedes_runs(job.versions[r.version], version)}
        return [each for each in live if each.run in ending]
    kept = reloaded(s, job, version)
    return [each for each in live if each.revision != version.revision and each not in kept]


def restarts(s: State, job: Job, version: Version) -> int:
    """Count the instances that the version would restart.

    Return 0 if an earlier update is already rolling out the same revision.
    """
    update = job.update
    is_replacing = update is not None and update.state not in ("halted", "cancelled")
    if is_replacing and version.revision == job.current.revision:
        return 0
    old = {(each.run, each.index) for each in replaced(s, job, version)}
    return sum(job.type == SYSTEM or index < version.spec.instances for _, index in old)


def unknown_attributes(s: State, version: Version) -> list[str]:
    """Return warnings about attributes in `avoid`, `spread` and `gang` that no agent has."""
    if (room := s.watch(version, None)) is None or not room.view.agents:
        return []
    known = {key for agent in room.view for key in room.attributes(agent)}
    used = {"avoid": tuple(version.spec.task.rules.avoid), "spread": version.spec.spread}
    if (gang := version.spec.task.start_gang) and gang.attribute:
        used["gang.same" if gang.same else "gang.prefer_same"] = (gang.attribute,)
    return [
        f"{field}: no agent has the attribute {key!r}"
        for field, keys in used.items()
        for key in keys
        if key not in known
    ]


def _has_lender(s: State, version: Version) -> bool:
    """Return whether some running job is of a kind that could lend CPUs to the version."""
    for other in (each for each in s.jobs.values() if each.attempts):
        theirs = other.current
        if other.is_pausable(theirs) and not theirs.account.gpus:
            is_own = theirs.account == version.account._replace(gpus=False)
            if not is_own or other.spec.priority < version.spec.priority:
                return True
    return False


def unplaced(s: State, job: Job, version: Version) -> Unplaced:
    """Return how many instances of a version would not fit on the cluster, and why.

    The resources of the instances that the version replaces count as free. Raises Unavailable until
    the cell state has arrived.
    """
    spec, watched = version.spec, s.watch(version, None)
    if watched is None:
        if problem := s.framework_for(version).problem:
            return Unplaced(spec.instances, problem)
        raise Unavailable("the state of the agents is being loaded; try again")
    ended = set(job.attempts.values() if job.type == BATCH else replaced(s, job, version))
    room = Room(watched.view, version.role, (), watched)
    for attempt in ended:
        release(room, job, attempt)
    if spec.task.start_gang:
        _, obstacle, lacks_cpus = gangs.plan(s, job, version, room, ended)
        lacks_cpus = lacks_cpus and _has_lender(s, version)
        lacks_cpus = lacks_cpus and bool(gangs.plan(s, job, version, room.idle(), ended).members)
        return Unplaced(spec.instances, obstacle, lacks_cpus) if obstacle else Unplaced()
    kept = [each for each in job.attempts.values() if each not in ended and not each.stopping]
    if job.type == SYSTEM:
        used = {each.agent_id for each in kept}
        agents = (a for a in room.view if room.suits_system_jobs(a) and a.id not in used)
        slots = [Slot(0, a.id) for a in agents if not room.exclusion(spec.task, a)]
    else:
        filled = {each.index for each in kept}
        slots = [Slot(i) for i in range(min(spec.instances, spec.parallel)) if i not in filled]
    placer, left = Placer(s, job, version, room, ended), []
    for slot in slots[:MAX_TRIED]:
        if (agent := placer.choose(slot)) is None:
            left.append(slot)
        else:
            placer.take(agent, slot, "")
    if left:
        count = len(left) + len(slots[MAX_TRIED:])
        lacks_cpus = placer.lacks_cpus(left[0]) and _has_lender(s, version)
        return Unplaced(count, placer.explain(left[0]), lacks_cpus)
    surges = job.type != BATCH and (spec.update.canary or not spec.update.unavailable)
    if (
        surges
        and ended
        and slots
        and (reason := Placer(s, job, version, watched).explain(slots[0]))
    ):
        return Unplaced(1, f"the update needs an additional instance: {reason}")
    return Unplaced()
