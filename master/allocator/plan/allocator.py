"""The allocator behind `--allocator plan`. Until it is given a plan, it behaves like `drf`."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import TypeVar

from master.allocator.engine import Candidates, Engine
from master.allocator.headroom import Headroom
from master.allocator.plan import entitlements, rebalance
from master.allocator.plan.demand import Demand
from master.allocator.plan.gate import PlanGate
from master.allocator.plan.guesses import Guesser, guesses
from master.allocator.plan.headroom import PlanHeadroom
from master.allocator.plan.model import Plan
from master.allocator.plan.policy import PlanPolicy
from master.allocator.plan.report import Report
from master.allocator.plan.sorter import LeafSorter
from master.allocator.plan.state import PlanState
from master.allocator.plan.survey import Retargeting
from master.allocator.quantities import add
from master.allocator.roles import Contender, RosterChange
from master.allocator.scheduler.notices import revocations_for
from master.allocator.scheduler.policy import Policy
from master.allocator.scheduler.results import notices_of
from master.allocator.scheduler.waits import Wait
from master.allocator.share_report import Entitlement, EntitlementLookup
from master.allocator.sorter import OnFailure, Sorter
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
from mesos_py.resources import Resources

P = TypeVar("P", bound=Retargeting)


class PlanAllocator(Engine):
    """An allocator that follows a resource plan.

    Attributes:
        state: The plan in force and its accounts, or None.
    """

    # The engine's `Headroom`, once a plan is in force.
    _rules: PlanHeadroom

    def __init__(self, options: AllocatorOptions | None = None) -> None:
        super().__init__(options)
        self.state: PlanState | None = None
        self._demand = Demand()
        self._guesser = Guesser(self.scheduler)
        # The earliest time at which to look for frameworks that the plan no longer blocks.
        self._unblock_s = -math.inf
        self._has_new_rules = False

    # --- Plans -----------------------------------------------------------------------------------

    def set_plan(self, plan: Plan, interval: str = "", *, rebalance: bool = True) -> None:
        """Follow a plan from the next cycle on. Running tasks are charged to its consumers."""
        self.state, self._gate_class = self._new_state(plan, interval), PlanGate
        rules = PlanHeadroom(self._headroom, self._headroom.admission, self.state, self.scheduler)
        self._headroom = self._rules = rules
        self._take_effect(self.state, rebalance=rebalance)

    def switch(self, interval: str, now_s: float) -> None:
        """Take the settings of another interval of the plan."""
        assert self.state is not None
        self.state.switch(interval)
        self.state.quiet_until_s = now_s + self.state.plan.rules.switch_delay
        self._take_effect(self.state, rebalance=True)

    def pause(self, why: str) -> None:
        """Suspend reclaim and record the reason, or resume reclaim if `why` is empty."""
        if self.state is not None and self.state.paused != why:
            self.state.paused, self.scheduler.wake_s = why, -math.inf

    def _new_state(self, plan: Plan, interval: str) -> PlanState:
        state = PlanState(plan, interval, self._agents, self._demand)
        state.paused = self.state.paused if self.state is not None else ""
        for contender in self.roster.all_contenders():
            if contender.contending or contender.watching:
                state.enlist(contender, True)
        return state

    def _take_effect(self, state: PlanState, *, rebalance: bool) -> None:
        for revocation in self.scheduler.notices:
            if not revocation.beneficiary:
                self.scheduler.notices.call_off(revocation)
        is_wanted = rebalance and self.scheduler.victim_policy is not None
        state.is_rebalancing = is_wanted and any(leaf.settings.rebalance for leaf in state.leaves())
        self._has_new_rules, self.scheduler.wake_s = True, -math.inf
        self._dirty.update(self._open)

    # --- Events ----------------------------------------------------------------------------------

    def tell(self, event: Event) -> None:
        if self.state is not None:
            if isinstance(event, (Freed, AgentRemoved)):
                self.state.touched[event.agent_id] = True
            elif isinstance(event, AgentChanged):
                self.state.touched[event.agent.agent_id] = True
            elif isinstance(event, PolicyChanged):
                self.state.invalidate()
        super().tell(event)

    def answered(
        self, offer: Grant, tasks: Sequence[Resources], now_s: float, refuse_s: float
    ) -> None:
        """Learn a framework's demand from the tasks that it launched on an offer, if any."""
        state, contender = self.state, self.roster.contender(offer.framework_id, offer.role)
        if state is None or contender is None or offer.agent_id not in state.placed:
            return
        book = state.placed[offer.agent_id]
        book.note_drift(book.leaf(offer.role))
        if contender.needs:
            return
        if tasks:
            wants_more = self._guesser.launched(state, book, contender, offer, tasks)
        else:
            wants_more = self._guesser.declined(state, book, contender, offer, now_s)
        if not wants_more:
            self._guesser.went_idle(state, book, contender, now_s, refuse_s)

    def _framework_changed(self, row: FrameworkRow) -> None:
        super()._framework_changed(row)
        if self.state is not None:
            for contender in self.roster.contenders_of(row.framework_id):
                self.state.enlist(contender, contender.contending or contender.watching)
                self._guesser.hurry(contender)

    def _apply(self, change: RosterChange) -> None:
        super()._apply(change)
        if self.state is None:
            return
        for contender in change.deactivated:
            for polled in self._rules.polled.values():
                polled.pop(contender, None)
            self._demand.revive(contender)
            self._guesser.hurry(contender)
            if self.roster.contender(*contender.pair) is not contender:
                self._demand.forget(contender)
                self.state.enlist(contender, False)

    def _revived(self, framework_id: str, roles: tuple[str, ...]) -> None:
        super()._revived(framework_id, roles)
        for role in roles:
            contender = self.roster.contender(framework_id, role)
            if self.state is not None and contender and self._demand.revive(contender):
                self.state.invalidate()

    def claim_gate(
        self, framework_id: str, role: str, view: ClusterView, now_s: float
    ) -> ClaimGate | None:
        contender = self.roster.contender(framework_id, role)
        if self.state is not None and contender and self._demand.record_commit(contender, now_s):
            self.state.enlist(contender, True)
        return super().claim_gate(framework_id, role, view, now_s)

    def _claimed(self, grant: Grant, need_name: str) -> None:
        super()._claimed(grant, need_name)
        if self.state is not None and (book := self.state.book_of(grant.agent_id)) is not None:
            self.state.touched[grant.agent_id] = True
            book.note_drift(book.leaf(grant.role))

    # --- Allocation ------------------------------------------------------------------------------

    def make_ranking(self, view: ClusterView, grants_made: int, on_failure: OnFailure) -> Sorter:
        drf = partial(super().make_ranking, view, grants_made, on_failure)
        return drf() if self.state is None else LeafSorter(self.state, drf)

    def make_policy(
        self, view: ClusterView, rules: Headroom, waits: Sequence[Wait], now_s: float
    ) -> Policy:
        if not isinstance(rules, PlanHeadroom):
            return super().make_policy(view, rules, waits, now_s)
        return self._retarget(PlanPolicy, view, rules.state, waits, now_s)

    def _retarget(
        self,
        kind: type[P],
        view: ClusterView,
        state: PlanState,
        waits: Sequence[Wait],
        now_s: float,
    ) -> P:
        reach = self.scheduler.reach_index.at(now_s)
        return kind(
            self.options, self.roster, view, reach, self._ranking, waits, state=state, now_s=now_s
        )

    def allocate(self, view: ClusterView, now_s: float) -> list[Grant]:
        grants, state = super().allocate(view, now_s), self.state
        if state is None:
            return grants
        self._guesser.after_cycle(state, now_s)
        if now_s >= self._unblock_s and self._may_unblock(state):
            self._unblock_s = now_s + state.refresh_s
            for book in state.books.values():
                book.changed = False
                self._awake.update(dict.fromkeys(self._rules.unblocked(book)))
        return grants

    def _may_unblock(self, state: PlanState) -> bool:
        # With preferences, a change in one group can unblock a framework in another.
        return any(self._rules.blocked.values()) and any(b.changed for b in state.books.values())

    def _update_calendar(self, view: ClusterView, now_s: float, *, is_cycle: bool) -> None:
        state, scheduler = self.state, self.scheduler
        if state is None:
            super()._update_calendar(view, now_s, is_cycle=is_cycle)
            return
        for contender, group in self._demand.due_polls(now_s):
            if contender.contending and group in self._rules.polled:
                self._rules.polled[group][contender] = None
        may_reclaim = is_cycle and not state.paused
        is_first = may_reclaim and self._has_new_rules
        if is_first or scheduler.guesses:
            self._refresh_targets(view, state, now_s)
        if is_cycle:
            self._guesser.before_cycle(state, now_s, has_new_rules=is_first)
        if is_first and state.is_rebalancing:
            scheduler.notices.give(rebalance.surplus(state, scheduler.units(view, now_s), now_s))
        super()._update_calendar(view, now_s, is_cycle=is_cycle)
        # This does nothing if a scheduling pass has just run, because a pass recomputes the
        # targets.
        self._refresh_targets(view, state, now_s)
        if may_reclaim:
            self._has_new_rules = False
            self._follow_rebalancing(state, now_s)

    def _refresh_targets(self, view: ClusterView, state: PlanState, now_s: float) -> None:
        if now_s >= state.next_refresh_s():
            if self.roster.with_needs:
                self.scheduler.refresh(view, now_s)
            waits = self.scheduler.current(self._headroom, now_s)
            self._retarget(Retargeting, view, state, waits, now_s)

    def _follow_rebalancing(self, state: PlanState, now_s: float) -> None:
        """End rebalancing once a preemption round finds nothing more to reclaim."""
        scheduler = self.scheduler
        if state.is_rebalancing:
            state.rebalanced = {wait for wait in scheduler.waits if wait.paid}
            has_more = scheduler.notices.new or not scheduler.is_round_due(now_s)
            state.is_rebalancing = bool(scheduler.waits and has_more)
        elif state.rebalanced:
            state.rebalanced &= {wait for wait in scheduler.waits if wait.paid}

    def _rotated(self, candidates: Candidates) -> list[tuple[str, Collection[Contender] | None]]:
        """Sort the agents to offer by their group's `host_choice`, with owned hosts last."""
        items = super()._rotated(candidates)
        if self.state is not None and len(items) > 1:
            items.sort(key=partial(_host_rank, self.state))
        return items

    def next_wake_s(self) -> float | None:
        wake_s, state = super().next_wake_s(), self.state
        if state is None:
            return wake_s
        if self._awake and self._open:
            return -math.inf
        # For a small plan, `refresh_s` is 0. Each allocation cycle then recomputes stale targets
        # itself, so only `expiry_s` needs a timer.
        refresh_s = state.next_refresh_s() if state.refresh_s else state.expiry_s
        due_s = min(refresh_s, self._guesser.wake_s, math.inf if wake_s is None else wake_s)
        if self._may_unblock(state):
            due_s = min(due_s, self._unblock_s)
        return due_s if due_s < math.inf else None

    # --- Dry runs --------------------------------------------------------------------------------

    def snapshot(self, view: ClusterView, now_s: float) -> PlanState:
        """Return a copy of the state with up-to-date holdings and targets."""
        assert self.state is not None
        self.scheduler.refresh(view, now_s)
        return self._dry_rules(self.state.copy(), view, now_s).state

    def preview(self, plan: Plan, interval: str, view: ClusterView, now_s: float) -> PlanState:
        """Return the state that another plan would have now."""
        self.scheduler.refresh(view, now_s)
        return self._dry_rules(self._new_state(plan, interval), view, now_s).state

    def report(self, view: ClusterView, now_s: float) -> Report:
        """Return a snapshot of the resource plan that can explain why each consumer waits."""
        run_pass = partial(self.dry_pass, view, now_s)
        return Report(self.snapshot(view, now_s), run_pass, self.scheduler.waits, now_s)

    def would_reclaim(self, state: PlanState, view: ClusterView, now_s: float) -> list[Revocation]:
        """Return the revocations that a previewed plan would cause if demand stayed as it is."""
        if self.scheduler.victim_policy is None:
            return []
        rules = self._dry_rules(state.copy(), view, now_s)
        rules.state.is_rebalancing, rules.state.paused = True, ""
        found = list(rebalance.surplus(rules.state, self.scheduler.units(view, now_s), now_s))
        waits = [wait for wait in self.scheduler.current(rules, now_s) if not wait.is_guess]
        for contender, (need, _) in guesses(rules.state, {}, now_s, is_unlimited=True).items():
            waits.append(Wait(contender, need, need.count, 0, now_s, is_guess=True))
        policy = self._retarget(PlanPolicy, view, rules.state, waits, now_s)
        policy.is_preview = True
        done = self.scheduler.run_pass(policy, rules, now_s, leaving=found)
        rules.begin(view, ())  # The messages describe the holdings before the reclaim.
        return revocations_for([*found, *notices_of(done)])

    def _dry_rules(self, state: PlanState, view: ClusterView, now_s: float) -> PlanHeadroom:
        self._reload_policies()
        rules = PlanHeadroom(self._headroom, self._headroom.admission.copy(), state, self.scheduler)
        rules.begin(view, ())
        self._retarget(Retargeting, view, state, self.scheduler.current(rules, now_s), now_s)
        return rules

    def _dry_run_headroom(self, view: ClusterView, now_s: float) -> Headroom:
        if self.state is None:
            return super()._dry_run_headroom(view, now_s)
        rules = self._dry_rules(self.state.copy(), view, now_s)
        return self._with_next_calendar(rules, view, now_s)

    # --- Entitlements ----------------------------------------------------------------------------

    def guarantees(self, view: ClusterView) -> Mapping[str, Mapping[str, int]]:
        if self.state is None:
            return super().guarantees(view)
        found: dict[str, dict[str, int]] = {}
        for (framework_id, _), owned in entitlements.of_frameworks(self.state, self.roster).items():
            add(found.setdefault(framework_id, {}), owned)
        return found

    def entitled(self, view: ClusterView) -> EntitlementLookup:
        state = self.state
        if state is None:
            return super().entitled(view)
        owned = entitlements.of_frameworks(state, self.roster)

        def entitled(role: str, framework_id: str) -> Entitlement:
            if not framework_id:
                return entitlements.of_role(state, self.roster, role)
            return Entitlement(owned.get((framework_id, role), {}))

        return entitled


def _host_rank(state: PlanState, candidate: tuple[str, object]) -> tuple[bool, int]:
    book = state.placed[candidate[0]]
    vacant = book.vacant(candidate[0], "cpus")
    return bool(book.owner), -vacant if book.group.host_choice == "balanced" else vacant
