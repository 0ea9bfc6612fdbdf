"""Placement of task attempts on resource offers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from frameworks.common.delay import Level
from frameworks.common.fairness import JobQueue
from frameworks.mapreduce.core.allocation import agent_hold
from frameworks.mapreduce.core.allocation.offer_pool import (
    OfferPool,
    accept_or_decline,
    max_available,
    may_have_worker,
    pool_offers,
)
from frameworks.mapreduce.core.allocation.retries import (
    Retries,
)
from frameworks.mapreduce.core.state.effects import AgentOffer, Start
from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.journal import Launched
from frameworks.mapreduce.core.state.pending import level_of
from frameworks.mapreduce.core.state.scheduler_state import State
from frameworks.mapreduce.model.ids import AttemptName, Kind
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.model.work import Work
from mesos_py.resources import Resources


def place(state: State, offers: Sequence[AgentOffer]) -> None:
    """Place attempts on the offers, emitting exactly one Launch or Decline for each offer."""
    pools = pool_offers(state, offers)
    _lift_exclusions(state)
    Round(state, pools).run()
    for found in pools:
        accept_or_decline(state, found)


def has_work(job: Job) -> bool:
    """Return whether the job has an attempt to launch now."""
    return _has_ready(job) or _has_early(job) or _has_stragglers(job)


def _has_ready(job: Job) -> bool:
    """Return whether the job has pending maps, or pending reduces with all maps done."""
    if not job.may_launch:
        return False
    return bool(job.maps.waiting.count or (job.reduces.waiting.count and job.maps.settled))


def _has_early(job: Job) -> bool:
    """Return whether slow start lets reduces launch while maps are still running."""
    return job.may_launch and job.reduces_may_start() and not job.maps.settled


def _has_stragglers(job: Job) -> bool:
    return job.may_launch and bool(job.maps.stragglers or job.reduces.stragglers)


class Round:
    """One round of placing attempts on offers.

    Attributes:
        local_agents: For jobs that insist on data locality, the agents with their input. Skipping
            these jobs on other agents keeps rounds cheap with hundreds of jobs.
        min_needs: The smallest task requirement. A pool with less is full.
    """

    def __init__(self, state: State, pools: list[OfferPool]) -> None:
        self.state = state
        self.pools = pools
        self.ready = JobQueue(state.options.order)
        self.early = JobQueue(state.options.order)
        self.stragglers = JobQueue(state.options.order)
        self.local_agents: dict[int, set[str]] = {}
        self._retries: dict[Phase, Retries] = {}
        self.min_needs = _min_needs(job for job in state.current.values() if has_work(job))
        agent_of = {name: one.agent.agent_id for one in pools for name in one.agent.names}
        for job in state.current.values():
            self._requeue(job)
            if has_work(job):
                job.wait_reason = ""
            if job.number in self.ready and job.maps.waiting.count:
                self._restrict_to_local(job, agent_of)
        agent_hold.choose(state, pools, self.ready)

    def run(self) -> None:
        """Launch one attempt per agent per pass, to spread attempts across agents."""
        open_pools = self.pools
        while open_pools and (self.ready or self.early or self.stragglers):
            open_pools = [pool for pool in open_pools if self._fill(pool)]
        self._count_skips()

    def _requeue(self, job: Job) -> None:
        for queue, has in (
            (self.ready, _has_ready),
            (self.early, _has_early),
            (self.stragglers, _has_stragglers),
        ):
            if job.number in queue:
                queue.remove(job.number)
            if has(job):
                queue.add(job.number, job.rules.priority, job.held_milli)

    def _restrict_to_local(self, job: Job, agent_of: dict[str, str]) -> None:
        waiting = job.maps.waiting
        if waiting.all_prefer_locality and job.delay.allowed(self.state.now_s) == "host":
            self.local_agents[job.number] = waiting.hosts_among(agent_of)

    def _count_skips(self) -> None:
        """Start the delay-scheduling timer of jobs that skipped an offer for locality."""
        if not self.local_agents:
            return
        left = max_available(self.pools)
        soonest_s = self.state.options.refuse_s
        for number in self.local_agents:
            job = self.state.current[number]
            if job.maps.waiting.count and left.contains(job.maps.rules.needs):
                soonest_s = min(soonest_s, job.delay.skipped(self.state.now_s))
                job.wait_reason = job.wait_reason or "a host that has the input"
        for one in self.pools:
            one.reoffer_within(soonest_s)

    # --- Placing one attempt ---------------------------------------------------------------------

    def _fill(self, pool: OfferPool) -> bool:
        """Launch one attempt on the agent and return whether any fitted.

        Across all jobs, ready tasks come first, then slow-start reduces, then speculative attempts.
        """
        if not pool.available.contains(self.min_needs) or not may_have_worker(self.state, pool):
            return False
        for queue, start in (
            (self.ready, self._ready),
            (self.early, self._reduce),
            (self.stragglers, self._speculate),
        ):
            for number in queue:
                near = self.local_agents.get(number) if queue is self.ready else None
                if near is not None and pool.agent.agent_id not in near:
                    continue
                job = self.state.current[number]
                if agent_hold.is_held_for_other(self.state, pool, job) or self._excluded(job, pool):
                    continue
                if start(pool, job):
                    self._requeue(job)
                    return True
        return False

    def _ready(self, pool: OfferPool, job: Job) -> bool:
        return self._map(pool, job) if job.maps.waiting.count else self._reduce(pool, job)

    def _map(self, pool: OfferPool, job: Job) -> bool:
        phase, now_s = job.maps, self.state.now_s
        if not pool.fits(phase):
            return False
        agent, waiting, cluster = pool.agent, phase.waiting, self.state.cluster
        task = waiting.find_retry(lambda number: self._may_try(pool, job, phase, number))
        if task is not None:
            self._start(pool, job, phase, task, self._level(pool, phase, task))
            return True
        racks = bool(agent.rack)
        allowed = job.delay.allowed(now_s, racks)
        rack = cluster.hosts_of_rack.get(agent.rack, set()) if racks else set()
        found = waiting.find(agent.names, rack, allowed)
        if found is not None:
            if phase.hosts(found[0]):
                job.delay.launched(found[1])
            self._start(pool, job, phase, *found)
            return True
        if waiting.only_retries():
            self._defer_retry(pool, job)
        else:
            pool.reoffer_within(job.delay.skipped(now_s, racks))
            job.wait_reason = "a host that has the input"
        return False

    def _reduce(self, pool: OfferPool, job: Job) -> bool:
        phase = job.reduces
        if not pool.fits(phase):
            return False
        task = phase.waiting.find_retry(lambda number: self._may_try(pool, job, phase, number))
        if task is None:
            found = phase.waiting.find((), set(), "any")
            if found is None:
                self._defer_retry(pool, job)
                return False
            task = found[0]
        self._start(pool, job, phase, task, "any")
        return True

    def _speculate(self, pool: OfferPool, job: Job) -> bool:
        agent_id = pool.agent.agent_id
        for phase in job.phases():
            if agent_id in phase.slow_agents or not phase.stragglers or not pool.fits(phase):
                continue
            for number in phase.stragglers:
                attempts = phase.tasks[number].attempts
                if agent_id not in attempts.running.values() and agent_id not in attempts.failed_on:
                    phase.stragglers.remove(number)
                    level = self._level(pool, phase, number)
                    self._start(pool, job, phase, number, level, twin=True)
                    return True
        return False

    def _level(self, pool: OfferPool, phase: Phase, task: int) -> Level:
        agent, racks = pool.agent, self.state.cluster.rack_of_host
        return level_of(phase.hosts(task), agent.names, agent.rack, racks)

    def _start(
        self, pool: OfferPool, job: Job, phase: Phase, task: int, level: Level, twin: bool = False
    ) -> None:
        state, agent, rules = self.state, pool.agent, phase.rules
        pool.available -= rules.needs
        state.launched_s = state.now_s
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
        agent.worker.confirmed = True
        work = Work(
            attempt=name,
            job_url=f"{job.spec.staging.rstrip('/')}/job.json",
            split=job.maps.splits[task] if phase.kind == "map" else None,
            maps=job.maps.total if phase.kind == "reduce" else 0,
            out=part_url(state, job.spec, phase.kind, name, task),
            mem_mb=rules.mem_mb,
            cpus=rules.cpus,
        )
        pool.starts.append(Start(name, work, rules.needs))

    # --- Placement constraints -------------------------------------------------------------------

    def _excluded(self, job: Job, pool: OfferPool) -> bool:
        if not is_excluded(self.state, job, pool.agent.agent_id):
            return False
        job.wait_reason = f"too many failures on {pool.agent.hostname}"
        return True

    def _may_try(self, pool: OfferPool, job: Job, phase: Phase, number: int) -> bool:
        """Return whether to retry a task on this agent."""
        if phase not in self._retries:
            self._retries[phase] = Retries(self.state, job, phase)
        return pool.agent.agent_id not in self._retries[phase].avoided(number)

    def _defer_retry(self, pool: OfferPool, job: Job) -> None:
        pool.reoffer_within(1.0)
        job.wait_reason = "another agent to retry failed tasks on"


def _min_needs(jobs: Iterable[Job]) -> Resources:
    minimum: dict[str, int] = {}
    for job in jobs:
        for phase in job.phases():
            for name, milli in phase.rules.needs.scalars.items():
                minimum[name] = min(milli, minimum.get(name, milli))
    return Resources(minimum)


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
