"""Run a trace's jobs with the queue model: one simple framework per role.

If the jobs differ in size, each role declares its waiting jobs to the master, and the resources
that the master sets aside decide which jobs may start. Jobs of equal size cannot overtake each
other, so offers decide which role is next. Offers are cheaper to simulate.

A role without competitors launches with transactions, which obey the same policy and avoid an offer
for every idle agent. Gangs always use transactions, because the allocator may split the resources
that a gang requires among offers to several roles. Nothing is preempted.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from master.core.roles.guarantees import PUSH_INTERVAL_S
from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.events import EventLoop
from master.simulator.replay.free_pool import FreePool
from master.simulator.replay.outcome import Start
from master.simulator.replay.role_queue import RoleQueue
from master.simulator.replay.scenario import Scenario
from master.simulator.replay.trace import TraceJob
from mesos_py.allocation import AllocatorOptions
from mesos_py.errors import InvalidValue
from mesos_py.victims import OFF


class _Player:
    def __init__(
        self, jobs: Sequence[TraceJob], scenario: Scenario, on_start: Callable[[Start], None]
    ) -> None:
        self.loop = EventLoop()
        options = replace(scenario.options, victims=OFF)
        self._cluster = cluster = VirtualCluster(self.loop, scenario.allocator, options)
        cluster.stop_guarantee_updates()
        for _ in range(scenario.agents):
            cluster.add_agent(scenario.each)
        pool, names = FreePool(cluster), sorted({job.role for job in jobs})
        self._roles = {name: RoleQueue(cluster, pool, name, on_start) for name in names}
        gates = (each.framework.gate() for each in self._roles.values())
        self._transactions = not scenario.offers_only and all(gates)
        if not self._transactions and any(job.gang for job in jobs):
            reason = "does not accept transactions, which the trace's gangs need"
            raise InvalidValue("--allocator", scenario.allocator, reason)
        self._revived: dict[RoleQueue, None] = {}
        # The roles that have offers, in the allocator's order.
        self._turns: dict[RoleQueue, None] = {}
        self._scheduled = False
        # Whether any role may have queued jobs or demand that it has declared to the master.
        self._active = False
        mixed = len({(job.each, job.count if job.gang else 1) for job in jobs}) > 1
        self._declares = self._transactions and mixed
        for role in self._roles.values():
            role.framework.on_offers = partial(self._on_offers, role)
            role.framework.on_finished = partial(self._on_finished, role)
            if self._declares:
                role.framework.use_transactions()
        if self._declares:
            # Retry the queue whenever a master timer fires, because a timer can change the
            # resources that are set aside for waiting jobs.
            cluster.on_tick = self._schedule
        self._submissions = [math.inf, *sorted((job.submit_s for job in jobs), reverse=True)]
        # The master rate-limits its reactions to declared demand. Declaring one job can therefore
        # affect another job that is submitted within this time.
        self._quiet_s = options.revocation_interval_s + PUSH_INTERVAL_S
        for job in jobs:
            self.loop.at(job.submit_s, self._submit, job)

    def _submit(self, job: TraceJob) -> None:
        self._submissions.pop()
        self._active = True
        self._roles[job.role].submit(job)
        self._schedule()

    def _on_finished(self, role: RoleQueue, task_id: str) -> None:
        role.finished(task_id)
        self._schedule()

    def _on_offers(self, role: RoleQueue) -> None:
        self._turns[role] = None
        self._schedule()

    def _schedule(self) -> None:
        """Dispatch once for all changes of this instant."""
        if not self._scheduled and (self._active or self._revived or self._turns):
            self._scheduled = True
            self.loop.after(0, self._dispatch, None)

    def _dispatch(self, _: None) -> None:
        # A role may have declined resources that one of its new jobs fits.
        self._suppress_except([])
        while self._step():
            pass
        self._scheduled = False

    def _step(self) -> bool:
        """Answer offers or start a job. Return False if nothing more can happen now."""
        self._take_turns()
        active = [role for role in self._roles.values() if role.is_active]
        self._active = bool(active)
        if self._declares:
            if len(active) == 1 and self._is_quiet() and active[0].start_undeclared():
                return True
            for role in active:
                role.declare()
            self._cluster.settle()
            return any(role.start_next() for role in active)
        ready = [role for role in active if role.can_start()]
        if len(ready) > 1 or (ready and not self._transactions):
            self._suppress_except(ready)
            for role in ready:
                if role not in self._revived:
                    self._revived[role] = None
                    role.framework.set_needs_offers(True)
            self._cluster.settle()
            if self._turns or not self._transactions:
                return bool(self._turns)
        self._suppress_except([])
        return bool(ready) and ready[0].start_next()

    def _is_quiet(self) -> bool:
        """Return whether no further job is submitted within the next `_quiet_s` seconds."""
        return self._submissions[-1] > self.loop.now_s + self._quiet_s

    def _take_turns(self) -> None:
        turns, self._turns = self._turns, {}
        for role in turns:
            role.answer_offers()
            if role.start_next(gangs_only=True):
                # It needs a new offer for its next turn, so its filters must go.
                self._suppress_except([each for each in self._revived if each is not role])

    def _suppress_except(self, kept: Sequence[RoleQueue]) -> None:
        for role in [each for each in self._revived if each not in kept]:
            del self._revived[role]
            role.framework.set_needs_offers(False)


def accepts_transactions(allocator: str) -> bool:
    """Return whether an allocator lets frameworks claim resources without offers."""
    cluster = VirtualCluster(EventLoop(), allocator, AllocatorOptions())
    return VirtualFramework(cluster, "*").gate() is not None


def play(
    jobs: Sequence[TraceJob], scenario: Scenario, progress: Callable[[int], None] = lambda _: None
) -> list[Start]:
    """Replay jobs until nothing more can run. `progress` receives the count of each start."""
    starts: list[Start] = []

    def started(start: Start) -> None:
        starts.append(start)
        progress(start.count)

    _Player(jobs, scenario, started).loop.run()
    return starts
