"""Decide, under a plan, which frameworks are offered an agent and how much of it.

After its booked resources are offered, each agent goes through these stages:

- "poll": an idle framework that has had no offer for a while gets one.
- "target": consumers below their target get the difference. Those below their ownership go first.
- "long": the rest goes to any framework, within the plan's limits and ownership.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Final

from master.allocator.admission import Admission
from master.allocator.filters import blocked_until
from master.allocator.headroom import Headroom, Part, PlanRoom
from master.allocator.needs import allocated, unmet
from master.allocator.plan import advance_reservations, turns
from master.allocator.plan.blocked import Blocked
from master.allocator.plan.book import IDLE_OWNER, OWN, Book, Key
from master.allocator.plan.demand import EVIDENCE_S
from master.allocator.plan.state import PlanState
from master.allocator.plan.survey import agents_of
from master.allocator.quantities import ESSENTIAL, Quantities, add, covers, exceeds
from master.allocator.roles import Contender
from master.allocator.rules import Reason, Rule
from master.allocator.scheduler import windows
from master.allocator.scheduler.scheduler import Scheduler
from master.allocator.sorter import Sorter
from master.allocator.work import ORDINARY_STAGES, Stage, Work
from mesos_py.allocation import AgentRow, ClusterView, Need
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI, WHOLE_ONLY

_PLAN_STAGES: Final = ("poll", "target")
_PROCESSORS: Final = ("cpus", "gpus")
# If there are this many times more consumers than candidate frameworks, sort only the candidates'
# consumers instead of scanning the whole offer order.
_SPARSE: Final = 8


class PlanHeadroom(Headroom):
    """A `Headroom` that also keeps the accounts of a resource plan.

    Attributes:
        polled: By group, the idle frameworks that are due an offer to test their demand.
        blocked: By `Book` name, the frameworks from which the plan withheld free resources.
    """

    def __init__(
        self, base: Headroom, admission: Admission, state: PlanState, scheduler: Scheduler
    ) -> None:
        super().__init__(base.options, base._roster, base._agents, admission)
        self.now_s, self.state, self._scheduler = base.now_s, state, scheduler
        self.polled: dict[str, dict[Contender, None]] = {g.name: {} for g in state.plan.groups}
        self.blocked = {name: Blocked() for name in state.books}

    def dry_run_copy(self, view: ClusterView) -> Headroom:
        made = PlanHeadroom(self, self.admission.copy(), self.state.copy(), self._scheduler)
        made.begin(view, ())
        return made

    # --- Accounts --------------------------------------------------------------------------------

    def begin(self, view: ClusterView, changed: Iterable[str]) -> None:
        super().begin(view, changed)
        # Where each `has_room` search resumes, by `Book` name and framework: the last agent that
        # could fit a task, and the agents still to examine.
        self._searches: dict[tuple[str, Contender], tuple[str, Iterator[str]]] = {}
        if self.state.touched:
            self.state.sync(view)

    @property
    def has_rules(self) -> bool:
        return True

    def assume(
        self,
        pair: tuple[str, str],
        agent: AgentRow,
        amounts: Quantities,
        sign: int = 1,
        *,
        short: bool = False,
    ) -> None:
        super().assume(pair, agent, amounts, sign, short=short)
        if (book := self.state.book_of(agent.agent_id)) is not None:
            book.charge(agent.agent_id, pair, amounts, sign)
            self.state.touched.setdefault(agent.agent_id, False)

    def charge(self, contender: Contender, agent: AgentRow, part: Part, left: Resources) -> None:
        super().charge(contender, agent, part, left)
        book, resources = self.state.placed[agent.agent_id], part.resources
        if resources.has_reserved:
            # Reservations are already charged to their role.
            resources = resources.unreserved
            self.state.touched[agent.agent_id] = True
        self.charge_plan(contender, agent, resources)
        if contender in self.polled[book.group.name]:
            self._end_poll(book, contender)

    def charge_plan(self, contender: Contender, agent: AgentRow, resources: Resources) -> None:
        """Record a grant of unreserved resources in the plan's accounting, but not in quota."""
        book = self.state.placed[agent.agent_id]
        leaf = book.grant(agent.agent_id, contender.pair, resources.scalars)
        self.blocked[book.name].lower(self.state.members.get(leaf.index, ()))

    # --- Order -----------------------------------------------------------------------------------

    def stages(self, agent: AgentRow, free: Resources, enough: bool) -> tuple[Stage, ...]:
        stages = super().stages(agent, free, enough)
        if not enough:
            return stages
        at = stages.index("long")
        own: tuple[Stage, ...] = _PLAN_STAGES if any(self.polled.values()) else ("target",)
        return *stages[:at], *own, *stages[at:]

    def order(
        self,
        sorter: Sorter,
        stage: Stage,
        agent: AgentRow,
        contenders: Collection[Contender] | None,
    ) -> Iterable[Contender]:
        book = self.state.placed[agent.agent_id]
        if book.in_slots and not agent.total.has_reserved:
            free = self._view.free(agent.agent_id).scalars
            if "cpus" in book.sizes[agent.agent_id].scalars and free.keys().isdisjoint(_PROCESSORS):
                # All CPUs are busy, so make no offer. The leftover memory could not run a task, but
                # an offer of it would still count against the consumer's slots.
                return ()
        if stage == "poll":
            polled = self.polled[book.group.name]
            return [one for one in polled if book.tier(book.leaf(one.role)) <= 0]
        return self._walk(self._keys(book, agent, contenders), stage, sorter, contenders)

    def _keys(self, book: Book, agent: AgentRow, only: Collection[Contender] | None) -> list[Key]:
        """Return the sort keys of the consumers that might use an agent, in offer order."""
        order = book.order()
        if only is not None and len(only) * _SPARSE < len(order):
            return sorted({book.key(book.leaf(one.role).index) for one in only if one.contending})
        # To save time, skip the consumers that cannot take anything. Do not skip any if there are
        # advance reservations, whose resources are available outside the shared pools.
        for room in () if agent.windows else book.rooms:
            name = room.column.name
            if name not in ESSENTIAL or not room.is_drained() or agent.total.has_reserved:
                continue
            if book.vacant(agent.agent_id, name) > 0:
                # The shared pools are empty, so only consumers that hold less than they own can
                # take the free resources.
                owners = self.blocked[book.name].skip_all_but_owners(room)
                return [key for key in order if key[-1] in owners]
        return order

    def _walk(
        self, keys: Iterable[Key], stage: Stage, sorter: Sorter, only: Collection[Contender] | None
    ) -> Iterator[Contender]:
        for key in keys:
            if stage == "target" and key[0] >= IDLE_OWNER:
                return
            members = self.state.members[key[-1]]
            if len(members) > 1:
                yield from sorter.walk(members if only is None else members.keys() & only)
                continue
            for contender in members:
                if contender.contending and (only is None or contender in only):
                    yield contender

    def follows_only_targets(self) -> bool:
        has_exceptions = self.state.has_preferences or any(self.polled.values())
        return not (has_exceptions or super().has_rules or self._restricts_offers())

    def whole_taker(
        self, sorter: Sorter, agent: AgentRow, free: Resources, only: Collection[Contender] | None
    ) -> Contender | None:
        """Return the first framework in the offer order, if it may take all of `free`."""
        book = self.state.placed[agent.agent_id]
        if "cpus" not in free.scalars or self.calendar.on(agent.agent_id):
            return None
        keys = book.order() if only is None else self._keys(book, agent, only)
        for contender in self._walk(keys, "long", sorter, only):
            leaf = book.leaf(contender.role)
            if book.is_closed(agent.agent_id, leaf) or not book.allows_whole(leaf, free.scalars):
                return None
            return contender if self.state.demand.can_use(contender, free) else None
        return None

    def is_owed(self, contender: Contender, agent: AgentRow, stage: Stage) -> bool:
        if stage != "target":
            return super().is_owed(contender, agent, stage)
        book = self.state.placed[agent.agent_id]
        return book.key(book.leaf(contender.role).index)[0] == OWN

    def retry_later(self, work: Work, agent: AgentRow, cuts: Iterable[Reason]) -> None:
        super().retry_later(work, agent, cuts)
        for cut in cuts:
            if cut.book is None:
                continue
            if work.stage in ("long", "short"):
                self.blocked[cut.book.name].add(work.contender, cut.most)
            elif work.stage == "poll" and cut.resource:
                # The consumer has no CPUs or memory left for a trial offer.
                self._end_poll(cut.book, work.contender)

    # --- What `allowance` reads ------------------------------------------------------------------

    def plan_room(self, work: Work, agent: AgentRow, offered: Quantities | None = None) -> PlanRoom:
        contender, book = work.contender, self.state.placed[agent.agent_id]
        is_closed = book.is_closed(agent.agent_id, book.leaf(contender.role))
        most, preferred = self._available(book, contender.role, agent, is_closed), None
        if offered is not None and work.stage in ORDINARY_STAGES:
            if not self.has_reservation(contender.role, agent):
                preferred = self._preferred(book, contender)
            if preferred is not None:
                most = dict.fromkeys(most, 0)
            if work.stage in _PLAN_STAGES:
                self._cut_to_goal(book, contender, work.stage, most, offered)
        if not book.sizes[agent.agent_id].scalars:
            return PlanRoom(most, Rule.NO_SLOT, book)
        if is_closed:
            return PlanRoom(most, Rule.EXCLUSIVE, book)
        return PlanRoom(most, Rule.PLAN if preferred is None else Rule.PREFERENCE, book, preferred)

    def ahead_under_plan(self, work: Work, agent: AgentRow, free: Resources) -> Reason | None:
        # A deficit that is tolerated for the claim must not count in favour of its rivals.
        with self.relaxed((), {}):
            return turns.ahead_of(self, self.state, self.has_room, work, agent, free)

    def can_use(self, contender: Contender, offered: Resources) -> bool:
        return self.state.demand.can_use(contender, offered)

    def _available(self, book: Book, role: str, agent: AgentRow, is_closed: bool) -> dict[str, int]:
        """Return the most that the plan's limits and ownership leave to a role on an agent."""
        most = dict.fromkeys(book.names, 0) if is_closed else book.available(book.leaf(role))
        notice_s = self.options.revocation_grace_s
        if agent.windows and (own := windows.open_to(agent, role, self.now_s, notice_s)):
            for name, milli in advance_reservations.allowance(book, role, agent, own).items():
                most[name] = max(most[name], milli)
        return most

    def _cut_to_goal(
        self, book: Book, contender: Contender, stage: Stage, most: dict[str, int], free: Quantities
    ) -> None:
        """Reduce `most` in place, so that an offer keeps the consumer within its target.

        In the "poll" stage, the result of `_poll_size` replaces the target.
        """
        leaf = book.leaf(contender.role)
        goal = _poll_size(book, contender) if stage == "poll" else book.target(leaf)
        for name, held in book.held(leaf).items():
            if held < goal[name] or name == "cpus":
                most[name] = max(0, min(most[name], goal[name] - held))
        parts = [most[name] / free[name] for name in ESSENTIAL if name in most and name in free]
        fraction = min(parts, default=1.0)
        if not 0 < fraction < 1:
            return
        # Reduce the other resources in proportion, so that the next framework can use the rest of
        # the agent.
        task = self.state.demand.task_size(contender)
        tasks = max(1, most.get("cpus", 0) // task["cpus"]) if "cpus" in task else 1
        for name in free.keys() - {"cpus"}:
            needed = tasks * task.get(name, MILLI if name in WHOLE_ONLY else 0)
            part = max(needed, math.ceil(free[name] * fraction))
            most[name] = min(part, most.get(name, part))

    def _end_poll(self, book: Book, contender: Contender) -> None:
        del self.polled[book.group.name][contender]
        self.state.demand.record_decline(contender, book.group.name, self.now_s + EVIDENCE_S)

    def unblocked(self, book: Book) -> list[Contender]:
        """Return the frameworks that may now take resources that the plan withheld from them."""
        must_wait = partial(self._preferred, book)
        return self.blocked[book.name].release(book, self.state.members, must_wait)

    # --- Preferred groups ------------------------------------------------------------------------

    def _preferred(self, book: Book, contender: Contender) -> Book | None:
        """Return a `Book` that the consumer prefers to `book` and that can serve the framework."""
        if not self.state.has_preferences:
            return None
        leaf = book.leaf(contender.role)
        reclaims = contender.needs and self.state.plan.rules.order == "reclaim-first"
        preference = book.preference(leaf)
        for other in self.state.books.values():
            if other.hosts and other.preference(leaf) < preference:
                # If the consumer holds less than it owns on the preferred agents, the scheduling
                # pass reclaims resources there. Another group is used only if that reclaim fails.
                is_reclaiming = reclaims and other.key(leaf.index)[0] == OWN
                # Do not send a framework to another group in which it has declined offers. Declines
                # are recorded per group, so they cannot decide between two books of one group.
                is_idle = other.group is not book.group and self.state.demand.is_idle(
                    contender, other.group.name
                )
                if is_reclaiming or (not is_idle and self.has_room(other, contender)):
                    return other
                if (book.owner or other.owner) and self._has_offers_enough(other, contender):
                    return other
        return None

    def _has_offers_enough(self, book: Book, contender: Contender) -> bool:
        """Return whether a framework uses `book`'s agents and has offers for all waiting tasks.

        Such a framework must not be offered less preferred agents too, because it might launch its
        tasks on them instead.
        """
        needs, pair = contender.needs, contender.pair
        if not needs or pair not in book.held_by:
            return False
        running = allocated(self._view, *pair)
        waiting = zip(needs, unmet(needs, running, contender.launched), strict=True)
        wanted, offered = dict[str, int](), dict[str, int]()
        for need, count in waiting:
            add(wanted, need.resources.scalars, count)
        for each in self.state.books.values():
            add(offered, each.held_by.get(pair, {}))
        add(offered, running, -1)
        counted = {name: wanted.get(name, 0) for name in book.names}
        return any(counted.values()) and covers(offered, counted)

    def has_room(self, book: Book, contender: Contender, need: Need | None = None) -> bool:
        """Return whether one of `book`'s agents can fit a task of `need` now.

        `need` defaults to the framework's last declared `Need`, or else to an inferred task size.
        """
        if need is None:
            guess = Need(contender.role, Resources(self.state.guessed_size(book, contender)))
            need = contender.needs[-1] if contender.needs else guess
        size = need.resources
        if not size or exceeds(size.scalars, book.available(book.leaf(contender.role))):
            return False
        # Free resources only shrink during an allocation cycle, so an agent that was too full stays
        # too full. Resume the search where the previous one stopped.
        first, others = self._searches.get((book.name, contender)) or ("", None)
        if others is None:
            reach = self._scheduler.reach_index.at(self.now_s)
            mask = reach.of_need(contender, need) & agents_of(book, reach)
            others = self._scheduler.vacancies.with_room(self._view, reach, size, mask)
        usable = (a for a in chain([first], others) if self._is_usable(book, contender, a, size))
        found = next(usable, "")
        self._searches[book.name, contender] = found, others
        return bool(found)

    def _is_usable(self, book: Book, contender: Contender, agent_id: str, size: Resources) -> bool:
        """Return whether a framework could be offered enough for a task of `size` on an agent."""
        agent = self._agents.get(agent_id)
        if agent is None or agent_id not in book.sizes:
            return False
        vacant = {name: book.vacant(agent_id, name) for name in book.names}
        if self.holds.may_apply(agent):
            in_the_way = self.in_the_way(Work(contender, "long"), agent)
            kept = self.holds.kept(contender, agent, in_the_way, self.now_s)
            vacant = {name: milli - kept.get(name, 0) for name, milli in vacant.items()}
        return (
            not exceeds(size.scalars, vacant)
            and blocked_until(contender.refusals.get(agent_id, ()), size, self.now_s) is None
            and turns.may_take(self, contender, agent, size.scalars)
        )


def _poll_size(book: Book, contender: Contender) -> dict[str, int]:
    """Return the usage up to which an idle framework's consumer gets a trial offer.

    This is what the consumer owns, plus its share of the capacity rounded up to whole slots.
    """
    leaf, found = book.leaf(contender.role), {}
    for column in book.columns:
        slot = book.slot.get(column.name) or 1
        pooled = math.ceil(column.capacity * leaf.fraction / slot) * slot
        found[column.name] = column.owned[leaf.index] + pooled
    return found
