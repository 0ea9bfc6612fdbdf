"""One reclaim round: turn the claims of frameworks into holds and revocations.

A round spans all groups, so that a need that can run in several is served once, and a gang can
combine them.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from master.allocator.filters import blocked_until
from master.allocator.placement import can_host
from master.allocator.plan import reasons
from master.allocator.plan.book import Book, Pair
from master.allocator.plan.floors import Floors, Terms
from master.allocator.plan.groups import Meter, Vector
from master.allocator.plan.headroom import usable
from master.allocator.plan.sites import Site
from master.allocator.plan.state import PlanState
from master.allocator.plan.survey import typical_task
from master.allocator.plan.victims import Context, Placement, Request, Selector
from master.allocator.revocation.holds import Hold, Holds
from master.allocator.revocation.needs import Bundle, Demand, allocated, running_members
from master.allocator.revocation.quantities import add
from master.allocator.roles import Contender
from mesos_py.allocation import Revocation, Tenant
from mesos_py.resources import Resources
from mesos_py.resources.usable import for_role, take_any
from mesos_py.resources.vector import MILLI, WHOLE_ONLY, total

# Work that can run on at most this many agents searches just those.
_FEW_AGENTS: Final = 200


@dataclass(slots=True)
class Claim:
    """What one framework asks of a round.

    Attributes:
        demand: Its declared needs, or None if it has none.
        covered: The bundles that already have a hold.
        terms: The groups in which it may reclaim, and how.
        probes: Without needs, the part of each group's capacity that may be reclaimed for it.
        evicted: Whether the round chose any victim for it.
    """

    contender: Contender
    demand: Demand | None
    covered: Counter[Bundle] = field(default_factory=Counter)
    terms: dict[str, Terms] = field(default_factory=dict)
    probes: dict[str, float] = field(default_factory=dict)
    evicted: bool = False

    @property
    def pair(self) -> Pair:
        return self.contender.framework_id, self.contender.role


@dataclass(slots=True)
class Pace:
    """What a round may still reclaim: tasks, and by group the part of the capacity for shares."""

    tasks: float = math.inf
    shares: dict[str, float] = field(default_factory=dict)


class _Group(NamedTuple):
    """A group's real book, and the selector that works on a copy of it."""

    book: Book
    floors: Floors
    selector: Selector


class _Search(NamedTuple):
    """The search for one kind of bundle in one group."""

    group: _Group
    request: Request
    site: Site


class _Step(NamedTuple):
    """One placed bundle. `shared` is the part of the capacity that counts against the pace."""

    search: _Search
    placement: Placement
    shared: float = 0.0
    for_owner: bool = False


class Round:
    """The planner of one round.

    Attributes:
        holds: The new holds of single bundles, with their revocations.
        gangs: The new holds of each gang.
        shared: The part of the capacity that each revocation for a share reclaims.
    """

    def __init__(self, state: PlanState, context: Context, pace: Pace, budget: float) -> None:
        """Create a round that reads the tasks of at most `budget` agents per group."""
        self._state = state
        self._context = context
        self._pace = pace
        self._budget = budget
        self._groups: dict[str, _Group] = {}
        self._revocations: Sequence[Revocation] = ()
        self._holds = Holds()
        # What earlier claims have left of the agents with reservations.
        self._reserved: dict[str, Resources] = {}
        self._is_cut_short = False
        self.holds: list[Hold] = []
        self.gangs: list[list[Hold]] = []
        self.shared: dict[Revocation, float] = {}

    def assume(self, revocations: Iterable[Revocation], holds: Holds) -> None:
        """Count revocations as finished and holds as granted. Call this first."""
        self._revocations, self._holds = list(revocations), holds

    def all_holds(self) -> list[Hold]:
        return [*self.holds, *(hold for holds in self.gangs for hold in holds)]

    def is_exhausted(self) -> bool:
        """Return whether the pace or the search budget may have left a claim unserved."""
        return self._is_cut_short or any(g.selector.budget <= 0 for g in self._groups.values())

    def rebalance(self) -> list[Revocation]:
        """Reclaim what leaves with `rebalance` hold above their target, task by task."""
        found = []
        for name, book in self._state.books.items():
            for leaf in book.tree.leaves if name in self._state.surveys else ():
                if leaf.settings.rebalance and min(book.deficit(leaf)) < 0:
                    reason = reasons.rebalanced(book, leaf)
                    for each in self._group(name).selector.surplus(leaf):
                        found.append(_revocation(book, each.agent_id, [each.tenant], "", reason))
        return found

    def serve(self, claims: Sequence[Claim]) -> None:
        """Plan revocations for claims, in order.

        Each first gets its share of its leaf. What the leaf then still lacks goes to any of them.
        """
        unmet = [self._unmet(claim) for claim in claims]
        for within_share in (True, False):
            for claim, left in zip(claims, unmet, strict=True):
                if claim.demand is None:
                    self._serve_guess(claim, within_share)
                for bundle in left:
                    left[bundle] -= self._serve_need(claim, bundle, left[bundle], within_share)

    def _group(self, name: str) -> _Group:
        group = self._groups.get(name)
        if group is None:
            book = self._state.books[name]
            floors = Floors(book, self._state.surveys[name])
            selector = Selector(book.copy(), floors, self._context, self._budget)
            for each in self._revocations:
                if each.agent_id in book.accounts and each.task_ids:
                    pair, scalars = (each.framework_id, each.role), each.resources.scalars
                    selector.assume_released(each.agent_id, pair, scalars, each.task_ids)
            for hold in self._holds:
                if hold.agent_id in book.accounts:
                    pair, roles = (hold.framework_id, hold.role), (r.role for r in hold.in_progress)
                    selector.assume_taken(hold.agent_id, pair, hold.left(), roles)
            group = self._groups[name] = _Group(book, floors, selector)
        return group

    # --- Declared needs --------------------------------------------------------------------------

    def _unmet(self, claim: Claim) -> dict[Bundle, int]:
        """Return the bundles that a claim lacks and that have no hold."""
        if claim.demand is None:
            return {}
        view = self._context.view
        used = allocated(view, claim.contender)
        if used != view.held(*claim.pair):
            for name in self._state.surveys:
                self._group(name).selector.assume_declined(claim.pair)
        return dict(Counter(claim.demand.lacking(used)) - claim.covered)

    def _serve_need(self, claim: Claim, bundle: Bundle, count: int, within_share: bool) -> int:
        """Place up to `count` bundles, or a gang's all or none, and return how many were placed."""
        if count <= 0:
            return 0
        searches = list(self._searches(claim, bundle, count))
        reserved = dict(self._reserved)
        on_reservations = self._use_reservations(claim, bundle, count)
        for search in searches:
            search.request.placed.update(on_reservations)
        # A gang cannot be split over rounds, so the first of a round ignores the pace.
        paced = not bundle.gang or bool(self.holds or self.gangs)
        steps: list[_Step] = []
        left = count - on_reservations.total()
        while len(steps) < left and (step := self._step(claim, searches, within_share, paced)):
            steps.append(step)
        if bundle.gang and len(steps) < left:
            self._reserved = reserved
            for step in reversed(steps):
                step.search.group.selector.undo(step.search.request, step.placement)
                self._spend(step, -1)
            return 0
        for step in steps[:-1]:
            step.search.group.selector.prune(step.placement)
        self._record(claim, steps, bundle, on_reservations)
        return on_reservations.total() + len(steps)

    def _searches(self, claim: Claim, bundle: Bundle, count: int) -> Iterator[_Search]:
        """Yield a search for each group in which a bundle can run, preferred groups first."""
        state, contender = self._state, claim.contender
        waits = state.plan.rules.order == "reclaim-first"
        for name in sorted(
            state.surveys, key=lambda n: state.books[n].leaf(contender.role).settings.prefer
        ):
            site = state.surveys[name].site(contender, bundle, count)
            if site is not None and (name in claim.terms or not waits or bundle.gang):
                request = self._request(claim, site, partial(_exactly, bundle.resources))
                request.seats = partial(self._seats, claim, bundle) if bundle.per_agent else None
                yield _Search(self._group(name), request, site)

    def _seats(self, claim: Claim, bundle: Bundle, agent_id: str) -> int:
        """Return how many bundles `per_agent` allows on an agent, beside the running ones."""
        view, demand = self._context.view, claim.demand
        return bundle.per_agent - running_members(view, claim.contender, demand, bundle, agent_id)

    def _use_reservations(self, claim: Claim, bundle: Bundle, count: int) -> Counter[str]:
        """Place bundles on the role's free reservations, and return their number by agent."""
        view, index, found = self._context.view, self._state.sources.site_index, Counter[str]()
        contender = claim.contender
        for agent in index.members(index.reserved):
            agent_id = agent.agent_id
            if not can_host(contender, bundle, agent, self._context.rules.reservations):
                continue
            free = self._reserved.get(agent_id)
            if free is None:
                offered = (each.resources + each.reserved for each in view.on_offer(agent_id))
                free = total((view.free(agent_id), *offered))
            seats = self._seats(claim, bundle, agent_id) if bundle.per_agent else count
            while found.total() < count and found[agent_id] < seats:
                mine = for_role(free, contender.role, refines=contender.refines)
                taken = take_any(mine, bundle.resources)
                if taken is None or not taken.has_reserved:
                    break
                if taken.unreserved and free.unreserved.contains(bundle.resources):
                    break  # The selector will count these resources.
                free = self._reserved[agent_id] = free - taken
                found[agent_id] += 1
        return found

    # --- Inferred demand -------------------------------------------------------------------------

    def _serve_guess(self, claim: Claim, within_share: bool) -> None:
        for name in claim.terms:
            site, group = self._state.surveys[name].guessed_site(claim.contender), self._group(name)
            if site is None:
                continue
            size = self._guess_task(group.book, claim.contender)
            request = self._request(claim, site, partial(_guessed, size, group.book.scale))
            request.pack = True
            if size:
                site = site._replace(price=tuple(map(max, site.price, group.book.meter.cost(size))))
            search, steps = _Search(group, request, site), list[_Step]()
            while claim.probes.get(name, math.inf) > 0:
                step = self._step(claim, [search], within_share, paced=True)
                if step is None:
                    break
                steps.append(step)
                if name in claim.probes:
                    claim.probes[name] -= fraction(group.book, step.placement.price)
                    if step.for_owner:
                        # A guess goes beyond ownership only after what is owned has been used.
                        claim.terms[name] = claim.terms[name]._replace(may_share=False)
            self._record(claim, steps, None, {})

    def _guess_task(self, book: Book, contender: Contender) -> dict[str, int]:
        """Guess the task size of a framework without needs. An empty size stands for one slot."""
        size = dict(self._state.demand.task_size(contender))
        if len(book.zero) > 1 and not size:
            size = dict(book.group.slot or typical_task(book))
        if len(contender.min_free) == 1:
            size = size or book.meter.amounts((book.scale,))
            for name, milli in contender.min_free[0].scalars.items():
                size[name] = max(milli, size.get(name, 0))
        return size

    # --- One bundle ------------------------------------------------------------------------------

    def _request(self, claim: Claim, site: Site, bundle: partial[Resources]) -> Request:
        request = Request(claim.pair, bundle, partial(self._accepts, claim, site))
        index = self._state.sources.site_index
        if site.agents.bit_count() <= _FEW_AGENTS and site.agents not in index.groups.values():
            request.only = [agent.agent_id for agent in index.members(site.agents)]
        return request

    def _accepts(self, claim: Claim, site: Site, agent_id: str, bundle: Resources) -> bool:
        """Return whether a framework could be offered a bundle on an agent."""
        contender, context = claim.contender, self._context
        if not self._state.sources.site_index.contains(site.agents, agent_id):
            return False
        if self._holds.is_turn(agent_id):
            self._is_cut_short = True
            return False
        if not usable(context.rules, contender, context.agents[agent_id]):
            return False
        # Declared needs override older declines.
        refusals = contender.refusals.get(agent_id) if claim.demand is None else None
        return not refusals or blocked_until(refusals, bundle, context.now_s) is None

    def _step(
        self, claim: Claim, searches: Sequence[_Search], within_share: bool, paced: bool
    ) -> _Step | None:
        """Place one bundle on free resources or, failing that, by the mildest floor."""
        for search in searches:
            group, request, site = search
            is_guess = claim.demand is None
            terms = claim.terms.get(group.book.group.name)
            # Inferred demand is unlimited, so it must stop at the target on free resources too.
            option = (
                terms
                and is_guess
                and next(
                    group.floors.options(group.selector.book, claim.pair, site.least, terms), None
                )
            )
            if (option or not is_guess) and (found := group.selector.place_free(request)):
                return _Step(search, found, for_owner=bool(option and option.for_owner))
        for last_resort in (False, True):
            for search in searches:
                terms = claim.terms.get(search.group.book.group.name)
                if terms is None or (last_resort and not terms.last_resort):
                    continue
                terms = terms._replace(last_resort=last_resort)
                if step := self._evict(claim, search, terms, within_share, paced):
                    self._spend(step, 1)
                    return step
        return None

    def _evict(
        self, claim: Claim, search: _Search, terms: Terms, within_share: bool, paced: bool
    ) -> _Step | None:
        (book, floors, selector), request, site = search
        for price in dict.fromkeys((site.price, site.least)):
            if within_share and not floors.is_within_share(selector.book, claim.pair, price):
                continue
            for floor in floors.options(selector.book, claim.pair, price, terms):
                share = math.inf if floor.for_owner else self._pace.shares.get(book.group.name, 1)
                if paced and min(self._pace.tasks, share) <= 0:
                    self._is_cut_short = True
                elif found := selector.evict(request, floor, price):
                    shared = 0.0 if floor.for_owner else fraction(book, found.price)
                    return _Step(search, found, shared, floor.for_owner)
        return None

    def _spend(self, step: _Step, sign: int) -> None:
        name = step.search.group.book.group.name
        self._pace.tasks -= sign * sum(bool(each.tenant.task_id) for each in step.placement.victims)
        if name in self._pace.shares:
            self._pace.shares[name] -= sign * step.shared

    # --- Results ---------------------------------------------------------------------------------

    def _record(
        self, claim: Claim, steps: list[_Step], bundle: Bundle | None, reserved: Mapping[str, int]
    ) -> None:
        """Create a hold for each agent with victims or, for a gang, for each of its agents."""
        if not any(step.placement.victims for step in steps):
            return
        claim.evicted = True
        by_agent: dict[str, list[_Step]] = {agent_id: [] for agent_id in reserved}
        for step in steps:
            by_agent.setdefault(step.placement.agent_id, []).append(step)
        holds = []
        for agent_id, entries in by_agent.items():
            if bundle is not None:
                count = len(entries) + (reserved.get(agent_id, 0) if bundle.gang else 0)
                bundles = [bundle] * count
            else:
                # Offer everything at once, because the framework's task size is only a guess.
                merged: dict[str, int] = {}
                for step in entries:
                    add(merged, step.placement.resources.scalars)
                bundles = [Bundle(Resources(merged))]
            hold = Hold(*claim.pair, agent_id, bundles, withheld=self._withheld(agent_id, entries))
            self._add_revocations(claim.contender, hold, entries)
            holds.append(hold)
        if bundle is not None and bundle.gang:
            self.gangs.append(holds)
        else:
            self.holds += (hold for hold in holds if hold.in_progress)

    def _withheld(self, agent_id: str, steps: list[_Step]) -> Mapping[str, int]:
        """Return the free resources that the plan keeps from a claim that has victims there."""
        free = self._context.view.free(agent_id)
        for placement in (step.placement for step in steps):
            if not free.contains(placement.resources):
                break
            if placement.victims:
                return free.scalars
            free -= placement.resources
        return {}

    def _add_revocations(self, contender: Contender, hold: Hold, steps: list[_Step]) -> None:
        victims: dict[tuple[str, str, bool], list[Tenant]] = {}
        for tenant in (each.tenant for step in steps for each in step.placement.victims):
            key = tenant.framework_id, tenant.role, bool(tenant.task_id)
            victims.setdefault(key, []).append(tenant)
        shared = sum(step.shared for step in steps)
        for tenants in victims.values():
            book = steps[0].search.group.book
            reason = reasons.reclaimed(book, contender, book.leaf(tenants[0].role))
            revocation = _revocation(book, hold.agent_id, tenants, contender.framework_id, reason)
            hold.in_progress[revocation] = None
            if shared:
                self.shared[revocation] = shared / len(victims)


def _revocation(
    book: Book, agent_id: str, tenants: list[Tenant], beneficiary: str, reason: str
) -> Revocation:
    first = tenants[0]
    return Revocation(
        first.framework_id,
        first.role,
        agent_id,
        total(each.resources for each in tenants),
        tuple(each.task_id for each in tenants if each.task_id),
        beneficiary,
        reason,
        book.leaf(first.role).settings.reclaim_grace,
    )


def _exactly(resources: Resources, _: Meter) -> Resources:
    return resources


def _guessed(size: Mapping[str, int], slot: int, meter: Meter) -> Resources:
    """Return a guessed task size or, if it is empty, one slot of an agent."""
    amounts = size or meter.amounts((slot,))
    whole = {n: m - m % MILLI if n in WHOLE_ONLY else m for n, m in amounts.items()}
    return Resources({name: milli for name, milli in whole.items() if milli})


def fraction(book: Book, units: Vector) -> float:
    """Return the dominant share of a group's capacity that some units make up."""
    return max(each / max(whole, 1) for each, whole in zip(units, book.capacity, strict=True))
