"""Apply a plan to the claims of shared-state transactions."""

from __future__ import annotations

from operator import lt

from master.allocator.filters import blocked_until
from master.allocator.placement import usable_by
from master.allocator.plan import reasons
from master.allocator.plan.book import Book, exceeds
from master.allocator.plan.demand import State
from master.allocator.plan.headroom import PlanHeadroom, has_other_consumer, usable
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClaimGate, Skip, Tenant
from mesos_py.resources import Resources


class PlanGate:
    """A `ClaimGate` that adds the plan's rules to those of another gate.

    A claim must respect the hard rules. It may exceed its consumer's target only on an agent that
    no consumer below its target could use.
    """

    def __init__(
        self, inner: ClaimGate, state: PlanState, headroom: PlanHeadroom, contender: Contender
    ) -> None:
        self._inner = inner
        self._state = state
        self._headroom = headroom
        self._contender = contender
        self._pair = contender.framework_id, contender.role

    def excludes(self, agent_id: str) -> Skip | None:
        return self._inner.excludes(agent_id)

    def limit_duration(self, max_task_s: float) -> None:
        self._inner.limit_duration(max_task_s)

    def check(self, agent_id: str, resources: Resources, available: Resources) -> Skip | None:
        if (skip := self._inner.check(agent_id, resources, available)) is not None:
            return skip
        book = self._headroom.book_for(self._contender, agent_id)
        leaf, account = book.leaf(self._contender.role), book.accounts[agent_id]
        scalars = resources.unreserved.scalars
        price = book.price(agent_id, self._pair, scalars)
        if not book.has_room(agent_id, self._pair, scalars):
            wanted, vacant = (
                reasons.units_text(self._state.plan, v) for v in (price, account.vacant)
            )
            return Skip("plan", f"{wanted} slots wanted, {vacant} free on the agent", agent_id)
        if not any(price):
            return None
        if book.group.host_choice == "exclusive" and has_other_consumer(book, account, leaf):
            return Skip(
                "plan",
                f"another consumer uses this agent of exclusive group {book.group.name!r}",
                agent_id,
            )
        if not book.admits(agent_id, self._pair, scalars):
            return Skip(
                "plan", f"consumer {leaf.path}: {reasons.why_no_room(book, leaf, price)}", agent_id
            )
        if self._headroom.is_held_for(self._contender, agent_id):
            return None
        if exceeds(price, book.deficit(leaf)) and (
            rival := self._rival(book, leaf, agent_id, available)
        ):
            text = f"consumer {leaf.path} has reached its target, and {rival.path} has not"
            return Skip("plan", text, agent_id)
        return None

    def charge(self, agent_id: str, resources: Resources) -> None:
        self._inner.charge(agent_id, resources)
        if owner := self._headroom.passed_hold(self._contender, agent_id):
            self._book(agent_id).refund(agent_id, owner)
        self._book(agent_id).charge(agent_id, self._pair, resources.unreserved.scalars)

    def release(self, agent_id: str, tenant: Tenant, sign: int = 1) -> None:
        self._inner.release(agent_id, tenant, sign)
        pair = tenant.framework_id, tenant.role
        if pair == self._pair and sign > 0:
            self._book(agent_id).release(agent_id, pair, tenant.resources.scalars)
        else:
            self._book(agent_id).charge(agent_id, pair, tenant.resources.scalars, -sign)

    def protects(self, tenant: Tenant) -> bool:
        if self._inner.protects(tenant):
            return True
        book = self._state.book_of(tenant.agent_id)
        if book is None:
            return True
        leaf = book.leaf(tenant.role)
        price = book.accounts[tenant.agent_id].meter.cost(tenant.resources.scalars)
        # Precedence must not take another consumer below its target.
        surplus = (-each for each in book.deficit(leaf))
        return leaf is not book.leaf(self._contender.role) and all(
            map(lt, surplus, (max(each, 1) for each in price))
        )

    def claimed(self, agent_id: str, resources: Resources) -> None:
        self._inner.claimed(agent_id, resources)
        self._state.touched[agent_id] = None

    def _book(self, agent_id: str) -> Book:
        """Return an agent's book. Tentative charges on the agent last until the next `sync`."""
        book = self._state.book_of(agent_id)
        assert book is not None
        self._state.touched[agent_id] = None
        return book

    def _rival(self, book: Book, leaf: Node, agent_id: str, free: Resources) -> Node | None:
        """Return another leaf below its target that could use an agent's free resources."""
        agent = self._headroom.agent(agent_id)
        for other in book.below_target():
            members = self._state.members_of(other) if other is not leaf else ()
            # Two leaves whose next tasks both exceed their targets must not wait for each other.
            is_ahead = book.key(other.index) < book.key(leaf.index)
            wanted = any(self._wants(book, one, agent, free, is_ahead) for one in members)
            if wanted and book.available(other)[0]:
                return other
        return None

    def _wants(
        self, book: Book, contender: Contender, agent: AgentRow, free: Resources, is_ahead: bool
    ) -> bool:
        demand, now_s = self._state.demand, self._headroom.now_s
        survey = self._state.surveys.get(book.group.name)
        if survey is None:
            return False
        if demand.state(contender, book.group.name, now_s) is State.HUNGRY:
            site = survey.guessed_site(contender)
            sites = [site] if site is not None and demand.can_use(contender, agent, free) else []
        else:
            mine, pair = usable_by(contender, free), (contender.framework_id, contender.role)
            sites = [
                site
                for bundle, count, site in survey.runnable(contender)
                if mine.contains(bundle.resources)
                and book.admits(agent.agent_id, pair, bundle.resources.scalars)
                and (
                    (is_ahead and not bundle.gang)
                    or self._state.covers(contender, bundle, count if bundle.gang else 1)
                )
            ]
        index = self._state.sources.site_index
        refusals = contender.refusals.get(agent.agent_id, ())
        return (
            any(index.contains(site.agents, agent.agent_id) for site in sites)
            and usable(self._headroom, contender, agent)
            and blocked_until(refusals, free, now_s) is None
        )
