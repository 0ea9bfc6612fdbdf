"""Decide when to reclaim under a plan, and keep the state between rounds."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from operator import sub
from typing import Final

from master.allocator.headroom import Headroom
from master.allocator.plan.book import OWN, Book, exceeds
from master.allocator.plan.demand import State
from master.allocator.plan.floors import Floors, Terms, rounded_down
from master.allocator.plan.groups import Vector
from master.allocator.plan.hold_policy import PlanPolicy
from master.allocator.plan.rounds import Claim, Pace, Round, fraction
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.plan.victims import Context
from master.allocator.revocation import need_reasons
from master.allocator.revocation.holds import Holds
from master.allocator.revocation.large_work import Policy
from master.allocator.revocation.needs import Bundle, Demand, UnmetNeeds, offered
from master.allocator.revocation.progress import Pair, remove_if
from master.allocator.revocation.revoker import Revoker
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure
from mesos_py.allocation import AgentRow, AllocatorOptions, ClusterView, Revocation

# After this long, a task may be reclaimed even if it is larger than its holder's excess.
LAST_RESORT_S: Final = 8.0
# After wasting reclaimed resources, a framework waits this long. The wait doubles each time.
FIRST_BACKOFF_S: Final = 30.0
MAX_BACKOFF_S: Final = 600.0
# The part of its ownership that is reclaimed at first for a framework without needs.
FIRST_PROBE: Final = 0.25
# The number of agents whose tasks one round reads.
_AGENT_BUDGET: Final = 2000
# The longest wait after unsuccessful rounds, in intervals.
_MAX_RETRY_INTERVALS: Final = 8.0
_EPSILON: Final = 1e-9


@dataclass(slots=True)
class _Deficit:
    """How long a framework has had a claim in a group.

    `is_claim` is true while a floor allows its next task, and `started` once the deadband was
    exceeded. `proven` is the part of the capacity that was reclaimed for it and then used.
    """

    since_s: float
    retry_s: float = -math.inf
    wait_s: float = 0.0
    is_claim: bool = False
    started: bool = False
    proven: float = 0.0


class Reclaimer(Revoker):
    """A `Revoker` that follows the plan's targets instead of guarantees, once `state` is set.

    Attributes:
        paused: Why nothing may be reclaimed at present, or "".
        wasted: How often reclaimed resources were not used.
    """

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        agents: Mapping[str, AgentRow],
        open_agents: Collection[str] = (),
    ) -> None:
        super().__init__(options, roster, agents, open_agents)
        self.state: PlanState | None = None
        self.paused = ""
        self.wasted = 0
        self._deficits: dict[tuple[str, Contender], _Deficit] = {}
        # By role and framework name, so that a new framework ID does not reset it: the end of the
        # backoff and its length.
        self._backoffs: dict[Pair, tuple[float, float]] = {}
        self._shared: dict[Revocation, float] = {}
        self._rebalancing: list[Revocation] = []
        self._rebalance_due = False
        self._quiet_until_s = self._check_s = -math.inf
        self._rounds = 0

    def set_state(self, state: PlanState, *, rebalance: bool, quiet_until_s: float) -> None:
        """Follow another plan or interval. Nothing is reclaimed on demand until `quiet_until_s`."""
        self.state = state
        self.wanted = {}
        self.progress.hold_s = state.plan.rules.hold
        self.progress.excuse()
        self._deficits.clear()
        state.stuck.clear()
        for revocation in self._rebalancing:
            self.progress.cancel(revocation)
        self._rebalancing = []
        leaves = (leaf for book in state.books.values() for leaf in book.tree.leaves)
        self._rebalance_due = rebalance and any(leaf.settings.rebalance for leaf in leaves)
        self._quiet_until_s = quiet_until_s
        self._check_s = -math.inf

    def declared(self, framework_id: str) -> Mapping[str, Demand]:
        """Return a framework's declared needs by role."""
        return self._demands.get(framework_id, {})

    def unmet(self, view: ClusterView) -> dict[Contender, Mapping[Bundle, int]]:
        """Return the unmet needs of the frameworks that can receive resources."""
        found = {}
        for framework_id, by_role in self._demands.items():
            for role, demand in by_role.items():
                one = self._roster.contender(framework_id, role)
                if one is None or not (one.contending or one.watching):
                    continue
                if lacking := demand.lacking(view.held(framework_id, role)):
                    found[one] = lacking
        return found

    # --- Start of a cycle ------------------------------------------------------------------------

    def begin_cycle(self, view: ClusterView, now_s: float, on_failure: OnFailure) -> list[str]:
        state = self.state
        if state is None:
            return super().begin_cycle(view, now_s, on_failure)
        self._now_s = now_s
        if self._demands or state.demand.waiting or state.demand.lacking:
            state.demand.waiting = self.waiting_needs(view, on_failure)
            lacking = self.unmet(view)
            self._track_shortfalls(lacking)
            if lacking != state.demand.lacking:
                state.demand.lacking = lacking
                state.invalidate()
        for (_, one), deficit in self._deficits.items() if self._needs_changed else ():
            if one.framework_id in self._needs_changed:
                deficit.retry_s, deficit.wait_s = -math.inf, 0.0
        self._refused.clear()
        state.retarget(now_s)
        progress = self.progress
        if progress:
            wanted = self._still_wanted(state, now_s)
            for pair in progress.expire(view, now_s, wanted, self._needs_changed, on_failure):
                self._postpone(pair)
        self._needs_changed.clear()
        policy = partial(self.hold_policy, view, on_failure)
        self.hold_for_large_work(view, now_s, state.demand.waiting, policy)
        if not progress.released:
            return []
        released, progress.released = progress.released, {}
        return [agent_id for agent_id in released if agent_id in self._agents]

    def hold_policy(self, view: ClusterView, on_failure: OnFailure) -> Policy:
        base = super().hold_policy(view, on_failure)
        if self.state is None:
            return base
        claims = [key for key, deficit in self._deficits.items() if deficit.is_claim]
        return PlanPolicy(self.state, base, claims, reclaims=self._policy is not None)

    def why_not_revoked(
        self, contender: Contender, bundle: Bundle, count: int, view: ClusterView, now_s: float
    ) -> list[str]:
        if self.state is None:
            return super().why_not_revoked(contender, bundle, count, view, now_s)
        # The findings about the framework's consumer give the other reasons.
        return [
            need_reasons.next_attempt(self.large_work.paused_s(contender, now_s, "wasted", "turn"))
        ]

    def preview(self, view: ClusterView, now_s: float) -> dict[Contender, UnmetNeeds]:
        return super().preview(view, now_s) if self.state is None else {}

    def _still_wanted(self, state: PlanState, now_s: float) -> dict[Pair, Counter[Bundle]]:
        """Return the held bundles that their claimants still want and are still entitled to."""
        found: dict[Pair, Counter[Bundle]] = {}
        deficits: dict[Node, Vector] = {}
        for hold in self.progress.holds:
            book = state.book_of(hold.agent_id)
            contender = self._roster.contender(hold.framework_id, hold.role)
            if book is None or contender is None or hold.unit is not None:
                continue
            kind = state.demand.state(contender, book.group.name, now_s)
            leaf, lacking = book.leaf(hold.role), state.demand.lacking.get(contender, {})
            kept = found.setdefault((hold.framework_id, hold.role), Counter())
            # A reclaim within a leaf does not depend on its target, and a finished one is paid for.
            is_exempt = kind is State.STATED and (
                not hold.is_cancellable(state.view)
                or any(book.leaf(r.role) is leaf for r in hold.in_progress)
            )
            for bundle in hold.bundles:
                deficit = deficits.get(leaf) or book.deficit(leaf)
                wanted = kind is State.HUNGRY or kept[bundle] < lacking.get(bundle, 0)
                price = book.accounts[hold.agent_id].meter.cost(bundle.resources.scalars)
                # A merged probe is kept while at least half of it is needed.
                needed = tuple([-(-each // 2) for each in price])
                if kind is not State.HUNGRY:
                    needed = rounded_down(book, leaf, price)
                if wanted and (is_exempt or not exceeds(needed, deficit)):
                    kept[bundle] += 1
                    deficits[leaf] = tuple(map(sub, deficit, price))
        return found

    # --- Proof of use ----------------------------------------------------------------------------

    def record_use(self, book: Book, contender: Contender, units: Vector) -> None:
        """Record that a framework launched tasks on reclaimed resources."""
        self._backoffs.pop((contender.role, contender.name), None)
        deficit = self._deficits.get((book.group.name, contender))
        if deficit is not None:
            deficit.proven += fraction(book, units)

    def _postpone(self, key: Pair) -> None:
        if self.state is None:
            super()._postpone(key)
            return
        contender = self._roster.contender(*key)
        if contender is None or self.backoff_s(contender, self._now_s):
            return
        self.wasted += 1
        remove_if(self._backoffs, lambda k: self._backoffs[k][0] + MAX_BACKOFF_S < self._now_s)
        _, last_s = self._backoffs.get((contender.role, contender.name), (0.0, 0.0))
        wait_s = min(max(FIRST_BACKOFF_S, 2 * last_s), MAX_BACKOFF_S)
        self._backoffs[contender.role, contender.name] = self._now_s + wait_s, wait_s
        for name in self.state.books:
            if deficit := self._deficits.get((name, contender)):
                deficit.proven = 0.0

    def backoff_s(self, contender: Contender, now_s: float) -> float:
        """Return how much longer nothing is reclaimed for a framework that wasted resources."""
        until_s, _ = self._backoffs.get((contender.role, contender.name), (now_s, 0.0))
        return max(0.0, until_s - now_s)

    # --- End of a cycle --------------------------------------------------------------------------

    def next_wake_s(self) -> float | None:
        if self.state is None:
            return super().next_wake_s()
        wakes = list(self.hold_deadlines_s())
        if self._has_work(self.state):
            wakes.append(self._check_s)
        after = (at_s if at_s > self._now_s else self._now_s + self._interval_s for at_s in wakes)
        return min(after, default=None)

    def _has_work(self, state: PlanState) -> bool:
        if self._policy is None:
            return False
        if self._rebalance_due or self._rebalancing or self._deficits or state.demand.waiting:
            return True
        for book in state.books.values():
            if book.is_contended():
                return True
        return False

    def reclaim(self, view: ClusterView, now_s: float, headroom: Headroom) -> list[Revocation]:
        """Run a round in each group that needs one, and return the new revocations."""
        state = self.state
        assert state is not None
        self._now_s = now_s
        if now_s < self._check_s or not self._has_work(state):
            return []
        self._check_s = now_s + self._interval_s
        state.sync(view)
        state.retarget(now_s)
        self._trim_to_hard_rules(state, view)
        due = self._find_due(state, now_s)
        if self.progress.is_cancelling:
            # A round would count on what those revocations free.
            self._check_s = now_s
            return []
        if self.paused or not (due or self._rebalance_due or self._rebalancing):
            return []
        state.retarget(now_s, force=True)
        self._withdraw_surplus(state)
        remove_if(self._shared, lambda each: each not in self.progress)
        self._rounds += 1
        found: list[Revocation] = []
        if self._rebalance_due:
            self._rebalance_due = False
            planned = self._new_round(state.counted_once(now_s), view, headroom, Pace(), math.inf)
            found = planned.rebalance()
            self.progress.track(None, found, now_s)
            self._rebalancing += found
        rules = state.plan.rules
        pace = Pace(max(1.0, rules.max_kills_per_s * self._interval_s))
        for name, book in state.books.items():
            busy = sum(p for r, p in self._shared.items() if r.agent_id in book.accounts)
            pace.shares[name] = rules.max_reclaim_per_round - _EPSILON - busy
        planned = self._new_round(state, view, headroom, pace, _AGENT_BUDGET)
        claims = [self._claim(state, one, groups, now_s) for one, groups in due.items()]
        planned.serve(claims)
        for claim in claims:
            self._record_result(state, claim, planned.is_exhausted(), now_s)
        found += self._start(planned, now_s)
        self.progress.note_baselines(partial(self.allocated_to, state.view))
        return found

    def _trim_to_hard_rules(self, state: PlanState, view: ClusterView) -> None:
        """Drop the bundles that a loss of capacity or a new plan has made impossible."""
        holds = [hold for hold in self.progress.holds if hold.excused and hold.in_progress]
        for book in state.books.values() if holds else ():
            model = book.copy()
            for each in self.progress:
                if each.agent_id in book.accounts:
                    pair = each.framework_id, each.role
                    model.charge(each.agent_id, pair, each.resources.scalars, -1)
            for hold in (each for each in holds if each.agent_id in book.accounts):
                pair = hold.framework_id, hold.role
                for count, bundle in enumerate(hold.bundles):
                    if not model.admits(hold.agent_id, pair, bundle.resources.scalars):
                        self.progress.trim(view, hold, count)
                        break
                    model.charge(hold.agent_id, pair, bundle.resources.scalars)

    def dry_run(
        self, state: PlanState, view: ClusterView, now_s: float, headroom: Headroom
    ) -> list[Revocation]:
        """Return what would be reclaimed under another plan if demand stayed as it is."""
        if self._policy is None:
            return []
        context = Context(view, self._agents, headroom, self._policy, now_s, self._rounds)
        found = Round(state.counted_once(now_s), context, Pace(), math.inf).rebalance()
        planned = Round(
            state, context._replace(rules=headroom.planning_copy(view)), Pace(), math.inf
        )
        planned.assume(found, Holds())
        claims: dict[Contender, Claim] = {}
        for book, one, _ in _claimants(state, now_s):
            if one not in claims:
                claims[one] = Claim(one, self.declared(one.framework_id).get(one.role))
            started = _beyond_deadband(book, one)
            claims[one].terms[book.group.name] = _terms(state, started, last_resort=True)
        planned.serve(list(claims.values()))
        return found + [each for hold in planned.all_holds() for each in hold.in_progress]

    def _new_round(
        self, state: PlanState, view: ClusterView, headroom: Headroom, pace: Pace, budget: float
    ) -> Round:
        assert self._policy is not None
        rules = headroom.planning_copy(view)
        context = Context(view, self._agents, rules, self._policy, self._now_s, self._rounds)
        planned = Round(state, context, pace, budget)
        planned.assume(self.progress, self.progress.holds)
        return planned

    def _find_due(self, state: PlanState, now_s: float) -> dict[Contender, list[str]]:
        """Update how long each claim has waited, and return the groups in which it is due."""
        deficits, due = {}, dict[Contender, list[str]]()
        floors = {name: Floors(state.books[name], each) for name, each in state.surveys.items()}
        preemptors = self._preemptors()
        for book, one, prices in _claimants(state, now_s):
            key = book.group.name, one
            deficit = deficits[key] = self._deficits.get(key) or _Deficit(now_s)
            deficit.started = deficit.started or _beyond_deadband(book, one)
            terms = _terms(state, deficit.started, last_resort=True)
            # The targets count offers, which the round assumes to be declined.
            was_claim, deficit.is_claim = (
                deficit.is_claim,
                floors[key[0]].has_any(one, prices, terms),
            )
            if not (deficit.is_claim or offered(state.view, one.framework_id, one.role)):
                # The delay starts when it falls below its share, not when it began to want more.
                # One check is not enough to tell, because an offer to a sibling counts as held.
                deficit.since_s = deficit.since_s if was_claim else now_s
            elif (due_s := self._claim_due_s(book, one, deficit)) > now_s:
                self._check_s = min(self._check_s, due_s)
            elif not self.backoff_s(one, now_s) and one not in preemptors:
                due.setdefault(one, []).append(key[0])
        self._deficits = deficits
        state.stuck &= deficits.keys()
        return due

    def progress_text(self, state: PlanState, book: Book, one: Contender, now_s: float) -> str:
        """Describe why nothing is being reclaimed for a framework with unmet demand."""
        rules, key, leaf = state.plan.rules, (book.group.name, one), book.leaf(one.role)
        prices = _claim_prices(state, book, one, now_s)
        if self._policy is None:
            return "nothing is reclaimed, because the master runs with --revocation off"
        if self.paused:
            return f"reclaim is paused: {self.paused}"
        if not prices:
            return "nothing is reclaimed for it unless a framework declares needs"
        if wait_s := self.backoff_s(one, now_s):
            return f"it did not use reclaimed resources, so the next reclaim waits {wait_s:.0f} s"
        deficit, floors = self._deficits.get(key), Floors(book, state.surveys[key[0]])
        started = _beyond_deadband(book, one) or (deficit is not None and deficit.started)
        if not floors.has_any(one, prices, _terms(state, started, last_resort=True)):
            if rules.order == "no-share-reclaim":
                return "shares are not reclaimed (order), so it waits for tasks to end"
            if not started and max(book.deficit(leaf)) > 0:
                return "that is within the deadband, so it waits for tasks to end"
            return "its next task would exceed its share, so it waits for tasks to end"
        if key in state.stuck:
            return "the tasks that may be reclaimed would not make enough room where it can run"
        return f"reclaim starts in {max(0.0, self._claim_due_s(book, one, deficit) - now_s):.0f} s"

    def _claim_due_s(self, book: Book, one: Contender, deficit: _Deficit | None) -> float:
        """Return when the next round for a claim is due."""
        rules = book.tree.plan.rules
        at_once = rules.order == "reclaim-first" and book.key(book.leaf(one.role).index)[0] == OWN
        since_s = max(deficit.since_s if deficit else self._now_s, self._quiet_until_s)
        due_s = since_s + (0.0 if at_once else rules.reclaim_delay)
        return max(due_s, deficit.retry_s) if deficit else due_s

    def _claim(self, state: PlanState, one: Contender, groups: list[str], now_s: float) -> Claim:
        holds = [hold for hold in self.progress.holds if hold.is_for(one)]
        claim = Claim(one, self.declared(one.framework_id).get(one.role))
        claim.covered.update(bundle for hold in holds for bundle in hold.bundles)
        for name in groups:
            book, deficit = state.books[name], self._deficits[name, one]
            leaf, may_share = book.leaf(one.role), deficit.started
            if claim.demand is None:
                probe = _first_probe(book, leaf) + deficit.proven - _EPSILON
                for hold in (each for each in holds if each.agent_id in book.accounts):
                    probe -= fraction(book, book.accounts[hold.agent_id].meter.cost(hold.left()))
                claim.probes[name] = probe
                # A guess goes beyond ownership only after what is owned has been used.
                may_share = may_share and not (holds and book.key(leaf.index)[0] == OWN)
            last_resort = now_s - deficit.since_s >= LAST_RESORT_S
            claim.terms[name] = _terms(state, may_share, last_resort=last_resort)
        return claim

    def _record_result(self, state: PlanState, claim: Claim, exhausted: bool, now_s: float) -> None:
        """Back off in the groups in which a round found nothing for a claim."""
        for name in claim.terms:
            key = name, claim.contender
            deficit = self._deficits[key]
            if claim.evicted or claim.covered or exhausted:
                deficit.wait_s = 0.0
                state.stuck.discard(key)
                continue
            deficit.wait_s = min(2 * deficit.wait_s or 1.0, _MAX_RETRY_INTERVALS)
            deficit.retry_s = now_s + deficit.wait_s * self._interval_s
            if now_s < (last_resort_s := deficit.since_s + LAST_RESORT_S):
                deficit.retry_s = min(deficit.retry_s, last_resort_s)
            if key not in state.stuck:
                state.stuck.add(key)
                for each in state.books.values():
                    each.changed = True

    def _start(self, planned: Round, now_s: float) -> list[Revocation]:
        found = [each for hold in planned.all_holds() for each in hold.in_progress]
        for hold in planned.holds:
            self.progress.track(hold, list(hold.in_progress), now_s)
        for holds in planned.gangs:
            self.progress.track_gang(holds, now_s)
        self._shared.update(planned.shared)
        return found

    def _withdraw_surplus(self, state: PlanState) -> None:
        """Cancel rebalancing notices that would now take their consumer below its target."""
        surplus: dict[Node, Vector] = {}
        kept = []
        for each in self._rebalancing:
            book = state.book_of(each.agent_id)
            if book is None or each not in self.progress:
                continue
            leaf = book.leaf(each.role)
            left = surplus.get(leaf) or tuple(-units for units in book.deficit(leaf))
            if max(left) > 0:
                kept.append(each)
                cost = book.accounts[each.agent_id].meter.cost(each.resources.scalars)
                surplus[leaf] = tuple(map(sub, left, cost))
            else:
                self.progress.cancel(each)
        self._rebalancing = kept


def _claimants(state: PlanState, now_s: float) -> Iterator[tuple[Book, Contender, list[Vector]]]:
    """Yield the frameworks that may have a claim in each group, with the prices of their tasks.

    Those of leaves below their target come first, in the order of offers.
    """
    for name, book in state.books.items():
        if name not in state.surveys or not book.accounts:
            continue
        leaves = book.below_target() if book.is_contended() else ()
        found = {one: None for leaf in leaves for one in state.members_of(leaf)}
        for one in state.demand.waiting:
            if book.has_siblings((one.framework_id, one.role)) or _has_offers(state, one):
                found[one] = None
        for one in found:
            if prices := _claim_prices(state, book, one, now_s):
                yield book, one, prices


def _has_offers(state: PlanState, one: Contender) -> bool:
    """Return whether offers cover some of a framework's unmet needs."""
    return state.demand.waiting.get(one) != state.demand.lacking.get(one)


def _claim_prices(state: PlanState, book: Book, one: Contender, now_s: float) -> list[Vector]:
    """Return the least price of each kind of task for which a framework can reclaim."""
    kind, survey = state.demand.state(one, book.group.name, now_s), state.surveys[book.group.name]
    if kind is State.STATED:
        return [site.least for _, _, site in survey.runnable(one, with_offers=False)]
    if kind is State.HUNGRY and state.plan.rules.reclaim_on == "hungry":
        site = survey.guessed_site(one)
        return [site.least] if site is not None else []
    return []


def _terms(state: PlanState, may_share: bool, *, last_resort: bool) -> Terms:
    shares = state.plan.rules.order != "no-share-reclaim"
    return Terms(may_share and shares, shares, last_resort)


def _beyond_deadband(book: Book, one: Contender) -> bool:
    """Return whether a leaf lacks enough to reclaim. A first task is always enough."""
    deadband, leaf = book.tree.plan.rules.deadband, book.leaf(one.role)
    if not any(book.held_by((one.framework_id, one.role))):
        return True
    pairs = zip(book.deficit(leaf), book.target(leaf), strict=True)
    return any(deficit > deadband * target for deficit, target in pairs)


def _first_probe(book: Book, leaf: Node) -> float:
    """Return the part of the capacity to reclaim at first. Any positive value allows one bundle."""
    if book.key(leaf.index)[0] != OWN:
        return 2 * _EPSILON
    owned = tuple([room.column.owned[leaf.index] for room in book.rooms])
    return max(FIRST_PROBE * fraction(book, owned), 2 * _EPSILON)
