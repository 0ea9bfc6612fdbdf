"""Apply a plan to the claims of shared-state transactions."""

from __future__ import annotations

from master.allocator.claims import Gate
from master.allocator.filters import blocked_until
from master.allocator.placement import exclusion
from master.allocator.plan import reasons
from master.allocator.plan.book import Book
from master.allocator.plan.demand import State
from master.allocator.plan.headroom import PlanHeadroom
from master.allocator.plan.tree import Node
from mesos_py.allocation import Need, Skip, Tenant
from mesos_py.resources import Resources


class PlanGate(Gate):
    """A `Gate` that also keeps transactions from bypassing a resource plan's offer order.

    Suppose that consumer `a` has reached its target and consumer `b` has not. A transaction of `a`
    is then rejected on any agent that `b` wants and could use. This protects frameworks that
    declare no `Need`, and so have no bookings.

    Tasks launched for a named `Need` must also use preferred agents, such as owned hosts, first.
    """

    _headroom: PlanHeadroom

    def check(self, agent_id: str, resources: Resources, available: Resources) -> Skip | None:
        skip = super().check(agent_id, resources, available)
        book = self._headroom.state.book_of(agent_id)
        if skip is not None or book is None or self.is_booked(agent_id):
            return skip
        if self._headroom.has_reservation(self.contender.role, self._agents[agent_id]):
            return None
        leaf, amounts = book.leaf(self.contender.role), resources.unreserved.scalars
        if (better := self._fills_first(book, leaf, resources)) is not None:
            text = f"consumer {leaf.path} {reasons.prefers(book, better, leaf)}"
            return Skip("plan", text, agent_id)
        deficit = book.deficit(leaf)
        is_within = all(amounts.get(name, 0) <= max(0, milli) for name, milli in deficit.items())
        if is_within or (rival := self._rival(book, leaf, agent_id, available)) is None:
            return None
        text = f"consumer {leaf.path} has all that it is entitled to, and {rival.path} has not"
        return Skip("plan", text, agent_id)

    def _fills_first(self, book: Book, leaf: Node, resources: Resources) -> Book | None:
        """Return a `Book` of agents that the task should use instead, such as owned hosts.

        The caller rejects the task unless the result is None.

        A framework cannot see who owns a host, and may commit a task before the allocator has
        booked an agent for it. Rejecting the task makes the framework wait for that booking.
        Rejections stop after a short time, in case the framework cannot use the preferred hosts.
        """
        if not (book.siblings and self._need_name) or resources.has_reserved:
            return None
        headroom, contender = self._headroom, self.contender
        need = Need(contender.role, Resources(dict(resources.scalars)))
        tier = book.tier(leaf)
        better = (each for each in book.siblings if each.hosts and each.tier(leaf) < tier)
        found = next((each for each in better if headroom.has_room(each, contender, need)), None)
        may_reject = found and headroom.state.demand.steer(contender, self._need_name, self._now_s)
        return found if may_reject else None

    def _rival(self, book: Book, leaf: Node, agent_id: str, free: Resources) -> Node | None:
        """Return another consumer that is below its target and would take `free`, if any."""
        headroom, agent = self._headroom, self._agents[agent_id]
        demand = headroom.state.demand
        for other in (each for each in book.below_target() if each is not leaf):
            for one in headroom.state.members_of(other):
                if (
                    demand.state(one, book.group.name, self._now_s) is State.HUNGRY
                    and demand.can_use(one, free)
                    and not exclusion(one, agent, headroom.reservations)
                    and not (headroom.users and headroom.users.why_exhausted(one))
                    and not headroom.in_the_way(one, agent, "long")
                    and blocked_until(one.refusals.get(agent_id, ()), free, self._now_s) is None
                    and not headroom.refusal(one, agent, demand.task_size(one) or {"cpus": 1})
                ):
                    return other
        return None

    def protects(self, tenant: Tenant) -> bool:
        book = self._headroom.state.book_of(tenant.agent_id)
        if book is None or super().protects(tenant):
            return True
        # Precedence must not take another consumer below its target.
        leaf = book.leaf(tenant.role)
        scalars, deficit = tenant.resources.scalars, book.deficit(leaf)
        has_surplus = any(0 < scalars.get(name, 0) <= -deficit[name] for name in deficit)
        return leaf is not book.leaf(self.contender.role) and not has_surplus
