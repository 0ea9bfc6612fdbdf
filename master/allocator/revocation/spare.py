"""Compute revocable resources: those that frameworks hold above their protected minimum."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Protocol

from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.needs import offered
from master.allocator.revocation.quantities import Quantities, add, dominant, subtract
from master.allocator.revocation.rights import Floor, Level, level_of
from mesos_py.allocation import ClusterView, Tenant
from mesos_py.policy import ancestors, is_under


class DeclaredNeeds(Protocol):
    """A source of frameworks' roles and declared needs."""

    def roles(self, framework_id: str) -> Iterable[str]:
        """Return the framework's current and former roles; empty if it is unknown."""
        ...

    def total(self, framework_id: str, role: str) -> Quantities:
        """Return the framework's total needs in the role."""
        ...


class Spare:
    """The resources that remain revocable from each framework as a plan is built.

    A framework is protected down to a `Floor`, both per role and across its roles. So are those of
    its roles that do not include the claimant.

    An uncontended resource may fall below the floor if the difference is free in the cluster.
    Otherwise a framework with many CPUs and little memory would be immune to revocation.
    """

    def __init__(
        self,
        frameworks: Iterable[str],
        view: ClusterView,
        guarantees: Guarantees,
        declared: DeclaredNeeds,
    ) -> None:
        self._frameworks = frameworks
        self._view = view
        self._guarantees = guarantees
        self._declared = declared
        # Remaining holdings of each framework, per role and in total.
        self._held: dict[str, dict[str, dict[str, int]]] = {}
        self._held_total: dict[str, dict[str, int]] = {}
        self._floors: dict[tuple[str, str, str, bool], tuple[int, int]] = {}
        # Number of victims by (framework, role, resource name).
        self._victim_counts: dict[tuple[str, str, str], int] = {}
        # The frameworks and roles that have been taken below their guarantee.
        self._crossed: set[tuple[str, str]] = set()
        self._offered: dict[tuple[str, str], dict[str, int]] = {}
        self._under: dict[str, dict[str, int]] = {}
        # The role of the framework that is being served.
        self.claimant = ""
        self._total = view.cluster_total()
        # Free cluster-wide once the plan is complete.
        self._free = dict(self._total)
        for framework_id in frameworks:
            for amounts in self._holdings(framework_id).values():
                self.use(amounts)

    def take(self, tenant: Tenant, sign: int = 1) -> None:
        held = self._holdings(tenant.framework_id)
        if not tenant.task_id:
            add(self._on_offer(tenant), tenant.resources.scalars, -sign)
        add(held.setdefault(tenant.role, {}), tenant.resources.scalars, -sign)
        add(self._held_total[tenant.framework_id], tenant.resources.scalars, -sign)
        self.use(tenant.resources.scalars, -sign, tenant.role)
        for name in tenant.resources.scalars:
            key = tenant.framework_id, tenant.role, name
            self._victim_counts[key] = self._victim_counts.get(key, 0) + sign

    def held_under(self, role: str) -> dict[str, int]:
        """Return what a role and its descendants hold once the plan is complete."""
        if role not in self._under:
            self._under[role] = dict(self._view.held_under(role))
        return self._under[role]

    def accept_losses(self) -> None:
        """Stop protecting the victims that the plan has already taken below their guarantees."""
        if not self.preserves_guarantees():
            self._crossed.update(key[:2] for key, count in self._victim_counts.items() if count)

    def preserves_guarantees(self, victims: Collection[Tenant] = ()) -> bool:
        """Return whether free resources would still cover every victim's guarantee.

        The check includes both the planned victims and the additional `victims`.
        """
        for tenant in victims:
            self.take(tenant)
        lacking: dict[str, int] = {}
        for (framework_id, role, name), count in self._victim_counts.items():
            if count > 0 and (framework_id, role) not in self._crossed:
                below = -self.of(framework_id, role, name, strict=False)
                lacking[name] = lacking.get(name, 0) + max(0, below)
        kept = all(milli <= self._free.get(name, 0) for name, milli in lacking.items() if milli)
        for tenant in victims:
            self.take(tenant, -1)
        return kept

    def use(self, amounts: Quantities, sign: int = 1, role: str = "") -> None:
        """Deduct scalars from the cluster's free total, and charge them to a role if given."""
        add(self._free, amounts, -sign)
        for above in ancestors(role) if role else ():
            add(self.held_under(above), amounts, sign)

    def allows(self, tenant: Tenant, short: Collection[str], floor: Floor) -> bool:
        """Return whether the tenant may be revoked, given the contended resources in `short`."""
        scalars = tenant.resources.scalars
        if floor >= Floor.CROSSED:
            names = [name for name in short if name in scalars] or scalars
            return any(self._is_above(tenant, name, floor) for name in names)
        for name, milli in scalars.items():
            left = self._excess(tenant, name, floor is Floor.NEEDS) - milli
            if left < 0 and (name in short or self._free.get(name, 0) + milli < -left):
                return False
            if name in short and any(m < milli for _, m in self._role_excess(tenant.role, name)):
                return False
        return True

    def ranks_before(self, tenant: Tenant, level: Level) -> bool:
        """Return whether losing a task would put a framework without needs below a level.

        It would be offered whatever the claimant frees next, only to lose that again.
        """
        if not tenant.task_id or self._declared.total(tenant.framework_id, tenant.role):
            return False
        held = self._holdings(tenant.framework_id).get(tenant.role, {})
        left = subtract(held, tenant.resources.scalars)
        own = level_of(left, self._guarantees.of(tenant.framework_id, tenant.role), [level.name])
        return own is not None and own < level

    def _is_above(self, tenant: Tenant, name: str, floor: Floor) -> bool:
        roles = self._role_excess(tenant.role, name)
        if floor is Floor.EXPLICIT:
            return all(m > 0 for role, m in roles if self._guarantees.is_explicit(role, name))
        return self._excess(tenant, name, False) > 0 and all(milli > 0 for _, milli in roles)

    def _excess(self, tenant: Tenant, name: str, strict: bool) -> int:
        """Return how far a tenant's framework is above its floor. Offers cannot doom a task."""
        excess = self.of(tenant.framework_id, tenant.role, name, strict)
        return excess - max(0, self._on_offer(tenant).get(name, 0)) if tenant.task_id else excess

    def _on_offer(self, tenant: Tenant) -> dict[str, int]:
        pair = tenant.framework_id, tenant.role
        if pair not in self._offered:
            self._offered[pair] = dict(offered(self._view, *pair))
        return self._offered[pair]

    def _role_excess(self, role: str, name: str) -> Iterator[tuple[str, int]]:
        """Yield how far each role that is not the claimant's is above its guarantee."""
        for above in ancestors(role):
            if is_under(self.claimant, above):
                return
            guarantee = self._guarantees.of_role(above).get(name, 0)
            yield above, self.held_under(above).get(name, 0) - guarantee

    def of(self, framework_id: str, role: str, name: str, strict: bool) -> int:
        held = self._holdings(framework_id)
        own = held[role].get(name, 0) if role in held else 0
        key = framework_id, role, name, strict
        floors = self._floors.get(key)
        if floors is None:
            floors = self._floors[key] = self._find_floors(framework_id, role, name, strict)
        return min(own - floors[0], self._held_total[framework_id].get(name, 0) - floors[1])

    def _find_floors(
        self, framework_id: str, role: str, name: str, strict: bool
    ) -> tuple[int, int]:
        """Return the framework's protected minimum in the role and across all its roles."""
        own = self._guarantees.of(framework_id, role).get(name, 0)
        overall = self._guarantees.of_framework(framework_id).get(name, 0)
        if strict:
            own = max(own, self._declared.total(framework_id, role).get(name, 0))
            roles = self._holdings(framework_id)
            needed = sum(self._declared.total(framework_id, one).get(name, 0) for one in roles)
            overall = max(overall, needed)
        return own, overall

    def is_any_above(self, excluded: str, names: Iterable[str]) -> bool:
        """Return whether another framework exceeds its guarantee of any named resource."""
        wanted = list(names)
        return any(
            self.of(framework_id, role, name, strict=False) > 0
            for framework_id in self._frameworks
            if framework_id != excluded
            for role in self._holdings(framework_id)
            for name in wanted
        )

    def excess_share(self, framework_id: str) -> float:
        """Return the framework's excess over its guarantee as a dominant cluster share."""
        self._holdings(framework_id)
        floor = self._guarantees.of_framework(framework_id)
        above = {
            name: milli - floor.get(name, 0)
            for name, milli in self._held_total[framework_id].items()
            if name in floor
        }
        return max(0.0, dominant(above, self._total))

    def _holdings(self, framework_id: str) -> dict[str, dict[str, int]]:
        """Return the framework's holdings by role; empty if they are unknown or unreadable."""
        held = self._held.get(framework_id)
        if held is None:
            try:
                held = {
                    role: dict(self._view.held(framework_id, role))
                    for role in self._declared.roles(framework_id)
                }
            except Exception:  # Reported when guarantees are computed.
                held = {}
            overall: dict[str, int] = {}
            for amounts in held.values():
                add(overall, amounts)
            self._held[framework_id] = held
            self._held_total[framework_id] = overall
        return held
