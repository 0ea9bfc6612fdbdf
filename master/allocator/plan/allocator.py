"""The allocator behind `--allocator plan`. Until it is given a plan, it behaves like `drf`."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from master.allocator.engine import Candidates, Engine
from master.allocator.plan import reasons, waiting
from master.allocator.plan.book import Book, Key
from master.allocator.plan.demand import EVIDENCE_S, HUNGRY_USE, Demand, State
from master.allocator.plan.gate import PlanGate
from master.allocator.plan.headroom import PlanHeadroom
from master.allocator.plan.model import Plan
from master.allocator.plan.reclaimer import Reclaimer
from master.allocator.plan.sites import SiteIndex
from master.allocator.plan.state import PlanState
from master.allocator.plan.survey import Sources
from master.allocator.plan.tree import Node
from master.allocator.revocation import quantities
from master.allocator.roles import Contender, RosterChange
from master.allocator.share_report import Entitlement, EntitlementLookup
from master.allocator.sorter import DrfSorter, OnFailure, Positions, Sorter
from mesos_py.allocation import (
    AgentChanged,
    AgentRemoved,
    AllocatorOptions,
    ClaimGate,
    ClusterView,
    Event,
    FrameworkRow,
    Freed,
    Grant,
    PolicyChanged,
    Revocation,
)
from mesos_py.policy import ancestors
from mesos_py.resources import Resources


class PlanAllocator(Engine):
    """An allocator that follows a resource plan.

    Attributes:
        state: The plan in force and its accounts, or None.
    """

    revoker: Reclaimer
    _headroom: PlanHeadroom
    revoker_class = Reclaimer
    headroom_class = PlanHeadroom

    def __init__(self, options: AllocatorOptions | None = None) -> None:
        super().__init__(options)
        self.state: PlanState | None = None
        self._demand = Demand()
        # When to look for frameworks that the plan no longer blocks.
        self._unblock_s = -math.inf

    # --- Plans -----------------------------------------------------------------------------------

    def set_plan(self, plan: Plan, interval: str = "", *, rebalance: bool = True) -> None:
        """Follow a plan from the next cycle on. Running tasks are charged to its consumers."""
        self.state = self._new_state(plan, interval)
        self._headroom.set_state(self.state)
        self.revoker.set_state(self.state, rebalance=rebalance, quiet_until_s=-math.inf)
        self._dirty.update(self._open)

    def switch(self, interval: str, now_s: float) -> None:
        """Take the settings of another interval of the plan."""
        state = self.state
        assert state is not None
        state.switch(interval)
        quiet_until_s = now_s + state.plan.rules.switch_delay
        self.revoker.set_state(state, rebalance=True, quiet_until_s=quiet_until_s)
        self._dirty.update(self._open)

    def snapshot(self, view: ClusterView, now_s: float) -> PlanState:
        """Return a copy of the state with up-to-date holdings and targets."""
        assert self.state is not None
        return self._current(self.state.copy(), view, now_s)

    def preview(self, plan: Plan, interval: str, view: ClusterView, now_s: float) -> PlanState:
        """Return the state that another plan would have now."""
        return self._current(self._new_state(plan, interval), view, now_s)

    def would_reclaim(self, state: PlanState, view: ClusterView, now_s: float) -> list[Revocation]:
        """Return the revocations that a previewed plan would cause if demand stayed as it is."""
        self._reload_policies()
        return self.revoker.dry_run(state, view, now_s, self._headroom.planning_copy(view))

    def _new_state(self, plan: Plan, interval: str) -> PlanState:
        sources = Sources(self.roster, self._headroom, SiteIndex(self._headroom))
        state = PlanState(plan, interval, self._agents, self._demand, sources)
        for contender in self.roster.all_contenders():
            if contender.contending or contender.watching:
                state.enlist(contender, True)
        return state

    def _current(self, state: PlanState, view: ClusterView, now_s: float) -> PlanState:
        self._reload_policies()
        state.demand = self._demand.with_lacking(self.revoker.unmet(view))
        state.demand.waiting = self.revoker.waiting_needs(view, lambda *_: None)
        state.sync(view)
        state.invalidate()
        state.retarget(now_s, force=True)
        return state

    # --- Events ----------------------------------------------------------------------------------

    def tell(self, event: Event) -> None:
        if self.state is not None:
            if isinstance(event, (Freed, AgentRemoved)):
                self.state.touched[event.agent_id] = None
            elif isinstance(event, AgentChanged):
                self.state.touched[event.agent.agent_id] = None
            elif isinstance(event, PolicyChanged):
                self.state.invalidate()
        super().tell(event)

    def answered(
        self, offer: Grant, tasks: Sequence[Resources], now_s: float, refuse_s: float
    ) -> None:
        """Learn a framework's demand from the tasks that it launched on an offer, if any."""
        state, pair = self.state, (offer.framework_id, offer.role)
        contender = self.roster.contender(*pair)
        book = state.book_of(offer.agent_id) if state is not None else None
        if state is None or book is None or contender is None:
            return
        demand, meter = self._demand, book.accounts[offer.agent_id].meter
        left = offer.resources.plain.scalars
        if tasks:
            if demand.record_launch(pair, tasks) and pair not in demand.stated:
                state.invalidate()
            used: dict[str, int] = {}
            for each in tasks:
                quantities.add(used, each.plain.scalars)
            if self.revoker.progress.was_held(offer):
                self.revoker.record_use(book, contender, meter.cost(used))
            size = demand.task_size(contender)
            # It may want more if the offer was used up or had no room for another task.
            if any(
                milli >= HUNGRY_USE * left.get(name, 0) or left[name] - milli < size.get(name, 0)
                for name, milli in used.items()
            ):
                book.stale |= demand.record_use(pair, book.group.name)
                return
        elif not demand.can_use(contender, self._agents[offer.agent_id], offer.resources) or (
            not demand.task_size(contender) and _is_below_a_slot(book, left)
        ):
            return
        poll_s = now_s + max(EVIDENCE_S, refuse_s)
        if demand.record_decline(pair, book.group.name, poll_s):
            state.invalidate()

    def _framework_changed(self, row: FrameworkRow) -> None:
        super()._framework_changed(row)
        stated = self.revoker.declared(row.framework_id)
        for contender in self.roster.contenders_of(row.framework_id):
            pair = contender.framework_id, contender.role
            if contender.role in stated:
                self._demand.stated[pair] = stated[contender.role].bundles
            else:
                self._demand.stated.pop(pair, None)
            if self.state is not None:
                self.state.enlist(contender, contender.contending or contender.watching)

    def _apply(self, change: RosterChange) -> None:
        super()._apply(change)
        for contender in change.deactivated:
            pair = contender.framework_id, contender.role
            for polled in self._headroom.polled.values():
                polled.pop(contender, None)
            if self.roster.contender(*pair) is not contender:
                self._demand.forget(pair)
                if self.state is not None:
                    self.state.enlist(contender, False)
            else:
                self._demand.revive(pair)

    def _revived(self, framework_id: str, roles: tuple[str, ...]) -> None:
        super()._revived(framework_id, roles)
        for role in roles:
            if self._demand.revive((framework_id, role)) and self.state is not None:
                self.state.invalidate()

    # --- Allocation ------------------------------------------------------------------------------

    def make_ranking(self, view: ClusterView, grants_made: int, on_failure: OnFailure) -> Sorter:
        if self.state is None:
            return DrfSorter(self.roster.root, view, self.shares_now(view), grants_made, on_failure)
        return _LeafSorter(self, view, grants_made, on_failure)

    def allocate(self, view: ClusterView, now_s: float) -> list[Grant]:
        state, headroom = self.state, self._headroom
        if state is None:
            return super().allocate(view, now_s)
        headroom.now_s = now_s
        state.sync(view)
        for pair, group in self._demand.due_polls(now_s):
            contender = self.roster.contender(*pair)
            if contender is not None and contender.contending and group in headroom.polled:
                headroom.polled[group][contender] = None
        grants = super().allocate(view, now_s)
        if now_s >= self._unblock_s:
            for book in self._books_to_unblock(state):
                book.changed = False
                self._unblock_s = now_s + state.refresh_s
                self._awake.update(dict.fromkeys(headroom.unblocked(book)))
        return grants

    def _books_to_unblock(self, state: PlanState) -> list[Book]:
        books = state.books.values()
        # With preferences, a change in one group can unblock a framework in another.
        changed = state.has_preferences and any(book.changed for book in books)
        found = [b for b in books if (changed or b.changed) and self._headroom.has_blocked(b)]
        return list(books) if changed and found else found

    def _candidates(self, now_s: float) -> Candidates:
        if self.state is not None:
            # Older filters must not hide resources from a framework that has since lost tasks.
            for contender in self.revoker.newly_unmet:
                self._filters.clear(contender.refusals)
            self.revoker.newly_unmet = []
        return super()._candidates(now_s)

    def _rotated(self, candidates: Candidates) -> list[tuple[str, Collection[Contender] | None]]:
        items, state = super()._rotated(candidates), self.state
        if state is None or len(items) == 1:
            return items

        def rank(item: tuple[str, object]) -> int:
            book = state.book_of(item[0])
            assert book is not None
            account = book.accounts[item[0]]
            vacant = account.vacant[0]
            return -vacant if book.group.host_choice == "balanced" else vacant

        return sorted(items, key=rank)

    def revocations(self, view: ClusterView, now_s: float) -> list[Revocation]:
        if self.state is None:
            return super().revocations(view, now_s)
        found = self.revoker.reclaim(view, now_s, self._headroom)
        for hold in self.revoker.progress.holds if found else ():
            contender = self.roster.contender(hold.framework_id, hold.role)
            if contender is not None:
                self._filters.drop_agent(hold.agent_id, [contender.refusals])
        return found

    def next_wake_s(self) -> float | None:
        wake_s, state = super().next_wake_s(), self.state
        if state is None:
            return wake_s
        due_s = -math.inf if self._awake and self._open else state.next_refresh_s()
        if self._books_to_unblock(state):
            due_s = min(due_s, self._unblock_s)
        if due_s == math.inf:
            return wake_s
        return due_s if wake_s is None else min(wake_s, due_s)

    def claim_gate(
        self, framework_id: str, role: str, view: ClusterView, now_s: float
    ) -> ClaimGate | None:
        state, contender = self.state, self.roster.contender(framework_id, role)
        if state is None or contender is None:
            return super().claim_gate(framework_id, role, view, now_s)
        self._headroom.now_s = now_s
        state.sync(view)
        if self._demand.record_commit((framework_id, role), now_s):
            state.enlist(contender, True)
        if (lacking := self.revoker.unmet(view)) != self._demand.lacking:
            self._demand.lacking = lacking
            state.invalidate()
        state.retarget(now_s)
        inner = super().claim_gate(framework_id, role, view, now_s)
        assert inner is not None
        return PlanGate(inner, state, self._headroom, contender)

    # --- Reports ---------------------------------------------------------------------------------

    def guarantees(self, view: ClusterView) -> Mapping[str, Mapping[str, int]]:
        if self.state is None:
            return super().guarantees(view)
        found: dict[str, dict[str, int]] = {}
        for contender, amounts in self._owned_by_contender(self.state):
            quantities.add(found.setdefault(contender.framework_id, {}), amounts)
        return found

    def entitled(self, view: ClusterView) -> EntitlementLookup:
        state = self.state
        if state is None:
            return super().entitled(view)
        owned = {(c.role, c.framework_id): each for c, each in self._owned_by_contender(state)}

        def entitled(role: str, framework_id: str) -> Entitlement:
            if framework_id:
                lacking = self.revoker.lacks(framework_id, role, view)
                return Entitlement(owned.get((role, framework_id), {}), lacking=lacking)
            known = self.roster.roles.get(role)
            limit = known.policy.limit if known is not None else {}
            if role not in state.plan.consumers:
                return Entitlement(limit=limit)
            guarantee, planned = state.entitlement(role)
            return Entitlement(
                guarantee, planned | {n: min(m, planned.get(n, m)) for n, m in limit.items()}
            )

        return entitled

    def _owned_by_contender(self, state: PlanState) -> Iterator[tuple[Contender, dict[str, int]]]:
        """Split what each leaf owns evenly among its frameworks."""
        by_leaf: dict[str, list[Contender]] = {}
        book = state.books[state.plan.default_group]
        for contender in self.roster.all_contenders():
            by_leaf.setdefault(book.leaf(contender.role).path, []).append(contender)
        for path, members in by_leaf.items():
            if owned := state.owned_resources(path):
                part = quantities.whole({name: m // len(members) for name, m in owned.items()})
                yield from ((contender, part) for contender in members)

    def why_waiting(self, state: PlanState, book: Book, leaf: Node, now_s: float) -> str:
        """Return the first reason why a leaf does not get more, or "" if it wants no more."""
        return waiting.why_waiting(state, book, leaf, self.revoker, now_s)

    def demand_of(self, state: PlanState, role: str, framework_id: str, now_s: float) -> list[str]:
        """Describe a framework's consumer in each group that has agents."""
        contender, found = self.roster.contender(framework_id, role), []
        for name, book in state.books.items():
            if book.accounts:
                leaf = book.leaf(role)
                text = f"consumer {leaf.path} in group {name!r} {reasons.position(book, leaf)}"
                if why := waiting.why_waiting(state, book, leaf, self.revoker, now_s, contender):
                    text += f": {why}"
                if contender and state.demand.state(contender, name, now_s) is State.IDLE:
                    text += "; the framework did not use its last offer, so it counts as idle"
                found.append(text)
        return found


def _is_below_a_slot(book: Book, scalars: Mapping[str, int]) -> bool:
    """Return whether an offer is too small for a decline to show that there is no demand."""
    slot = book.meter.amounts((book.scale,)) if len(book.zero) == 1 else {}
    return any(scalars.get(name, 0) < milli for name, milli in slot.items() if name != "gpus")


class _LeafSorter:
    """A sorter for the frameworks within a leaf. It builds a `DrfSorter` only if one is needed."""

    def __init__(
        self, allocator: PlanAllocator, view: ClusterView, grants_made: int, on_failure: OnFailure
    ) -> None:
        self._allocator = allocator
        self._arguments = view, grants_made, on_failure
        self._sorter: DrfSorter | None = None
        self._charges: list[tuple[Contender, Resources]] = []

    def _drf(self) -> DrfSorter:
        if self._sorter is None:
            view, grants_made, on_failure = self._arguments
            root, shares = self._allocator.roster.root, self._allocator.shares_now(view)
            self._sorter = DrfSorter(root, view, shares, grants_made, on_failure)
        while self._charges:
            self._sorter.charge(*self._charges.pop(0))
        return self._sorter

    def walk(
        self, only: Collection[Contender] | None = None, agent_id: str = ""
    ) -> Iterator[Contender]:
        return self._drf().walk(only, agent_id)

    def charge(self, contender: Contender, granted: Resources) -> None:
        self._charges.append((contender, granted))

    def explain_rank(self, contender: Contender, winner: Contender) -> str:
        state = self._allocator.state
        assert state is not None
        mine, theirs = (state.plan.leaf_of(each.role) for each in (contender, winner))
        if mine == theirs:
            return self._drf().explain_rank(contender, winner)
        return f"the plan puts consumer {theirs} before {mine}"

    def positions(self) -> Positions:
        """Rank each role among its siblings by its first leaf in the default group's order."""
        state = self._allocator.state
        assert state is not None
        book, found = state.books[state.plan.default_group], dict(self._drf().positions())
        first: dict[str, Key] = {}
        for key in book.order:
            for contender in (each for each in state.members[key[-1]] if each.contending):
                for role in ancestors(contender.role):
                    first.setdefault(role, key)
        ranked: Counter[str] = Counter()
        for role in sorted(
            first.keys() & {r for r, _ in found}, key=lambda r: (first[r], found[r, ""])
        ):
            ranked[role.rpartition("/")[0]] += 1
            found[role, ""] = ranked[role.rpartition("/")[0]], found[role, ""][1]
        return found
