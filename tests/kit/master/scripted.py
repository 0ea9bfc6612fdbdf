"""A master core with an allocator that the test scripts."""

from __future__ import annotations

from collections.abc import Mapping

from master.core.state.cluster import Options
from mesos_py.allocation import (
    Allocator,
    ClusterView,
    Event,
    Grant,
    Pause,
    Refusal,
    Revocation,
    RevocationEnded,
    Skip,
)
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeAgent, FakeFramework, World


class Scripted(Allocator):
    """An allocator that returns scripted grants and revocations, and records its events."""

    def __init__(self) -> None:
        self.grants: list[Grant] = []
        self.plans: list[Revocation] = []
        self.cancelled: list[Revocation] = []
        self.pause_plans: list[Pause] = []
        self.smaller: list[tuple[Revocation, Revocation]] = []
        self.guaranteed: dict[str, dict[str, int]] = {}
        self.waiting_reasons: dict[str, str] = {}
        self.received: list[Event] = []
        # The number of calls to `guarantees`.
        self.asked_guarantees = 0

    def tell(self, event: Event) -> None:
        self.received.append(event)

    def allocate(self, view: ClusterView, now_s: float) -> list[Grant]:
        grants, self.grants = self.grants, []
        return grants

    def revocations(self, view: ClusterView, now_s: float) -> list[Revocation]:
        plans, self.plans = self.plans, []
        return plans

    def reduced(self) -> list[tuple[Revocation, Revocation]]:
        pairs, self.smaller = self.smaller, []
        return pairs

    def called_off(self) -> list[Revocation]:
        plans, self.cancelled = self.cancelled, []
        return plans

    def pauses(self) -> list[Pause]:
        plans, self.pause_plans = self.pause_plans, []
        return plans

    def guarantees(self, view: ClusterView) -> Mapping[str, Mapping[str, int]]:
        self.asked_guarantees += 1
        return self.guaranteed

    def waiting(self) -> Mapping[str, str]:
        return self.waiting_reasons

    def explain(self, framework_id: str, view: ClusterView, now_s: float) -> list[Skip]:
        return []

    def shares(self, view: ClusterView) -> Mapping[str, float]:
        return {}

    def refusals(self) -> list[Refusal]:
        return [event for event in self.received if isinstance(event, Refusal)]

    def ends(self) -> list[RevocationEnded]:
        """Return the RevocationEnded events since the last call."""
        found = [event for event in self.received if isinstance(event, RevocationEnded)]
        self.received = [event for event in self.received if not isinstance(event, RevocationEnded)]
        return found


class ScriptedWorld(World):
    """A world whose allocator, `script`, is scripted."""

    def __init__(self, options: Options | None = None) -> None:
        self.script = Scripted()
        super().__init__(options, allocator=self.script)

    def grant(
        self, framework: FakeFramework, agent: FakeAgent, text: str = "cpus:4;mem:4096"
    ) -> pb.Offer:
        """Offer these resources to the framework and return the offer."""
        role = self.cluster.frameworks[framework.id].roles[0]
        self.script.grants.append(Grant(framework.id, role, agent.id, Resources.parse(text)))
        self.core.cluster.request_allocation(self.clock.now())
        return framework.offers()[-1]

    def revoke(
        self, framework: FakeFramework, agent: FakeAgent, text: str, *task_ids: str
    ) -> Revocation:
        """Revoke these resources for the framework "somebody"."""
        role = self.cluster.frameworks[framework.id].roles[0]
        plan = Revocation(
            framework.id, role, agent.id, Resources.parse(text), task_ids, "somebody", "for a test"
        )
        self.script.plans.append(plan)
        self.core.cluster.request_allocation(self.clock.now())
        self.settle()
        return plan

    def cancel_revocation(self, plan: Revocation) -> None:
        self.script.cancelled.append(plan)
        self.core.cluster.request_allocation(self.clock.now())
        self.settle()

    def pause(
        self,
        framework: FakeFramework,
        agent: FakeAgent,
        task_id: str,
        seconds: float | None,
        reason: str = "for a test",
    ) -> None:
        """Pause a task for `seconds` from the next cycle, or resume it if that is None."""
        start_s = self.clock.monotonic_s + self.cluster.options.allocation_window_s
        until_s = None if seconds is None else start_s + seconds
        self.script.pause_plans.append(Pause(framework.id, agent.id, task_id, until_s, reason))
        self.core.cluster.request_allocation(self.clock.now())
        self.settle()
