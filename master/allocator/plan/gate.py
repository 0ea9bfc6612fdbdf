"""Protect the targets of a plan from transactions that preempt by precedence."""

from __future__ import annotations

from master.allocator.claims import Gate
from master.allocator.plan.headroom import PlanHeadroom
from mesos_py.allocation import Tenant


class PlanGate(Gate):
    """A `Gate` that also protects the tasks of consumers that are not above their target."""

    _headroom: PlanHeadroom

    def protects(self, tenant: Tenant) -> bool:
        book = self._headroom.state.book_of(tenant.agent_id)
        if book is None or super().protects(tenant):
            return True
        # Precedence must not take another consumer below its target.
        leaf = book.leaf(tenant.role)
        scalars, deficit = tenant.resources.scalars, book.deficit(leaf)
        has_surplus = any(0 < scalars.get(name, 0) <= -deficit[name] for name in deficit)
        return leaf is not book.leaf(self.contender.role) and not has_surplus
