"""Placement of task attempts on resource offers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from frameworks.common.delay import Level
from frameworks.common.fairness import JobQueue
from frameworks.mapreduce.core import agent_hold
from frameworks.mapreduce.core.effects import Room, Start
from frameworks.mapreduce.core.jobs import Job, Phase
from frameworks.mapreduce.core.journal import Launched
from frameworks.mapreduce.core.offer_pool import (
    Place,
    answer,
    may_have_worker,
    most_left,
    places_of,
)
from frameworks.mapreduce.core.pending import level_of
from frameworks.mapreduce.core.state import State
from frameworks.mapreduce.model.ids import AttemptName, Kind
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.model.work import Work
from mesos_py.resources import Resources

# How long a retry waits for an agent on which the task has not failed.
ELSEWHERE_S: Final = 10.0


def place(state: State, rooms: Sequence[Room]) -> None:
    """Place attempts on the offers, emitting exactly one Launch or Decline for each offer."""
    places = places_of(state, rooms)
    _lift_exclusions(state)
    Round(state, places).run()
    for found in places:
        answer(state, found)


def has_work(job: Job) -> bool:
    """Return whether the job has an attempt to launch now."""
    return _has_ready(job) or _has_early(job) or _has_twins(job)


def _has_ready(job: Job) -> bool:
    """Return whether the job has pending maps, or pending reduces with all maps done."""
    if not job.active:
        return False
    return bool(job.maps.waiting.count or (job.reduces.waiting.count and job.maps.settled))


def _has_early(job: Job) -> bool:
    """Return whether slow start lets reduces launch while maps are still running."""
    return job.active and job.reduces_may_start() and not job.maps.settled


def _has_twins(job: Job) -> bool:
    return job.active and bool(job.maps.twins or job.reduces.twins)


class Round:
    """One round of placing attempts on offers.

    Attributes:
        local_agents: For jobs that insist on data locality, the agents with their input. Skipping
            these jobs on other agents keeps rounds cheap with hundreds of jobs.
        min_needs: The smallest task requirement. A pool with less is full.
    """

    def __init__(self, state: State, places: list[Place]) -> None:
        self.state = state
        self.places = places
        self.ready = JobQueue(state.options.order)
        self.early = JobQueue(state.options.order)
        self.twins = JobQueue(state.options.order)
        self.near: dict[int, set[str]] = {}
        self.least = _least(job for job in state.current.values() if has_work(job))
        agent_of = {name: one.agent.agent_id for one in places for name in one.agent.names}
        for job in state.current.values():
            self._join(job)
            if has_work(job):
                job.why_not = ""
            if job.number in self.ready and job.maps.waiting.count:
                self._narrow(job, agent_of)
        agent_hold.choose(state, places, self.ready)

    def run(self) -> None:
        """Launch one attempt per agent per pass, to spread attempts across agents."""
        open_places = self.places
        while open_places and (self.ready or self.early or self.twins):
            open_places = [place for place in open_places if self._fill(place)]
        self._count_skips()

    def _join(self, job: Job) -> None:
        for turns, has in (
            (self.ready, _has_ready),
            (self.early, _has_early),
            (self.twins, _has_twins),
        ):
            if job.number in turns:
                turns.remove(job.number)
            if has(job):
                turns.add(job.number, job.rules.priority, job.held_milli)

    def _narrow(self, job: Job, agent_of: dict[str, str]) -> None:
        waiting = job.maps.waiting
        if waiting.only_near and job.delay.allowed(self.state.now_s) == "host":
            self.near[job.number] = waiting.hosts_among(agent_of)

    def _count_skips(self) -> None:
        """Start the delay-scheduling timer of jobs that skipped an offer for locality."""
        if not self.near:
            return
        left = most_left(self.places)
        soonest_s = self.state.options.refuse_s
        for number in self.near:
            job = self.state.current[number]
            if job.maps.waiting.count and left.contains(job.maps.rules.needs):
                soonest_s = min(soonest_s, job.delay.skipped(self.state.now_s))
                job.why_not = job.why_not or "a host that has the input"
        for one in self.places:
            one.later(soonest_s)

    # --- Placing one attempt ---------------------------------------------------------------------

    def _fill(self, place: Place) -> bool:
        """Launch one attempt on the agent and return whether any fitted.

        Across all jobs, ready tasks come first, then slow-start reduces, then speculative attempts.
        """
        if not place.room.contains(self.least) or not may_have_worker(self.state, place):
            return False
        for turns, start in (
            (self.ready, self._ready),
            (self.early, self._reduce),
            (self.twins, self._twin),
        ):
            for number in turns:
                near = self.near.get(number) if turns is self.ready else None
                if near is not None and place.agent.agent_id not in near:
                    continue
                job = self.state.current[number]
                if agent_hold.is_kept(self.state, place, job) or self._excluded(job, place):
                    continue
                if start(place, job):
                    self._join(job)
                    return True
        return False

    def _ready(self, place: Place, job: Job) -> bool:
        return self._map(place, job) if job.maps.waiting.count else self._reduce(place, job)

    def _map(self, place: Place, job: Job) -> bool:
        phase, now_s = job.maps, self.state.now_s
        if not place.fits(phase):
            return False
        agent, waiting, cluster = place.agent, phase.waiting, self.state.cluster
        task = waiting.again(lambda number: self._may_try(place, phase, number))
        if task is not None:
            self._start(place, job, phase, task, self._level(place, phase, task))
            return True
        racks = bool(agent.rack)
        allowed = job.delay.allowed(now_s, racks)
        rack = cluster.hosts_of_rack.get(agent.rack, set()) if racks else set()
        found = waiting.find(agent.names, rack, allowed)
        if found is not None:
            if phase.hosts(found[0]):
                job.delay.launched(found[1])
            self._start(place, job, phase, *found)
            return True
        if waiting.choosy():
            self._elsewhere_first(place, job)
        else:
            place.later(job.delay.skipped(now_s, racks))
            job.why_not = "a host that has the input"
        return False

    def _reduce(self, place: Place, job: Job) -> bool:
        phase = job.reduces
        if not place.fits(phase):
            return False
        task = phase.waiting.again(lambda number: self._may_try(place, phase, number))
        if task is None:
            found = phase.waiting.find((), set(), "any")
            if found is None:
                self._elsewhere_first(place, job)
                return False
            task = found[0]
        self._start(place, job, phase, task, "any")
        return True

    def _twin(self, place: Place, job: Job) -> bool:
        agent_id = place.agent.agent_id
        for phase in job.phases():
            if agent_id in phase.slow_agents or not phase.twins or not place.fits(phase):
                continue
            for number in phase.twins:
                attempts = phase.tasks[number].attempts
                if agent_id not in attempts.running.values() and agent_id not in attempts.failed_on:
                    phase.twins.remove(number)
                    level = self._level(place, phase, number)
                    self._start(place, job, phase, number, level, twin=True)
                    return True
        return False

    def _level(self, place: Place, phase: Phase, task: int) -> Level:
        agent, racks = place.agent, self.state.cluster.rack_of_host
        return level_of(phase.hosts(task), agent.names, agent.rack, racks)

    def _start(
        self, place: Place, job: Job, phase: Phase, task: int, level: Level, twin: bool = False
    ) -> None:
        state, agent, rules = self.state, place.agent, phase.rules
        place.room -= rules.needs
        agent_hold.started(state, job, phase)
        worker = agent.worker
        if worker is None:
            worker_id = state.cluster.next_worker_id(state.options.worker_prefix)
        else:
            worker_id = worker.worker_id
        number = phase.task(task).attempts.next
        name = str(AttemptName(job.job_id, phase.kind, task, number))
        state.write(
            Launched(name, agent.agent_id, agent.hostname, worker_id, level, twin, state.now_s)
        )
        assert agent.worker is not None
        agent.worker.sure = True
        work = Work(
            attempt=name,
            job_url=f"{job.spec.staging.rstrip('/')}/job.json",
            split=job.maps.splits[task] if phase.kind == "map" else None,
            maps=job.maps.total if phase.kind == "reduce" else 0,
            out=part_url(state, job.spec, phase.kind, name, task),
            mem_mb=rules.mem_mb,
            cpus=rules.cpus,
        )
        place.starts.append(Start(name, work, rules.needs))

    # --- Placement constraints -------------------------------------------------------------------

    def _excluded(self, job: Job, place: Place) -> bool:
        if not is_excluded(self.state, job, place.agent.agent_id):
            return False
        job.why_not = f"too many failures on {place.agent.hostname}"
        return True

    def _may_try(self, place: Place, phase: Phase, number: int) -> bool:
        """Return whether to retry a task on this agent, preferring those where it has not
        failed.
        """
        task = phase.tasks[number]
        failed_on, now_s = task.attempts.failed_on, self.state.now_s
        if place.agent.agent_id not in failed_on or now_s - task.failed_s >= ELSEWHERE_S:
            return True
        return failed_on.issuperset(self.state.cluster.usable(now_s))

    def _elsewhere_first(self, place: Place, job: Job) -> None:
        place.later(1.0)
        job.why_not = "another agent to retry failed tasks on"


def _least(jobs: Iterable[Job]) -> Resources:
    least: dict[str, int] = {}
    for job in jobs:
        for phase in job.phases():
            for name, milli in phase.rules.needs.scalars.items():
                least[name] = min(milli, least.get(name, milli))
    return Resources(least)


def part_url(state: State, spec: JobSpec, kind: Kind, attempt: str, task: int) -> str:
    """Return the temporary URL of an attempt's part file, or "" for a map that feeds reduces."""
    if kind == "map" and spec.reduces:
        return ""
    name = f"part-{task:05}{state.options.extension(spec.conf)}"
    return f"{spec.output.rstrip('/')}/_temporary/{attempt}/{name}"


def is_excluded(state: State, job: Job, agent_id: str) -> bool:
    if not job.blame and not state.blame:
        return False
    now_s = state.now_s
    return job.blame.excluded(agent_id, now_s) or state.blame.excluded(agent_id, now_s)


def _lift_exclusions(state: State) -> None:
    """Lift exclusions when they would leave a job with no usable agent."""
    usable = state.cluster.usable(state.now_s)
    for job in state.current.values():
        if not (state.blame or job.blame) or not has_work(job):
            continue
        if all(is_excluded(state, job, agent_id) for agent_id in usable):
            job.blame.lift(usable)
            state.blame.lift(usable)
