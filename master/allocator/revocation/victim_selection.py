"""Select the tasks to revoke on one agent so that a bundle fits."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from master.allocator.revocation.quantities import dominant
from master.allocator.revocation.rights import Floor
from master.allocator.revocation.spare import Spare
from mesos_py.allocation import ClusterView, Tenant
from mesos_py.resources import Resources
from mesos_py.victims import Victim, VictimPolicy

OnFailure: TypeAlias = Callable[[str, Exception], None]


@dataclass(frozen=True, slots=True)
class Choice:
    """A minimal set of victims and their total cost under the victim policy."""

    cost: float
    victims: tuple[Tenant, ...]


class VictimSelector:
    """A greedy search for the cheapest set of victims on one agent."""

    def __init__(
        self,
        view: ClusterView,
        spare: Spare,
        policy: VictimPolicy,
        now_s: float,
        on_failure: OnFailure,
    ) -> None:
        self._total = view.cluster_total()
        self._spare = spare
        self._policy = policy
        self.now_s = now_s
        self._on_failure = on_failure

    def choose(
        self,
        bundle: Resources,
        available: Resources,
        tenants: Iterable[Tenant],
        floor_of: Callable[[Tenant], Floor],
    ) -> Choice | None:
        """Return the cheapest minimal victim set found, or None if the bundle cannot fit.

        `floor_of` selects what protects a tenant's framework.
        """
        short = [
            name for name, milli in bundle.scalars.items() if available.scalars.get(name, 0) < milli
        ]
        useful = [
            (tenant, floor)
            for tenant in tenants
            if _helps(tenant, bundle, short)
            and self._spare.allows(tenant, short, floor := floor_of(tenant))
        ]
        cheap = self._pick_greedily(bundle, available, useful, short)
        if cheap is None and any(floor >= Floor.CROSSED for _, floor in useful):
            # A framework's largest task must go last, because it may end its excess.
            small = sorted(useful, key=lambda item: _coverage(item[0], bundle, short))
            return self._pick_greedily(bundle, available, small, short, in_order=True)
        if cheap is None or len(cheap.victims) == 1:
            return cheap
        # Cheapest-first may pick many small tasks where one large task suffices.
        large = sorted(useful, key=lambda item: -_coverage(item[0], bundle, short))
        few = self._pick_greedily(bundle, available, large, short, in_order=True)
        if few is None:
            return cheap
        return min(cheap, few, key=lambda choice: (choice.cost, len(choice.victims)))

    def cost(self, tenant: Tenant) -> float | None:
        """Return the cost of revoking the tenant: 0 for an offer, None if the policy raises."""
        if not tenant.task_id:
            return 0.0
        victim = Victim(
            tenant,
            max(0.0, self.now_s - tenant.since_s),
            self.share(tenant),
            self._spare.excess_share(tenant.framework_id),
        )
        try:
            return self._policy(victim)
        except Exception as error:
            self._on_failure(tenant.framework_id, error)
            return None

    def share(self, tenant: Tenant) -> float:
        return dominant(tenant.resources.scalars, self._total)

    def _pick_greedily(
        self,
        bundle: Resources,
        available: Resources,
        useful: Sequence[tuple[Tenant, Floor]],
        short: Sequence[str],
        in_order: bool = False,
    ) -> Choice | None:
        picked: list[tuple[float, Tenant]] = []
        left = {tenant.task_id or id(tenant): (tenant, floor) for tenant, floor in useful}
        costs = {key: self.cost(tenant) for key, (tenant, _) in left.items()}
        while left and not available.contains(bundle):
            key = (
                next(iter(left))
                if in_order
                else min(left, key=lambda one: _victim_key(costs, left, one))
            )
            tenant, floor = left.pop(key)
            cost = costs[key]
            if cost is None or not self._spare.allows(tenant, short, floor):
                continue
            self._spare.take(tenant)
            picked.append((cost, tenant))
            available = available + tenant.reusable
            # Costs may depend on how far the framework is above its guarantee.
            for other, (sibling, _) in left.items():
                if sibling.framework_id == tenant.framework_id:
                    costs[other] = self.cost(sibling)
        for _, tenant in picked:
            self._spare.take(tenant, -1)
        if not available.contains(bundle):
            return None
        return _pruned(bundle, available, picked)


def _pruned(bundle: Resources, available: Resources, picked: list[tuple[float, Tenant]]) -> Choice:
    """Drop unnecessary victims, most expensive first."""
    kept = sorted(picked, key=lambda item: (-item[0], item[1].since_s, item[1].task_id))
    for item in list(kept):
        less = available - item[1].reusable
        if less.contains(bundle):
            available = less
            kept.remove(item)
    return Choice(sum(cost for cost, _ in kept), tuple(tenant for _, tenant in reversed(kept)))


def _helps(tenant: Tenant, bundle: Resources, short: Sequence[str]) -> bool:
    resources = tenant.reusable
    return (
        any(name in resources.scalars for name in short)
        or any(name in bundle.ranges for name in resources.ranges)
        or any(name in bundle.sets for name in resources.sets)
    )


def _coverage(tenant: Tenant, bundle: Resources, short: Sequence[str]) -> float:
    """Score a tenant by the fraction of each contended resource that it would supply."""
    scalars = tenant.reusable.scalars
    return sum(min(1.0, scalars.get(name, 0) / bundle.scalars[name]) for name in short)


def _victim_key(
    costs: dict[str | int, float | None],
    left: dict[str | int, tuple[Tenant, Floor]],
    key: str | int,
) -> tuple[bool, float, float, str]:
    """Return a sort key: offers first, then lowest cost, then most recently launched."""
    cost, tenant = costs[key], left[key][0]
    return (
        bool(tenant.task_id),
        float("inf") if cost is None else cost,
        -tenant.since_s,
        tenant.task_id,
    )
