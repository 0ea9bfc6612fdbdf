"""The allocator behind `--allocator plan`. Until it is given a plan, it behaves like `drf`."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from master.allocator.engine import Candidates, Engine
from master.allocator.filters import blocked_until
from master.allocator.headroom import Headroom
from master.allocator.plan import rebalance
from master.allocator.plan.book import IDLE_OWNER, Book, Key
from master.allocator.plan.demand import EVIDENCE_S, HUNGRY_USE, Demand
from master.allocator.plan.gate import PlanGate
from master.allocator.plan.guesses import guesses
from master.allocator.plan.headroom import PlanHeadroom
from master.allocator.plan.model import Plan
from master.allocator.plan.policy import PlanPolicy, agents_of, guessed_size
from master.allocator.plan.report import Report
from master.allocator.plan.state import PlanState
from master.allocator.quantities import add, covers, whole
from master.allocator.roles import Contender, RosterChange
from master.allocator.scheduler.notices import revocations_for
from master.allocator.scheduler.policy import Policy
from master.allocator.scheduler.results import notices_of
from master.allocator.scheduler.waits import LAPSE_S, Wait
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
    Need,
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

    _headroom: PlanHeadroom
    headroom_class = PlanHeadroom

    def __init__(self, options: AllocatorOptions | None = None) -> None:
        super().__init__(options)
        self.state: PlanState | None = None
        self._demand = Demand()
        self._headroom.has_room = self._has_room
        # When to look for frameworks that the plan no longer blocks, and for inferred demand.
        self._unblock_s = self._guess_s = -math.inf
        self._is_guess_stale = self._has_new_rules = False

    # --- Plans -----------------------------------------------------------------------------------

    def set_plan(self, plan: Plan, interval: str = "", *, rebalance: bool = True) -> None:
        """Follow a plan from the next cycle on. Running tasks are charged to its consumers."""
        self.state, self._gate_class = self._new_state(plan, interval), PlanGate
        self._headroom.set_state(self.state)
        self._take_effect(self.state, rebalance=rebalance)

    def switch(self, interval: str, now_s: float) -> None:
        """Take the settings of another interval of the plan."""
        assert self.state is not None
        self.state.switch(interval)
        self.state.quiet_until_s = now_s + self.state.plan.rules.switch_delay
        self._take_effect(self.state, rebalance=True)

    def _take_effect(self, state: PlanState, *, rebalance: bool) -> None:
        for revocation in self.scheduler.notices:
            if not revocation.beneficiary:
                self.scheduler.notices.call_off(revocation)
        is_wanted = rebalance and self.scheduler.victim_policy is not None
        state.is_rebalancing = is_wanted and any(leaf.settings.rebalance for leaf in state.leaves())
        self._has_new_rules, self._guess_s = True, -math.inf
        self.scheduler.wake_s = -math.inf
        self._dirty.update(self._open)

    def _new_state(self, plan: Plan, interval: str) -> PlanState:
        state = PlanState(plan, interval, self._agents, self._demand)
        state.paused = self.state.paused if self.state is not None else ""
        for contender in self.roster.all_contenders():
            if contender.contending or contender.watching:
                state.enlist(contender, True)
        return state

    def pause(self, why: str) -> None:
        """Reclaim nothing for the given reason, or resume if it is empty."""
        if self.state is not None and self.state.paused != why:
            self.state.paused, self.scheduler.wake_s = why, -math.inf

    def snapshot(self, view: ClusterView, now_s: float) -> PlanState:
        """Return a copy of the state with up-to-date holdings and targets."""
        return self._dry_rules(view, now_s, None)[1]

    def preview(self, plan: Plan, interval: str, view: ClusterView, now_s: float) -> PlanState:
        """Return the state that another plan would have now."""
        return self._dry_rules(view, now_s, self._new_state(plan, interval))[1]

    def _dry_rules(
        self, view: ClusterView, now_s: float, state: PlanState | None
    ) -> tuple[PlanHeadroom, PlanState]:
        self._reload_policies()
        rules = self._headroom.dry_run_copy(view, state)
        assert rules.state is not None
        self._retarget(view, rules, self.scheduler.current(rules, now_s), now_s)
        return rules, rules.state

    def _dry_run_headroom(self, view: ClusterView, now_s: float) -> Headroom:
        if self.state is None:
            return super()._dry_run_headroom(view, now_s)
        rules, _ = self._dry_rules(view, now_s, None)
        rules.load(self.scheduler.calendar)
        return rules

    def report(self, view: ClusterView, now_s: float) -> Report:
        """Return the current state with the reasons why its consumers wait."""
        return Report(
            self.snapshot(view, now_s),
            lambda: self.dry_pass(view, now_s),
            self.scheduler.waits,
            now_s,
        )

    def would_reclaim(self, state: PlanState, view: ClusterView, now_s: float) -> list[Revocation]:
        """Return the revocations that a previewed plan would cause if demand stayed as it is."""
        if self.scheduler.victim_policy is None:
            return []
        rules, state = self._dry_rules(view, now_s, state.copy())
        state.is_rebalancing, state.paused = True, ""
        found = list(rebalance.surplus(state, self.scheduler.units(view, now_s), now_s))
        waits = [wait for wait in self.scheduler.current(rules, now_s) if not wait.is_guess]
        for one, (need, _) in guesses(state, {}, now_s, is_unlimited=True).items():
            waits.append(Wait(one, need, need.count, 0, now_s, is_guess=True))
        policy = self._retarget(view, rules, waits, now_s, is_preview=True)
        policy.divide()
        done = self.scheduler.run_pass(policy, rules, now_s, leaving=found)
        rules.begin(view, ())
        return revocations_for([*found, *notices_of(done)])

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
        state, contender = self.state, self.roster.contender(offer.framework_id, offer.role)
        book = state.book_of(offer.agent_id) if state is not None else None
        if state is None or book is None or contender is None:
            return
        book.drifted |= book.leaf(offer.role).index not in book.unbounded
        if contender.needs:
            return
        demand, offered = self._demand, offer.resources.plain.scalars
        bookings = self.scheduler.calendar.on(offer.agent_id)
        paid = (
            next((b.wait for b in bookings if b.owner is contender and b.wait.paid), None)
            if bookings
            else None
        )
        if tasks:
            book.stale |= demand.record_launch(contender, tasks, is_proof=paid is not None)
            self._guess_s = -math.inf if paid else self._guess_s
            used, size = dict[str, int](), demand.task_size(contender)
            for each in tasks:
                add(used, each.plain.scalars)
            # It may want more if the offer was used up or had no room for another task.
            for name, milli in used.items():
                if milli >= HUNGRY_USE * offered.get(name, 0) or offered[name] - milli < size.get(
                    name, 0
                ):
                    book.stale |= demand.record_use(contender, book.group.name)
                    return
        elif paid is None and _is_too_small(offered, guessed_size(state, book, contender)):
            return
        if paid is not None and not tasks:
            demand.of(contender).lapsed_until_s, demand.of(contender).proven = now_s + LAPSE_S, 0
            self.scheduler.lapse(paid, now_s)
        if demand.record_decline(contender, book.group.name, now_s + max(EVIDENCE_S, refuse_s)):
            self._guess_s = -math.inf if contender in self.scheduler.guesses else self._guess_s
            state.invalidate()

    def _framework_changed(self, row: FrameworkRow) -> None:
        super()._framework_changed(row)
        for contender in self.roster.contenders_of(row.framework_id) if self.state else ():
            assert self.state is not None
            self.state.enlist(contender, contender.contending or contender.watching)
            self._guess_s = -math.inf if contender in self.scheduler.guesses else self._guess_s

    def _apply(self, change: RosterChange) -> None:
        super()._apply(change)
        for contender in change.deactivated:
            for polled in self._headroom.polled.values():
                polled.pop(contender, None)
            self._demand.revive(contender)
            if self.roster.contender(*contender.pair) is not contender:
                self._demand.forget(contender)
                self._guess_s = -math.inf
                if self.state is not None:
                    self.state.enlist(contender, False)

    def _revived(self, framework_id: str, roles: tuple[str, ...]) -> None:
        super()._revived(framework_id, roles)
        for contender in filter(None, (self.roster.contender(framework_id, r) for r in roles)):
            if self._demand.revive(contender) and self.state is not None:
                self.state.invalidate()

    # --- Allocation ------------------------------------------------------------------------------

    def make_ranking(self, view: ClusterView, grants_made: int, on_failure: OnFailure) -> Sorter:
        if self.state is None:
            return DrfSorter(self.roster.root, view, self.shares_now(view), grants_made, on_failure)
        return _LeafSorter(self, view, grants_made, on_failure)

    def make_policy(
        self, view: ClusterView, rules: Headroom, waits: Sequence[Wait], now_s: float
    ) -> Policy:
        assert isinstance(rules, PlanHeadroom)
        if rules.state is None:
            return super().make_policy(view, rules, waits, now_s)
        policy = self._retarget(view, rules, waits, now_s)
        policy.divide()
        return policy

    def _retarget(
        self,
        view: ClusterView,
        rules: PlanHeadroom,
        waits: Sequence[Wait],
        now_s: float,
        *,
        is_preview: bool = False,
    ) -> PlanPolicy:
        assert rules.state is not None
        inputs = (
            self.options,
            self.roster,
            view,
            self.scheduler.reach_index.at(now_s),
            self._ranking,
        )
        return PlanPolicy(*inputs, waits, state=rules.state, now_s=now_s, is_preview=is_preview)

    def _update_calendar(self, view: ClusterView, now_s: float, *, is_cycle: bool) -> None:
        state, headroom, scheduler = self.state, self._headroom, self.scheduler
        if state is None:
            super()._update_calendar(view, now_s, is_cycle=is_cycle)
            return
        headroom.now_s = now_s
        for contender, group in self._demand.due_polls(now_s):
            if contender.contending and group in headroom.polled:
                headroom.polled[group][contender] = None
        self._is_guess_stale = True
        is_guess_due = is_cycle and now_s >= self._guess_s
        if is_guess_due or not self.roster.with_needs:
            self._refresh_targets(view, state, now_s)
        if is_guess_due:
            self._update_guesses(state, now_s)
        is_first = is_cycle and self._has_new_rules and not state.paused
        if is_first and state.is_rebalancing:
            scheduler.notices.give(rebalance.surplus(state, scheduler.units(view, now_s), now_s))
        super()._update_calendar(view, now_s, is_cycle=is_cycle)
        self._refresh_targets(view, state, now_s)
        if is_cycle and not state.paused:
            self._has_new_rules = False
            # Rebalancing goes on for as long as rounds find something to reclaim.
            state.is_rebalancing &= bool(scheduler.notices.new) or not scheduler.is_round_due(now_s)

    def _refresh_targets(self, view: ClusterView, state: PlanState, now_s: float) -> None:
        if now_s >= state.next_refresh_s():
            if self.roster.with_needs:
                self.scheduler.refresh(view, now_s)
            waits = self.scheduler.current(self._headroom, now_s)
            self._retarget(view, self._headroom, waits, now_s)

    def _update_guesses(self, state: PlanState, now_s: float) -> None:
        scheduler = self.scheduler
        paid = {
            wait.contender: wait.paid for wait in scheduler.waits if wait.is_guess and wait.paid
        }
        found = (
            guesses(state, paid, now_s, is_unlimited=state.is_rebalancing)
            if scheduler.victim_policy
            else {}
        )
        for one in scheduler.guesses.keys() - found.keys():
            self._demand.of(one).proven = 0
        if found or scheduler.guesses:
            scheduler.guesses, scheduler.wake_s = found, now_s
        self._guess_s = now_s + max(scheduler.interval_s, state.refresh_s)
        self._is_guess_stale = False

    def _has_room(self, rules: Headroom, view: ClusterView, book: Book, one: Contender) -> bool:
        """Return whether a group has free resources for a framework's next task."""
        assert self.state is not None
        if self._demand.is_idle(one, book.group.name):
            return False
        size = Resources(guessed_size(self.state, book, one))
        need = one.needs[-1] if one.needs else Need(one.role, size)
        reach = self.scheduler.reach_index.at(self._now_s)
        mask = reach.of_need(one, need) & agents_of(book, reach)
        if not need.resources or not covers(
            need.resources.scalars | book.available(book.leaf(one.role)), need.resources.scalars
        ):
            return False
        return any(
            book.has_vacancy(agent_id, need.resources.scalars)
            and blocked_until(one.refusals.get(agent_id, ()), need.resources, self._now_s) is None
            and not rules.refusal(one, self._agents[agent_id], need.resources.scalars)
            for agent_id in self.scheduler.vacancies.with_room(view, reach, need.resources, mask)
            if agent_id in self._agents
        )

    def allocate(self, view: ClusterView, now_s: float) -> list[Grant]:
        grants, state = super().allocate(view, now_s), self.state
        if state is not None and now_s >= self._unblock_s:
            for book in self._books_to_unblock(state):
                book.changed = False
                self._unblock_s = now_s + state.refresh_s
                self._awake.update(dict.fromkeys(self._headroom.unblocked(book)))
        return grants

    def _books_to_unblock(self, state: PlanState) -> list[Book]:
        books = state.books.values()
        # With preferences, a change in one group can unblock a framework in another.
        changed = state.has_preferences and any(book.changed for book in books)
        found = [b for b in books if (changed or b.changed) and self._headroom.has_blocked(b)]
        return list(books) if changed and found else found

    def _rotated(self, candidates: Candidates) -> list[tuple[str, Collection[Contender] | None]]:
        items, state = super()._rotated(candidates), self.state
        if state is None or len(items) == 1:
            return items

        def rank(item: tuple[str, object]) -> int:
            book = state.book_of(item[0])
            assert book is not None
            vacant = book.vacant(item[0], "cpus")
            return -vacant if book.group.host_choice == "balanced" else vacant

        return sorted(items, key=rank)

    def next_wake_s(self) -> float | None:
        wake_s, state = super().next_wake_s(), self.state
        if state is None:
            return wake_s
        due_s = -math.inf if self._awake and self._open else math.inf
        if state.refresh_s or state.expiry_s < math.inf:
            due_s = min(due_s, state.next_refresh_s() if state.refresh_s else state.expiry_s)
        if self._is_guess_stale and self._guess_s < due_s and self._is_contended(state):
            due_s = self._guess_s
        if self._books_to_unblock(state):
            due_s = min(due_s, self._unblock_s)
        if due_s == math.inf:
            return wake_s
        return due_s if wake_s is None else min(wake_s, due_s)

    def _is_contended(self, state: PlanState) -> bool:
        """Return whether inferred demand could change: a framework without needs lacks something."""
        for book in state.books.values():
            if book.held_by and book.order and book.order[0][0] < IDLE_OWNER:
                return (
                    len(self.roster.with_needs) < sum(map(len, state.members.values()))
                    if self.roster.with_needs
                    else True
                )
        return bool(self.scheduler.guesses)

    def claim_gate(
        self, framework_id: str, role: str, view: ClusterView, now_s: float
    ) -> ClaimGate | None:
        contender = self.roster.contender(framework_id, role)
        if self.state is not None and contender and self._demand.record_commit(contender, now_s):
            self.state.enlist(contender, True)
        return super().claim_gate(framework_id, role, view, now_s)

    # --- Reports ---------------------------------------------------------------------------------

    def guarantees(self, view: ClusterView) -> Mapping[str, Mapping[str, int]]:
        if self.state is None:
            return super().guarantees(view)
        found: dict[str, dict[str, int]] = {}
        for contender, amounts in self._owned_by_contender(self.state):
            add(found.setdefault(contender.framework_id, {}), amounts)
        return found

    def entitled(self, view: ClusterView) -> EntitlementLookup:
        state = self.state
        if state is None:
            return super().entitled(view)
        owned = {(c.role, c.framework_id): each for c, each in self._owned_by_contender(state)}

        def entitled(role: str, framework_id: str) -> Entitlement:
            if framework_id:
                lacking = self._lacking(view, framework_id, role)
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
        """Split what each leaf owns evenly among its users, and then among their frameworks."""
        by_leaf: dict[str, dict[tuple[str, str], list[Contender]]] = {}
        book = state.books[state.plan.default_group]
        for one in self.roster.all_contenders():
            by_leaf.setdefault(book.leaf(one.role).path, {}).setdefault(one.owner, []).append(one)
        for path, users in by_leaf.items():
            owned = state.entitlement(path)[0]
            for members in users.values() if owned else ():
                part = whole({n: m // (len(users) * len(members)) for n, m in owned.items()})
                yield from ((contender, part) for contender in members)


def _is_too_small(offered: Mapping[str, int], task: Mapping[str, int]) -> bool:
    """Return whether an offer is too small for its decline to say anything about the demand."""
    return any(offered.get(name, 0) < milli for name, milli in task.items() if name != "gpus")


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
