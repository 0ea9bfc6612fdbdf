"""Decide, under a plan, which frameworks are offered an agent and how much of it.

Each agent goes through these stages:

- "poll": an idle framework that has had no offer for a while gets one.
- "target": leaves below their target get the difference, owners first.
- "long": the rest goes to anyone whom the hard rules allow.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import islice
from operator import gt, lt
from typing import Final

from master.allocator.admission import Admission
from master.allocator.headroom import ESSENTIAL, Headroom, Part, Stage, cap_scalars
from master.allocator.placement import exclusion
from master.allocator.plan import reasons
from master.allocator.plan.book import (
    IDLE_OWNER,
    OWN,
    SATISFIED,
    SHARE,
    Account,
    Book,
    Key,
    Pair,
    exceeds,
)
from master.allocator.plan.demand import EVIDENCE_S, State
from master.allocator.plan.floors import Floors
from master.allocator.plan.groups import Vector
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.revocation.holds import Hold, Holds
from master.allocator.revocation.needs import Bundle
from master.allocator.revocation.quantities import add, subtract
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import Sorter
from mesos_py.allocation import AgentRow, AllocatorOptions, ClusterView
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY, MILLI, WHOLE_ONLY

_BLOCKED: Final = Part(EMPTY, "plan")
_PLAN_STAGES: Final = ("poll", "target")


class PlanHeadroom(Headroom):
    """A `Headroom` that also enforces a plan, once `state` is set.

    Attributes:
        polled: By group, the idle frameworks that are due an offer.
    """

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        agents: Mapping[str, AgentRow],
        admission: Admission | None = None,
        holds: Holds | None = None,
    ) -> None:
        super().__init__(options, roster, agents, admission, holds)
        self.state: PlanState | None = None
        self.polled: dict[str, dict[Contender, None]] = {}
        # By group: the allowance at which the plan last withheld free units from a framework.
        self._blocked: dict[str, dict[Contender, Vector]] = {}
        # By group: the room under its limits at which they last withheld leftovers.
        self._limited: dict[str, dict[Contender, Vector]] = {}
        # The groups in which frameworks were skipped because the pools were exhausted.
        self._drained: set[str] = set()
        # Agents with room for a framework in a group. Valid for one cycle.
        self._vacancies: dict[tuple[Contender, str], list[str]] = {}
        # The last result of `book_for`, with its agent and the turn of the real book.
        self._passed: tuple[str, int, Book] | None = None

    def set_state(self, state: PlanState) -> None:
        """Enforce another plan."""
        self.state = state
        self.polled = {name: {} for name in state.books}
        self._blocked = {name: {} for name in state.books}
        self._limited = {name: {} for name in state.books}
        self._drained = set()

    def dry_run_copy(self, view: ClusterView) -> Headroom:
        if self.state is None:
            return super().dry_run_copy(view)
        made = PlanHeadroom(
            self.options, self._roster, self._agents, self.admission.copy(), self._holds
        )
        state = self.state.copy()
        state.sync(view)
        state.invalidate()
        state.retarget(self.now_s, force=True)
        made.set_state(state)
        made.now_s = self.now_s
        made.begin(view, ())
        return made

    def begin(self, view: ClusterView, changed: Iterable[str]) -> None:
        super().begin(view, changed)
        self._vacancies.clear()
        self._passed = None
        if self.state is None or not (self._holds or self._holds.waiting):
            return
        # Charge held resources to their claimant, or others would take its room elsewhere.
        for agent_id in dict.fromkeys(hold.agent_id for hold in self._holds.all()):
            if (book := self.state.book_of(agent_id)) is None:
                continue
            free, held = view.free(agent_id).scalars, dict[Pair, dict[str, int]]()
            for hold in self._holds.all_on(agent_id):
                amounts = {name: min(m, free.get(name, 0)) for name, m in hold.left().items()}
                add(held.setdefault((hold.framework_id, hold.role), {}), amounts)
                free = subtract(free, amounts)
            for pair, amounts in held.items():
                book.prepay(agent_id, pair, amounts)
            self.state.touched[agent_id] = None

    def credit_gang_holds(self, contender: Contender) -> None:
        super().credit_gang_holds(contender)
        if self.state is None:
            return
        for hold in self._holds.all():
            book = self.state.book_of(hold.agent_id)
            if book is not None and hold.unit is not None and hold.is_for(contender):
                book.refund(hold.agent_id, (hold.framework_id, hold.role))

    def charged_holds(self, contender: Contender) -> list[Hold]:
        found, state = super().charged_holds(contender), self.state
        for hold in self._holds.all():
            book = state.book_of(hold.agent_id) if state is not None else None
            if book is not None and not hold.is_for(contender):
                holding = book.accounts[hold.agent_id].holdings.get((hold.framework_id, hold.role))
                found += [hold] if holding is not None and any(holding.prepaid.values()) else []
        return found

    def is_held_for(self, contender: Contender, agent_id: str) -> bool:
        """Return whether a framework has a hold on an agent."""
        return any(hold.is_for(contender) for hold in self._holds.all_on(agent_id))

    def passed_hold(
        self, contender: Contender, agent_id: str, backfill: bool = False
    ) -> Pair | None:
        """Return the owner of an agent's hold for large work, if a framework may take from it."""
        hold = self._holds.waiting.get(agent_id)
        if hold is None or hold.unit is None or hold.is_for(contender):
            return None
        may_pass = backfill or self.held.may_pass(contender, hold.unit)
        return (hold.framework_id, hold.role) if may_pass else None

    def book_for(self, contender: Contender, agent_id: str, backfill: bool = False) -> Book:
        """Return an agent's book, or a copy without the charge for a hold that may be passed."""
        assert self.state is not None
        book = self.state.book_of(agent_id)
        assert book is not None
        if not self._holds.waiting or not (
            owner := self.passed_hold(contender, agent_id, backfill)
        ):
            return book
        if self._passed is None or self._passed[:2] != (agent_id, book.turn):
            self._passed = agent_id, book.turn, book.copy()
            self._passed[2].refund(agent_id, owner)
        return self._passed[2]

    # --- Order -----------------------------------------------------------------------------------

    def is_unrestricted(self) -> bool:
        return False

    def stages(self, free: Resources, enough: bool) -> tuple[Stage, ...]:
        stages = super().stages(free, enough)
        if self.state is None or not enough:
            return stages
        first: tuple[Stage, ...] = ("poll", "target") if any(self.polled.values()) else ("target",)
        return ("owed", *first, *stages[1:]) if "owed" in stages else (*first, *stages)

    def order(
        self,
        sorter: Sorter,
        stage: Stage,
        agent: AgentRow,
        free: Resources,
        contenders: Collection[Contender] | None,
    ) -> Iterable[Contender]:
        state = self.state
        if state is None or stage == "backfill":
            return super().order(sorter, stage, agent, free, contenders)
        book = state.book_of(agent.agent_id)
        assert book is not None
        account = book.accounts[agent.agent_id]
        # Reservations and leftovers do not come from the pools.
        is_exempt = free.has_reserved or len(book.zero) > 1 or account.has_leftovers()
        if not (is_exempt or account.vacant[0]):
            return ()
        if stage == "poll":
            return list(self.polled[book.group.name])
        return self._walk(book, self._keys(book, stage, is_exempt), sorter, contenders)

    def _keys(self, book: Book, stage: Stage, is_exempt: bool) -> Iterator[Key]:
        """Yield the keys of the leaves that may be able to take something in a stage."""
        order = book.order
        if is_exempt or max(book.rooms[0].slack) > 0:
            for key in order:
                if stage == "target" and key[0] >= IDLE_OWNER:
                    return
                yield key
            return
        # With the pools and lenders exhausted, only owners can take anything.
        self._drained.add(book.group.name)
        yield from order[: bisect_left(order, (SHARE,))]
        if stage != "target":
            yield from order[bisect_left(order, (IDLE_OWNER,)) : bisect_left(order, (SATISFIED,))]

    def _walk(
        self, book: Book, keys: Iterable[Key], sorter: Sorter, only: Collection[Contender] | None
    ) -> Iterator[Contender]:
        assert self.state is not None
        members = self.state.members
        if only is not None and len(only) * 8 < len(book.order):
            keys = self._keys_of(book, only)
        for key in keys:
            found = members[key[-1]]
            if len(found) > 1:
                ranked = sorter.walk(found if only is None else found.keys() & only)
                yield from self._by_share(book, ranked) if len(self.state.surveys) > 1 else ranked
                continue
            for contender in found:
                if contender.contending and (only is None or contender in only):
                    yield contender

    def _by_share(self, book: Book, siblings: Iterable[Contender]) -> list[Contender]:
        """Put first those below their share of this group, for which tasks would be reclaimed."""
        assert self.state is not None
        floors = Floors(book, self.state.surveys[book.group.name])

        def is_served(one: Contender) -> bool:
            pair = one.framework_id, one.role
            return not any(map(lt, book.held_by(pair), floors.of_target(pair)))

        return sorted(siblings, key=is_served)

    def _keys_of(self, book: Book, contenders: Collection[Contender]) -> list[Key]:
        return sorted({book.key(book.leaf(one.role).index) for one in contenders if one.contending})

    # --- Sizes -----------------------------------------------------------------------------------

    def part(
        self,
        contender: Contender,
        agent: AgentRow,
        free: Resources,
        stage: Stage = "long",
        taken: Resources = EMPTY,
        *,
        enough: bool = True,
    ) -> Part:
        base: Stage = "long" if stage in _PLAN_STAGES else stage
        part = super().part(contender, agent, free, base, taken, enough=enough)
        state = self.state
        if state is None or stage == "claim" or not part.resources:
            return part
        book = self.book_for(contender, agent.agent_id, stage == "backfill")
        offered = part.resources
        shared = offered.unreserved if offered.has_reserved else offered
        cut_for = partial(self._cut, book, contender, agent.agent_id, offered)
        cut = cut_for(shared, stage)
        if (
            stage == "target"
            and part.code == "limit"
            and cut.scalar("cpus") == shared.scalar("cpus")
        ):
            # The grant may use up the role's limit, so no later stage could add the rest.
            cut = cut_for(shared, "long")
        if cut is not shared:
            offered = cut if shared is offered else cut + (offered - shared)
            if not (cut if stage in _PLAN_STAGES else offered):
                return _BLOCKED
            whole = taken + offered if taken and not part.backfill else offered
            part = Part(offered, "plan", part.max_task_s, whole, part.backfill)
            if stage == "long" and self._holds and self._splits_hold(contender, agent, whole.plain):
                return _BLOCKED
        if stage == "target" and not state.demand.can_use(contender, agent, part.whole):
            return _BLOCKED
        return part

    def _cut(
        self,
        book: Book,
        contender: Contender,
        agent_id: str,
        offered: Resources,
        resources: Resources,
        stage: Stage,
    ) -> Resources:
        """Reduce the unreserved `resources` of an offer to what the plan allows in a stage."""
        account = book.accounts[agent_id]
        leaf, vacant = book.leaf(contender.role), account.vacant
        if book.group.host_choice == "exclusive" and has_other_consumer(book, account, leaf):
            return EMPTY
        # Reserved CPUs may need the GPUs or memory beside them.
        has_leftovers = offered.has_reserved or account.has_leftovers()
        allowed = most = self._allowance(book, contender, leaf, stage, vacant)
        units = tuple(map(min, allowed, vacant))
        if not has_leftovers and _lacks_essential(book, units, vacant):
            return EMPTY
        if account.holdings and len(units) == 1 and stage != "poll":
            # What does not reduce the vacant slots is bounded only by limits.
            most = self._ceiling(book, contender, leaf, stage, has_leftovers)
        maximum = account.meter.amounts(units)
        if account.holdings:
            pair = contender.framework_id, contender.role
            maximum = book.offerable(agent_id, pair, units, most)
            is_useless = any(maximum.get(name) == 0 for name in ESSENTIAL)
            if is_useless and not (any(units) or offered.has_reserved):
                return EMPTY
        if 0 < units[0] < vacant[0]:
            # Leave the next framework its proportion of the resources that the plan ignores.
            assert self.state is not None
            lacking = self.state.demand.lacking.get(contender, ())
            task = self.state.demand.task_size(contender)
            for name, milli in resources.scalars.items():
                if name not in maximum and not any(name in b.resources.scalars for b in lacking):
                    least = task.get(name, MILLI if name in WHOLE_ONLY else 0)
                    maximum[name] = max(least, milli * units[0] // vacant[0])
        return cap_scalars(resources, maximum)

    def _ceiling(
        self, book: Book, contender: Contender, leaf: Node, stage: Stage, has_leftovers: bool
    ) -> Vector:
        """Return the most that a leaf may be charged in a stage."""
        ceiling = book.ceiling(leaf)
        if stage == "target":
            return (max(0, min(ceiling[0], book.deficit(leaf)[0])),)
        if has_leftovers and ceiling[0] < book.size[0]:
            limited = self._limited[book.group.name]
            limited[contender] = min(ceiling, limited.get(contender, ceiling))
        return ceiling

    def _allowance(
        self, book: Book, contender: Contender, leaf: Node, stage: Stage, vacant: Vector
    ) -> Vector:
        allowed = self.hard_allowance(book, contender, leaf)
        if stage == "target":
            deficit = book.deficit(leaf)
            if len(deficit) == 1:
                return (max(0, min(allowed[0], deficit[0])),)
            if book.key(leaf.index)[0] >= IDLE_OWNER:
                return book.zero
            return tuple([min(a, d) if d > 0 else a for a, d in zip(allowed, deficit, strict=True)])
        if stage == "poll":
            return self._poll_allowance(book, contender, leaf, allowed)
        if any(map(lt, allowed, vacant)):
            blocked = self._blocked[book.group.name]
            blocked[contender] = tuple(map(min, allowed, blocked.get(contender, allowed)))
        return allowed

    def _poll_allowance(
        self, book: Book, contender: Contender, leaf: Node, allowed: Vector
    ) -> Vector:
        """Limit a poll to what the leaf would get if every consumer had demand."""
        assert self.state is not None
        found = []
        for room, maximum in zip(book.rooms, allowed, strict=True):
            owned = room.column.owned[leaf.index]
            fair = owned + math.ceil(room.column.capacity * leaf.fraction / book.scale) * book.scale
            found.append(max(0, min(maximum, fair - room.held[leaf.index])))
        if not found[0]:
            self._end_poll(book, contender)
        return tuple(found)

    def _end_poll(self, book: Book, contender: Contender) -> None:
        assert self.state is not None
        del self.polled[book.group.name][contender]
        pair = contender.framework_id, contender.role
        self.state.demand.record_decline(pair, book.group.name, self.now_s + EVIDENCE_S)

    def hard_allowance(self, book: Book, contender: Contender, leaf: Node) -> Vector:
        """Return how many more units the hard rules and group preferences allow."""
        assert self.state is not None
        if self.state.has_preferences and self.preferred_group(book, contender, leaf) is not None:
            return book.zero
        return book.available(leaf)

    def preferred_group(self, book: Book, contender: Contender, leaf: Node) -> Book | None:
        """Return a group that the consumer prefers and that can still serve the framework."""
        state = self.state
        assert state is not None
        for other in state.books.values():
            there = other.tree.nodes[leaf.index]
            if there.settings.prefer >= leaf.settings.prefer or not other.hosts:
                continue
            if state.demand.is_idle(contender, other.group.name):
                continue
            survey = state.surveys.get(other.group.name)
            if survey is None:
                continue
            lacking = state.demand.lacking.get(contender)
            needs = [(bundle, n, site.price) for bundle, n, site in survey.runnable(contender)]
            if lacking and len(needs) < len(lacking):
                continue
            if (
                state.plan.rules.order == "reclaim-first"
                and other.key(leaf.index)[0] == OWN
                and (other.group.name, contender) not in state.stuck
                and state.demand.state(contender, other.group.name, self.now_s) is State.STATED
            ):
                return other
            if not needs and (site := survey.guessed_site(contender)) is not None:
                size = Resources(dict(state.demand.task_size(contender)))
                needs = [(Bundle(size), 1, site.price)]
            if needs and self._has_vacancy(other, contender, *needs[0]):
                return other
        return None

    def _has_vacancy(
        self, book: Book, contender: Contender, bundle: Bundle, count: int, price: Vector
    ) -> bool:
        """Return whether the group could offer a framework one bundle, or a whole gang."""
        count = count if bundle.gang else 1
        available = book.available(book.leaf(contender.role))
        if not available[0] or exceeds(tuple([count * each for each in price]), available):
            return False

        def room(agent_id: str) -> int:
            account = book.accounts.get(agent_id)
            if account is None or not account.vacant[0] or agent_id in contender.refusals:
                return 0
            cost = account.meter.cost(bundle.resources.scalars)
            cost = cost if any(cost) else price
            fitting = min(
                v // units for v, units in zip(account.vacant, cost, strict=True) if units
            )
            agent = self._agents[agent_id]
            if not (fitting and bundle.allows(agent) and usable(self, contender, agent)):
                return 0
            return min(fitting, bundle.per_agent or fitting)

        # The search runs for every agent of the other groups, so remember its result.
        key = contender, book.group.name
        known = self._vacancies.get(key)
        if known is None or (known and sum(map(room, known)) < count):
            known = list(islice(filter(room, book.accounts), count))
            known = self._vacancies[key] = known if sum(map(room, known)) >= count else []
        return bool(known)

    def charge(self, contender: Contender, agent: AgentRow, part: Part, left: Resources) -> None:
        super().charge(contender, agent, part, left)
        state = self.state
        if state is None:
            return
        book = state.book_of(agent.agent_id)
        assert book is not None
        resources = part.resources
        if resources.has_reserved:
            # Reservations are already charged to their role.
            resources = resources.unreserved
            state.touched[agent.agent_id] = None
        if self._holds.waiting and (
            owner := self.passed_hold(contender, agent.agent_id, part.backfill)
        ):
            book.refund(agent.agent_id, owner)
        book.charge(agent.agent_id, (contender.framework_id, contender.role), resources.scalars)
        if blocked := self._blocked[book.group.name]:
            # The allowance has fallen, so even its return to the old level is news.
            for one in blocked.keys() & state.members_of(book.leaf(contender.role)):
                blocked[one] = book.zero
        if contender in self.polled[book.group.name]:
            self._end_poll(book, contender)

    def agent(self, agent_id: str) -> AgentRow:
        return self._agents[agent_id]

    def explain_plan(self, contender: Contender, agent: AgentRow) -> str:
        state = self.state
        assert state is not None
        book = state.book_of(agent.agent_id)
        assert book is not None
        leaf, account = book.leaf(contender.role), book.accounts[agent.agent_id]
        if len(account.size) == 1 and not (account.vacant[0] or account.has_leftovers()):
            return f"all {account.size[0] // book.scale} slots of the agent are in use"
        if book.group.host_choice == "exclusive" and has_other_consumer(book, account, leaf):
            return f"another consumer uses the agent, and group {book.group.name!r} is exclusive"
        if state.has_preferences and (other := self.preferred_group(book, contender, leaf)):
            return f"consumer {leaf.path} prefers group {other.group.name!r}, which has room"
        return f"consumer {leaf.path}: {reasons.why_no_room(book, leaf)}"

    # --- Waking ----------------------------------------------------------------------------------

    def has_blocked(self, book: Book) -> bool:
        """Return whether the plan has withheld free units of a group from any framework."""
        name = book.group.name
        return name in self._drained or bool(self._blocked[name] or self._limited[name])

    def unblocked(self, book: Book) -> list[Contender]:
        """Return the frameworks that may now take units that the plan withheld from them."""
        assert self.state is not None
        name, blocked = book.group.name, self._blocked[book.group.name]
        if name in self._drained and max(book.rooms[0].slack) > 0:
            self._drained.discard(name)
            blocked.clear()
            return [one for members in self.state.members.values() for one in members]
        found = []
        for one, before in list(blocked.items()):
            if not one.contending:
                del blocked[one]
            elif any(map(gt, self.hard_allowance(book, one, book.leaf(one.role)), before)):
                del blocked[one]
                found.append(one)
        for one, before in list(self._limited[name].items()):
            if not one.contending or book.ceiling(book.leaf(one.role)) > before:
                del self._limited[name][one]
                found.append(one)
        return found


def usable(headroom: Headroom, contender: Contender, agent: AgentRow) -> bool:
    """Return whether admission, dedicated agents, GPUs and constraints allow an offer."""
    return (
        agent.active
        and bool(headroom.eligible(contender, agent, agent.total))
        and not exclusion(contender, agent, headroom.reservations)
    )


def has_other_consumer(book: Book, account: Account, leaf: Node) -> bool:
    """Return whether another leaf holds units on an agent."""
    return any(
        any(holding.paid) and book.leaf(role) is not leaf
        for (_, role), holding in account.holdings.items()
    )


def _lacks_essential(book: Book, units: Vector, vacant: Vector) -> bool:
    if len(units) == 1:
        return not units[0]
    names = book.tree.plan.dimensions
    return any(v and not u and n in ESSENTIAL for n, u, v in zip(names, units, vacant, strict=True))
