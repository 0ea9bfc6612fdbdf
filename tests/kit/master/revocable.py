"""A cluster with revocable tasks, for testing an allocator in isolation."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from itertools import count
from typing import Any, TypeAlias

from master.allocator.drf import DrfAllocator
from master.allocator.engine import Engine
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
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness

MakesAllocator: TypeAlias = Callable[[AllocatorOptions], Allocator]


def need(text: str, times: int = 1, role: str = "*", agent: str = "", **more: Any) -> Need:
    return Need(role, Resources.parse(text), times, agent, **more)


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
        self.tasks: dict[str, Grant] = {}
        # Revocations that the master has not completed, and those that it must cancel.
        self.open: list[Revocation] = []
        self.stopped: list[Revocation] = []
        self._numbers = count(1)
        # Revoked during a quota deficit, by framework, role and agent.
        self._transfers: dict[tuple[str, str, str], dict[str, int]] = {}

    def cycle(self) -> list[Grant]:
        waits = self.allocator.scheduler.waits if isinstance(self.allocator, Engine) else ()
        self._transfers = {
            (*wait.contender.pair, agent_id): {n: wait.paid * m for n, m in wait.size.items()}
            for wait in waits
            for agent_id in wait.agents
            if wait.paid and wait.deficit
        }
        return super().cycle()

    def check(self, grant: Grant) -> None:
        """Also allow a grant to exceed the quota headroom by what was revoked for it."""
        revoked = self._transfers.get((grant.framework_id, grant.role, grant.agent_id))
        if revoked is None:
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
    ) -> str:
        """Start a task on the agent's free resources and return its name."""
        grant = Grant(framework_id, role, agent_id, Resources.parse(text))
        self.cluster.hold(grant)
        return self._started(grant, ran_s, cost)

    def _started(self, grant: Grant, ran_s: float, cost: float | None = None) -> str:
        name = f"t{next(self._numbers)}"
        self.tasks[name] = grant
        since_s = self.now_s - ran_s
        short = grant.max_task_s is not None
        tenant = Tenant(grant.framework_id, grant.role, name, grant.resources, since_s, cost, short)
        self.cluster.tasks.setdefault(grant.agent_id, []).append(tenant)
        return name

    def fill(
        self, framework_id: str, agent_id: str, text: str, times: int, role: str = "*"
    ) -> list[str]:
        return [self.task(framework_id, agent_id, text, 100.0, role) for _ in range(times)]

    def end(self, name: str) -> None:
        """End a task if it is still running."""
        grant = self.tasks.pop(name, None)
        if grant is None:
            return
        tenants = self.cluster.tasks[grant.agent_id]
        tenants[:] = [one for one in tenants if one.task_id != name]
        self.cluster.release(grant)
        self.allocator.tell(Freed(grant.agent_id))

    def launch(self, grant: Grant, text: str, times: int = 1) -> list[str]:
        """Run tasks on an offer, and decline the rest for five seconds."""
        size = Resources.parse(text)
        self.held.remove(grant)
        rest = grant.resources
        names = []
        for _ in range(times):
            rest = rest - size
            names.append(self._started(replace(grant, resources=size), 0.0))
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
        """Sync the outstanding offers and return the allocator's new revocations."""
        self._note_offers()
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

    def _note_offers(self) -> None:
        self.cluster.offers.clear()
        for grant in self.held:
            self.cluster.offers.setdefault(grant.agent_id, []).append(
                Tenant(
                    grant.framework_id,
                    grant.role,
                    "",
                    grant.resources,
                    self.since(grant),
                    short=grant.max_task_s is not None,
                )
            )

    def since(self, grant: Grant) -> float:
        """Return when an offer was made. Tests may override the default of time zero."""
        return 0.0


def victims(revocations: Sequence[Revocation]) -> list[str]:
    return [name for one in revocations for name in one.task_ids]


def _is_of(grant: Grant, revocation: Revocation) -> bool:
    return (grant.framework_id, grant.role, grant.agent_id) == (
        revocation.framework_id,
        revocation.role,
        revocation.agent_id,
    )
