"""Evict a framework's batch tasks for instances that its services have lost."""

from __future__ import annotations

from itertools import islice
from typing import Final

from frameworks.jobs.core.control import yielding
from frameworks.jobs.core.placement.placer import Placer
from frameworks.jobs.core.spec.job import SERVICE
from frameworks.jobs.core.state.framework import Framework, Vacancy
from frameworks.jobs.core.state.pace import Pace
from frameworks.jobs.core.state.records import Job, Slot, Want
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.resources.overlap import without
from mesos_py.resources.usable import usable
from mesos_py.scheduler.retry import backoff_s

# Long enough for the master to revoke from others what is within the framework's share.
PATIENCE_S: Final = 10.0
MAX_GRACE_S: Final = 30.0
_MAX_PAUSE_S: Final = 3600.0
_SLOTS_AT_ONCE: Final = 20


def make_room(s: State, framework: Framework, wants: list[tuple[Job, Want]], room: Room) -> None:
    """Evict for at most one instance per agent. A later call continues."""
    lost = [(job, want, own) for job, want in wants if (own := _lost(s, framework, job, want))]
    holders = yielding.evictable(framework) if lost else {}
    for agent_id in framework.kept_agents(s.now_s):
        holders.pop(agent_id, None)
    for job, want, slots in lost if holders else ():
        placer, size = Placer(s, job, want.version, room), want.version.spec.task.size
        is_denied = job.pace.over_quota
        for slot in slots:
            options = []
            for agent in placer.agents_for(slot):
                if agent.id in holders and not placer.unsuitable(agent, slot):
                    lacking = size if is_denied else without(size, usable(room.free(agent)))
                    if victims := yielding.covering(holders[agent.id], lacking):
                        options.append((placer.rank(agent), agent.id, victims))
            if options:
                _, agent_id, victims = min(options)
                del holders[agent_id]
                _evict(s, framework, job, slot, victims)


def _lost(s: State, framework: Framework, job: Job, want: Want) -> list[Slot]:
    """Return the waiting indices that the stable version had, and that have no task now."""
    stable, update = job.stable, job.update
    if job.type != SERVICE or stable is None or s.now_s < job.starved_s + PATIENCE_S:
        return []
    if update is not None and update.fresh and update.state != "complete":
        return []
    taken = {each.index for each in job.attempts.values()}
    for (other, index), each in framework.vacancies.items():
        # An eviction that did not help is repeated ever more rarely.
        pause_s = backoff_s(each.evictions, PATIENCE_S, _MAX_PAUSE_S)
        if other is job and each.evictions and s.now_s < each.until_s + pause_s:
            taken.add(index)
    slots = (
        e for e in want.slots if e.instance < stable.spec.instances and e.instance not in taken
    )
    # Room for a second instance might break `max_per`.
    return list(islice(slots, 1 if want.version.spec.task.rules.max_per else _SLOTS_AT_ONCE))


def _evict(
    s: State, framework: Framework, job: Job, slot: Slot, victims: list[yielding.Holder]
) -> None:
    yielding.evict(s, victims, job, MAX_GRACE_S)
    earlier = framework.vacancies.get((job, slot.instance))
    framework.vacancies[job, slot.instance] = Vacancy(
        victims[0].attempt.agent_id,
        s.now_s + max(each.attempt.grace_s or 0.0 for each in victims) + PATIENCE_S,
        evictions=earlier.evictions + 1 if earlier else 1,
    )
    job.pace = Pace()
    s.wake(job)
