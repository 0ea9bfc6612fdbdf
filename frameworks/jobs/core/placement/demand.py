"""Declare a framework's needs, and share what it gets among its own jobs."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from itertools import groupby, islice
from operator import attrgetter
from typing import Final

from frameworks.jobs.core.placement import displacement, gangs
from frameworks.jobs.core.placement.placer import Placer
from frameworks.jobs.core.spec.job import BATCH, SYSTEM
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Job, Slot, Want
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.cell.demand import Running, total_needs
from mesos_py.constraints import HOSTNAME
from mesos_py.resources import Resources
from mesos_py.resources.usable import usable
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.needs import MAX_BYTES, MAX_NEEDS, Need

# Each change of needs costs the master an allocation, so changes are coalesced.
RESTATE_S: Final = 0.25
# Needs that name agents, and holds, are reviewed at least this often.
REVIEW_S: Final = 5.0
# How long a job waits before the framework's batch jobs make way for it.
PATIENCE_S: Final = 5.0
# A pause per examined task or agent, which bounds the share of time spent on reviews.
PAUSE_PER_ITEM_S: Final = 2e-5
_ITEMS_PER_WANT: Final = 20
_MAX_KINDS: Final = 20
_MAX_REPORTED: Final = 50
# Makes `explain` say that no agent matches, for rules that a need cannot state.
_NO_AGENT: Final = {"placement": "see `mesos-py job status`"}


def precedence(job: Job) -> tuple[bool, int, float, str]:
    """Sort services before batch jobs, and then the jobs with the fewest tasks first."""
    return job.type == BATCH, len(job.attempts), job.starved_s, job.name


def declare(s: State, framework: Framework) -> None:
    """Send the needs of the running and waiting instances, if they have changed."""
    link, room = framework.link, framework.room
    if link is None or not link.session.subscribed:
        return
    wants = [
        (job, want)
        for job in sorted(framework.watchers, key=precedence)
        for want in job.wants
        if want.version.account == framework.account and not want.version.denial
    ]
    needs: list[Need] = []
    reported: list[Need] = []
    items = len(framework.tasks)
    if room is not None:
        items += len(wants) * (_ITEMS_PER_WANT + len(room.view.agents))
        for job, want in wants:
            own = list((_gang_need if want.version.spec.task.gang else _needs)(s, job, want, room))
            # Nothing is revoked for a system job, except to return its own vacancy.
            (reported if job.type == SYSTEM else needs).extend(own)
            if not own:
                size = want.version.spec.task.size
                reported.append(Need(job.name, size, len(want), attributes=_NO_AGENT))
        _review_hold(s, framework, wants, room)
        displacement.make_room(s, framework, wants, room)
    limits = MAX_NEEDS - _MAX_REPORTED, MAX_BYTES // 2
    needs = [*_vacant(s, framework), *needs]
    link.session.request(total_needs(_running(framework), _merged(needs), *limits))
    link.session.wait_for(reported[:_MAX_REPORTED])
    framework.declare_s = s.now_s + max(RESTATE_S, items * PAUSE_PER_ITEM_S)
    if wants:
        s.remind("declare", framework.id, max(framework.declare_s, s.now_s + REVIEW_S))


def _merged(needs: list[Need]) -> Iterator[Need]:
    """Join neighbours that differ only in name and count, as in a queue of similar jobs."""
    for _, group in groupby(
        needs, attrgetter("resources", "max_task_s", "agent_id", "hosts", "avoid", "gang")
    ):
        first, *others = group
        if first.gang:
            yield from (first, *others)
            continue
        name = f"{first.name} and {len(others)} more" if others else first.name
        yield replace(first, name=name, count=first.count + sum(each.count for each in others))


def _vacant(s: State, framework: Framework) -> Iterator[Need]:
    """Yield the vacancies that count as needs, and forget those that are over."""
    for (job, index), each in list(framework.vacancies.items()):
        is_kept = s.now_s < each.until_s
        is_wanted = any(slot.instance == index for want in job.wants for slot in want.slots)
        if s.now_s < each.needed_until_s and (is_kept or is_wanted):
            # The master drops its hold on the freed resources if the need changes.
            anywhere = is_kept and not (is_wanted or job.spec.task.rules or job.spec.task.volume)
            yield Need(job.name, job.spec.task.size, agent_id="" if anywhere else each.agent_id)
            s.remind("declare", framework.id, s.now_s + 2 * RESTATE_S)
        elif not is_kept and job.starved_s == math.inf:
            del framework.vacancies[job, index]


def _running(framework: Framework) -> Counter[Running]:
    running: Counter[Running] = Counter()
    for task_id, job in framework.tasks.items():
        if not (attempt := job.attempts[task_id]).lost_s:
            task = job.version_of(attempt).spec.task
            tied = task.rules or task.volume
            running[Running(task.size, agent_id=attempt.agent_id if tied else "")] += 1
    return running


def _needs(s: State, job: Job, want: Want, room: Room) -> Iterator[Need]:
    spec, task = want.version.spec, want.version.spec.task
    kinds = Counter(slot if task.volume else slot._replace(instance=0) for slot in want.slots)
    if want.more and not task.volume:
        kinds[Slot(0)] += len(want.more)
    placer = None
    for slot, count in islice(kinds.items(), _MAX_KINDS):
        need = Need(job.name, task.size, count, max_task_s=spec.hard_limit_s)
        if slot == Slot(0) and not (task.rules or task.ports or task.volume):
            yield need
            continue
        if task.rules.max_per or task.fixed_ports:
            # A need cannot state these limits, so room for a second instance might be useless.
            need = replace(need, count=1)
        placer = placer or Placer(s, job, want.version, room)
        agents = {a.id for a in placer.agents_for(slot) if not placer.mismatch(a, slot)}
        if agents:
            yield _restricted(need, agents, room)


def _gang_need(s: State, job: Job, want: Want, room: Room) -> Iterator[Need]:
    spec, task = want.version.spec, want.version.spec.task
    assert task.gang is not None
    limits = task.gang.per_agent, task.rules.max_per.get(HOSTNAME)
    need = Need(job.name, task.size, len(want), gang=True, max_task_s=spec.hard_limit_s)
    need = replace(need, per_agent=min(filter(None, limits), default=0))
    if task.volume or task.rules.max_per.keys() - {HOSTNAME}:
        # A need cannot state these rules, so name the agents of one valid placement.
        if counts := gangs.plan(s, job, want.version, room.idle()).counts:
            yield _restricted(replace(need, per_agent=max(counts.values())), counts, room)
    elif task.rules:
        placer = Placer(s, job, want.version, room)
        if agents := {a.id for a in room.view if not placer.mismatch(a, want.slots[-1])}:
            yield _restricted(need, agents, room)
    else:
        yield need


def _restricted(need: Need, agent_ids: Collection[str], room: Room) -> Need:
    """Limit a need to some agents, by listing either them or the others."""
    if len(agent_ids) == 1:
        return replace(need, agent_id=next(iter(agent_ids)))
    are_few = 2 * len(agent_ids) < len(room.view.agents)
    hosts = {room.view.agents[each].hostname for each in agent_ids} if are_few else set()
    others = (each for each in room.view if each.id not in agent_ids)
    avoid = [each.id for each in others if not hosts or each.hostname in hosts]
    return replace(need, hosts=hosts, avoid=avoid)


def _review_hold(s: State, framework: Framework, wants: list[tuple[Job, Want]], room: Room) -> None:
    """Keep agents for a job whose place the framework's smaller batch tasks keep taking."""
    hold = None
    arrays = {job for job, _ in wants if job.type == BATCH}
    sizes = {want.version.spec.task.size for job, want in wants if job in arrays}
    for job, want in wants:
        if arrays <= {job} or not want.slots or s.now_s < job.starved_s + PATIENCE_S:
            continue
        if want.version.spec.task.gang:
            if agent_ids := gangs.agents_to_hold(s, job, want.version, room):
                hold = job, agent_ids
                break
            continue
        overtaken = not all(each.contains(want.version.spec.task.size) for each in sizes)
        if overtaken and (agent_id := _agent_to_hold(s, framework, job, want, room)):
            hold = job, frozenset({agent_id})
            break
    if hold != framework.hold:
        framework.hold = hold
        s.remind("wake", framework.id, s.now_s)


def _agent_to_hold(s: State, framework: Framework, job: Job, want: Want, room: Room) -> str:
    size, slot = want.version.spec.task.size, want.slots[0]
    ending: dict[str, Resources] = {}
    for task_id, other in framework.tasks.items():
        if other.type == BATCH and other is not job:
            attempt = other.attempts[task_id]
            if not (held := other.version_of(attempt).spec.task.size).contains(size):
                ending[attempt.agent_id] = ending.get(attempt.agent_id, EMPTY) + held
    placer = Placer(s, job, want.version, room)
    found = [
        agent.id
        for agent in placer.agents_for(slot)
        if agent.id in ending
        and (usable(room.free(agent)) + ending[agent.id]).contains(size)
        and not placer.unsuitable(agent, slot)
    ]
    return max(
        found, key=lambda agent_id: (job, frozenset({agent_id})) == framework.hold, default=""
    )
