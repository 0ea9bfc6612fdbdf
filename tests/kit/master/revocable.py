"""A cluster with revocable tasks, for testing an allocator in isolation."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from itertools import count
from typing import Any

from master.allocator.drf import DrfAllocator
from master.allocator.engine import Engine
from master.allocator.quantities import add
from master.allocator.scheduler.calendar import Booking
from mesos_py.allocation import (
    Allocator,
    AllocatorOptions,
    Freed,
    Grant,
    Need,
    Revocation,
    RevocationEnded,
    Tenant,
)
from mesos_py.model.task_units import UnitLabels, is_preemptible
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness, BookedCluster

type MakesAllocator = Callable[[AllocatorOptions], Allocator]


def need(text: str, times: int = 1, role: str = "*", agent: str = "", **more: Any) -> Need:
    return Need(role, Resources.parse(text), times, agent, **more)


class _Ledger(BookedCluster):
    """A ledger that reports the harness's unanswered grants as offers, as the master's does."""

    def __init__(self, harness: RevocableHarness) -> None:
        super().__init__()
        self._harness = harness

    def on_offer(self, agent_id: str) -> list[Tenant]:
        return [self._offer(each) for each in self._harness.held if each.agent_id == agent_id]

    def offers_to(self, framework_id: str) -> list[Tenant]:
        return [self._offer(g) for g in self._harness.held if g.framework_id == framework_id]

    def offered_to(self, framework_id: str, role: str) -> dict[str, int]:
        found: dict[str, int] = {}
        for grant in self._harness.held:
            if (grant.framework_id, grant.role) == (framework_id, role):
                add(found, grant.resources.plain.scalars)
        return found

    def _offer(self, grant: Grant) -> Tenant:
        unreserved = grant.resources.unreserved
        return Tenant(
            grant.framework_id,
            grant.role,
            "",
            unreserved,
            self._harness.since(grant),
            short=_is_short(grant),
            agent_id=grant.agent_id,
            reserved=grant.resources - unreserved,
        )

    def _count(self, grant: Grant, sign: int) -> None:
        super()._count(replace(grant, max_task_s=None) if grant.backfill else grant, sign)


class RevocableHarness(AllocatorHarness):
    """A harness that also tracks tasks and plays the master's part in revocations.

    The revocation delay and interval default to zero.
    """

    def __init__(
        self, make: Callable[[AllocatorOptions], Allocator] = DrfAllocator, **options: Any
    ) -> None:
        chosen = AllocatorOptions(
            **{"revocation_patience_s": 0.0, "revocation_interval_s": 0.0, **options}
        )
        super().__init__(make(chosen), chosen)
        self.cluster = _Ledger(self)
        self.tasks: dict[str, Grant] = {}
        # Revocations that the master has not completed, and those that it must cancel.
        self.open: list[Revocation] = []
        self.stopped: list[Revocation] = []
        self._numbers = count(1)
        # Revoked during a quota deficit, by framework and role.
        self._transfers: dict[tuple[str, str], dict[str, int]] = {}

    def cycle(self) -> list[Grant]:
        waits = self.allocator.scheduler.waits if isinstance(self.allocator, Engine) else ()
        self._transfers = {
            wait.contender.pair: {n: wait.paid * m for n, m in wait.size.items()}
            for wait in waits
            if wait.paid and wait.deficit
        }
        grants = super().cycle()
        for each in self.bookings() if isinstance(self.allocator, Engine) else ():
            if each.is_offerable and not each.owner.refusals.get(each.agent_id):
                # The allocator drops an owner's filters to deliver its booking.
                self._forget_refusals(*each.owner.pair, each.agent_id)
        return grants

    def check(self, grant: Grant) -> None:
        """Also allow a grant to exceed the quota headroom by what the guarantees can take back.

        That is what was revoked for the grant, what preemptible tasks hold, and the grant itself if
        it is for preemptible work.
        """
        if grant.backfill:
            # The reference model knows only the time limit of the short-task share.
            grant = replace(grant, max_task_s=None)
        revoked = Counter(self._transfers.get((grant.framework_id, grant.role)))
        for task in (task for tasks in self.cluster.tasks.values() for task in tasks):
            if is_preemptible(task.cost):
                revoked.update(task.resources.scalars)
        if any(need.preemptible for need in self.frameworks[grant.framework_id].needs):
            revoked.update(grant.resources.scalars)
        if not (revoked and any(policy.guarantee for policy in self.policies.values())):
            super().check(grant)
            return
        for name, milli in grant.resources.scalars.items():
            most = self.rules.most(name, grant.role, self.agents[grant.agent_id])
            assert milli <= most + revoked.get(name, 0), f"more than was revoked: {grant}"
        policies = self.policies
        self.policies = {role: replace(one, guarantee={}) for role, one in policies.items()}
        try:
            super().check(grant)
        finally:
            self.policies = policies

    # ---- Tasks ------------------------------------------------------------------

    def task(
        self,
        framework_id: str,
        agent_id: str,
        text: str,
        ran_s: float = 0.0,
        role: str = "*",
        cost: float | None = None,
        limit_s: float = math.inf,
        **labels: Any,
    ) -> str:
        """Start a task on the agent's free resources and return its name.

        `labels` are fields of `UnitLabels`.
        """
        grant = Grant(framework_id, role, agent_id, Resources.parse(text))
        self.cluster.hold(grant)
        return self._started(grant, ran_s, cost, limit_s, **labels)

    def _started(
        self,
        grant: Grant,
        ran_s: float,
        cost: float | None = None,
        limit_s: float = math.inf,
        **labels: Any,
    ) -> str:
        name = f"t{next(self._numbers)}"
        self.tasks[name] = grant
        since_s = self.now_s - ran_s
        tenant = Tenant(
            grant.framework_id,
            grant.role,
            name,
            grant.resources,
            since_s,
            cost,
            _is_short(grant),
            agent_id=grant.agent_id,
            until_s=since_s + limit_s if limit_s < math.inf else limit_s,
            unit=UnitLabels(**labels),
            can_pause=labels.get("pausable", False),
        )
        self.cluster.tasks.setdefault(grant.agent_id, []).append(tenant)
        return name

    def fill(
        self,
        framework_id: str,
        agent_id: str,
        text: str,
        times: int,
        role: str = "*",
        ran_s: float = 100.0,
        cost: float | None = 0.0,
        **more: Any,
    ) -> list[str]:
        """Start several tasks. By default they are declared cheap, so any share may take them."""
        return [
            self.task(framework_id, agent_id, text, ran_s, role, cost, **more) for _ in range(times)
        ]

    def change_task(self, name: str, **changes: Any) -> None:
        """Update fields of a task's `Tenant`."""
        tenants = self.cluster.tasks[self.tasks[name].agent_id]
        tenants[:] = [replace(one, **changes) if one.task_id == name else one for one in tenants]

    def end(self, name: str) -> None:
        """End a task if it is still running."""
        grant = self.tasks.pop(name, None)
        if grant is None:
            return
        tenants = self.cluster.tasks[grant.agent_id]
        tenants[:] = [one for one in tenants if one.task_id != name]
        self.cluster.release(grant)
        self.allocator.tell(Freed(grant.agent_id))

    def launch(self, grant: Grant, text: str, times: int = 1, **more: Any) -> list[str]:
        """Run tasks on an offer, and decline the rest for five seconds. `more` is as for `task`."""
        size = Resources.parse(text)
        self.held.remove(grant)
        rest = grant.resources
        names = []
        for _ in range(times):
            rest = rest - size
            names.append(self._started(replace(grant, resources=size), 0.0, **more))
        if rest:
            self.cluster.release(replace(grant, resources=rest))
            self._refuse(grant, rest, 5.0)
            self.allocator.tell(Freed(grant.agent_id))
        return names

    def remove_agent(self, agent_id: str) -> None:
        for name in [name for name, one in self.tasks.items() if one.agent_id == agent_id]:
            self.cluster.release(self.tasks.pop(name))
        self.cluster.tasks.pop(agent_id, None)
        super().remove_agent(agent_id)

    def remove_framework(self, framework_id: str) -> None:
        super().remove_framework(framework_id)
        for name in [n for n, one in self.tasks.items() if one.framework_id == framework_id]:
            self.end(name)

    # ---- Revocations -----------------------------------------------------------

    def revocations(self) -> list[Revocation]:
        """Return the revocations that the cycles since the last call have started."""
        found = self.allocator.revocations(self.cluster, self.now_s)
        self.open += found
        for plan, smaller in self.allocator.reduced():
            self.open[self.open.index(plan)] = smaller
        self.stopped += self.allocator.called_off()
        return found

    def round(self) -> list[Revocation]:
        """Run an allocation cycle and return the revocations that follow."""
        self.cycle()
        return self.revocations()

    def carry_out(self, revocations: Iterable[Revocation]) -> list[str]:
        """Complete revocations by ending their tasks or offers, and return the killed tasks."""
        killed = []
        for revocation in list(revocations):
            for name in revocation.task_ids:
                if name in self.tasks:
                    killed.append(name)
                self.end(name)
            if not revocation.task_ids:
                for grant in [one for one in self.held if _is_of(one, revocation)]:
                    self.give_back(grant)
            self.answer(revocation, freed=True)
        return killed

    def answer(self, revocation: Revocation, freed: bool) -> None:
        if revocation in self.open:
            self.open.remove(revocation)
        self.allocator.tell(RevocationEnded(revocation, freed))

    def held_by(self, framework_id: str, name: str = "cpus") -> float:
        row = self.frameworks[framework_id]
        return sum(self.cluster.held(framework_id, role).get(name, 0) for role in row.roles) / 1000

    def guaranteed(self, framework_id: str, name: str = "cpus") -> float:
        guarantees = self.allocator.guarantees(self.cluster)
        return guarantees.get(framework_id, {}).get(name, 0) / 1000

    def bookings(self) -> list[Booking]:
        assert isinstance(self.allocator, Engine)
        return list(self.allocator.scheduler.calendar)

    def why(self, framework_id: str) -> list[str]:
        """Return what `explain` says about a framework's waiting needs."""
        return list(self.allocator.explain_needs(framework_id, self.cluster, self.now_s))

    def since(self, grant: Grant) -> float:
        """Return when an offer was made. Tests may override the default of time zero."""
        return 0.0


def victims(revocations: Sequence[Revocation]) -> list[str]:
    return [name for one in revocations for name in one.task_ids]


def _is_short(grant: Grant) -> bool:
    return grant.max_task_s is not None and not grant.backfill


def _is_of(grant: Grant, revocation: Revocation) -> bool:
    return (grant.framework_id, grant.role, grant.agent_id) == (
        revocation.framework_id,
        revocation.role,
        revocation.agent_id,
    )


# ---- Initial states -----------------------------------------------------------------

SLOT = "cpus:1;mem:64"


def cluster(*sizes: str, **options: Any) -> RevocableHarness:
    """Return a harness with idle agents of these sizes, named a0, a1 and so on."""
    h = RevocableHarness(**options)
    for number, size in enumerate(sizes):
        h.agent(f"a{number}", size)
    return h


def full(
    agents: int = 1,
    tasks: int = 8,
    size: str = SLOT,
    total: str = "cpus:8;mem:512",
    **options: Any,
) -> RevocableHarness:
    """Return a harness whose agents `greedy` has filled with cheap tasks; `f` holds nothing."""
    h = cluster(*[total] * agents, **options)
    holder(h, "greedy", "g")
    for agent_id in h.agents:
        h.fill("greedy", agent_id, size, tasks, role="g")
    h.framework("f")
    return h


def holder(h: RevocableHarness, framework_id: str, role: str = "*", **fields: Any) -> None:
    """Add a framework that wants no offers."""
    h.framework(framework_id, role, suppressed=frozenset({role}), **fields)


def hog(h: RevocableHarness, agent_id: str, size: str, times: int, **more: Any) -> list[str]:
    """Start tasks of the framework `hog`, which has a role of its own. `more` is as for `fill`."""
    if "hog" not in h.frameworks:
        holder(h, "hog", "hog", gpu_capable=True)
    return h.fill("hog", agent_id, size, times, role="hog", **more)


def wants(h: RevocableHarness, times: int, text: str = SLOT, **more: Any) -> None:
    """Replace the needs of the framework `f`."""
    h.change_framework("f", needs=(need(text, times, **more),))


def cpus_of(grants: Iterable[Grant]) -> dict[str, float]:
    """Sum the CPUs of some grants by framework."""
    found: dict[str, float] = {}
    for grant in grants:
        if cpus := grant.resources.scalar("cpus"):
            found[grant.framework_id] = found.get(grant.framework_id, 0) + cpus
    return found
