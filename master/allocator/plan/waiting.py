"""Find the cause that keeps a consumer's frameworks waiting, for `plan explain`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from operator import gt, sub
from typing import Final, NamedTuple

from master.allocator.filters import blocked_until
from master.allocator.placement import usable_by
from master.allocator.plan import reasons
from master.allocator.plan.book import IDLE_OWNER, Book, exceeds
from master.allocator.plan.demand import State
from master.allocator.plan.headroom import has_other_consumer
from master.allocator.plan.reclaimer import Reclaimer
from master.allocator.plan.sites import Site
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.revocation.needs import Bundle
from master.allocator.revocation.quantities import count_fitting
from master.allocator.roles import Contender
from mesos_py.policy import ancestors
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text

# The most frameworks per leaf, and agents with vacant units, that are examined.
_MAX_FRAMEWORKS: Final = 3
_MAX_AGENTS: Final = 200
_DECLINED: Final = "it declined the agents that have room for it"


class _Work(NamedTuple):
    """A framework's first unmet demand. `site` is None if it cannot run in the group."""

    contender: Contender
    bundle: Bundle
    tasks: int
    site: Site | None


def why_waiting(
    state: PlanState,
    book: Book,
    leaf: Node,
    revoker: Reclaimer,
    now_s: float,
    only: Contender | None = None,
) -> str:
    """Return why a leaf, or `only` one of its frameworks, does not get more, or ""."""
    if book.group.name not in state.surveys:
        return ""
    return _Diagnosis(state, book, revoker, now_s).of_leaf(leaf, only)


class _Diagnosis:
    def __init__(self, state: PlanState, book: Book, revoker: Reclaimer, now_s: float) -> None:
        self._state = state
        self._book = book
        self._survey = state.surveys[book.group.name]
        self._revoker = revoker
        self._now_s = now_s

    def of_leaf(self, leaf: Node, only: Contender | None) -> str:
        book, found = self._book, []
        is_below = book.key(leaf.index)[0] < IDLE_OWNER
        wanted = (each.want[leaf.index] for each in book.targets)
        if is_below:
            lacking = reasons.units_text(self._state.plan, (max(0, d) for d in book.deficit(leaf)))
            found.append(f"{lacking} below its target")
        elif any(map(gt, wanted, book.held(leaf))) and (why := reasons.why_not_more(book, leaf)):
            found.append(why)
        if agents := self._survey.confined.get(leaf.index):
            found.append(
                f"it has work that can run on only {agents} of the group's {book.hosts} agents, "
                "and wants no more than its share of those"
            )
        causes = (self._cause(each, is_below) for each in self._work(leaf, only))
        return "; ".join([*found, *dict.fromkeys(islice(filter(None, causes), _MAX_FRAMEWORKS))])

    def _work(self, leaf: Node, only: Contender | None) -> Iterator[_Work]:
        demand = self._state.demand
        for one in self._state.members_of(leaf):
            if only not in (None, one):
                continue
            kind = demand.state(one, self._book.group.name, self._now_s)
            if kind is State.STATED:
                needs = demand.lacking.get(one, {}).items()
                works = [_Work(one, b, n, self._survey.site(one, b, n)) for b, n in needs]
                yield from sorted(works, key=lambda each: each.site is None)[:1]
            elif kind in (State.HUNGRY, State.COMMITTING):
                size = Resources(dict(demand.task_size(one)))
                if (site := self._survey.guessed_site(one)) is not None:
                    yield _Work(one, Bundle(size), 1, site)

    def _cause(self, work: _Work, is_below: bool) -> str:
        """Describe what one framework waits for, beyond the target of its leaf."""
        one, bundle, count, site = work
        name, book = reasons.framework_text(one), self._book
        if site is None:
            return f"{name} {self._why_nowhere(work)}"
        if waits := self._state.sources.rules.admission.waiting.get(one.framework_id):
            return f"{name} is not admitted: {waits}"
        cause = self._reclaiming(one) or self._role_limit(work)
        is_kept = any(h.is_for(one) for h in self._revoker.progress.holds.waiting.values())
        has_siblings = book.has_siblings((one.framework_id, one.role))
        if not cause and (is_below or (has_siblings and one in self._state.demand.lacking)):
            obstacle, is_final = self._obstacle(work, site)
            progress = self._revoker.progress_text(self._state, book, one, self._now_s)
            if bundle.gang and not (has_siblings or self._state.covers(one, bundle, count)):
                progress = "the whole gang would exceed its target, so it waits for tasks to end"
            if is_kept:
                obstacle, is_final = "freed units are kept for it until it fits", False
            cause = obstacle if is_final else "; ".join(filter(None, (obstacle, progress)))
        elif not cause and bundle.gang and not self._survey.may_ever_start(one, bundle, site):
            cause, _ = self._obstacle(work, site)
        if bundle.gang:
            return f"{name} waits for {_gang(bundle, count)}" + (f": {cause}" if cause else "")
        return f"{name}: {cause}" if cause and (has_siblings or not is_below) else cause

    def _why_nowhere(self, work: _Work) -> str:
        one, bundle, count, _ = work
        sites = self._state.sources.site_index.sites(one, bundle)
        room = sum(each.room for each in sites.values())
        if sites and bundle.gang and room < count:
            return f"waits for {_gang(bundle, count)}, but its agents could hold only {room}"
        if sites:
            return f"needs {bundle.resources}, which can run only in other groups"
        return (
            f"needs {bundle.resources}, but no agent matches its size and placement and is active"
        )

    def _reclaiming(self, one: Contender) -> str:
        holds = [hold for hold in self._revoker.progress.holds if hold.is_for(one)]
        if tasks := sum(len(each.task_ids) for hold in holds for each in hold.in_progress):
            return f"{tasks} {'task is' if tasks == 1 else 'tasks are'} being reclaimed for it"
        return ""

    def _role_limit(self, work: _Work) -> str:
        roles, wanted = self._state.sources.roster.roles, work.bundle.resources.scalars
        times = work.tasks if work.bundle.gang else 1
        for role in ancestors(work.contender.role):
            for name, limit in roles[role].policy.limit.items() if role in roles else ():
                used = self._state.view.held_under(role).get(name, 0)
                if used + times * wanted.get(name, not wanted) > limit:
                    return f"role {role!r} has a role limit of {milli_text(limit)} {name}"
        return ""

    def _obstacle(self, work: _Work, site: Site) -> tuple[str, bool]:
        """Say why free units do not serve the work, and whether reclaim cannot change that."""
        book, one = self._book, work.contender
        leaf, needed = book.leaf(one.role), work.tasks if work.bundle.gang else 1
        price = tuple([needed * each for each in site.least])
        if len(self._state.sources.site_index.sites(one, work.bundle)) > 1:
            most = self._state.most_when_idle(one, work.bundle)
            price = site.least if most >= needed else tuple([site.room * p for p in site.least])
        if exceeds(price, book.available_when_idle(leaf)):
            return reasons.why_no_room(book, leaf, price), True
        if exceeds(price, book.available(leaf)):
            vacant_units = tuple(map(sub, book.capacity, (sum(room.held) for room in book.rooms)))
            is_withheld = not exceeds(price, vacant_units) or exceeds(price, book.ceiling(leaf))
            return (reasons.why_no_room(book, leaf, price) if is_withheld else ""), False
        index = self._state.sources.site_index
        vacant = [a for a, each in book.accounts.items() if each.vacant[0]]
        suitable = list(islice((a for a in vacant if index.contains(site.agents, a)), _MAX_AGENTS))
        if not suitable:
            text = "the free units are on agents that its size, placement or constraints exclude"
            return (text if vacant else ""), False
        fitting: Counter[str] = Counter()
        for agent_id in suitable:
            cause, count = self._on_agent(work, agent_id)
            fitting[cause] += count
        if fitting[""] >= needed:
            return "the free units are about to be offered to it", True
        if fitting[""] + fitting[_DECLINED] >= needed:
            return _DECLINED, True
        if other := next((cause for cause in +fitting if cause not in ("", _DECLINED)), ""):
            return other, False
        if fitting.total():
            return f"only {fitting.total()} of its tasks fit into the free resources", False
        return f"{work.bundle.resources or 'a whole slot'} is not free on one agent", False

    def _on_agent(self, work: _Work, agent_id: str) -> tuple[str, int]:
        """Return what keeps an agent's free resources from the work, and how many tasks fit."""
        book, (one, bundle, _, _) = self._book, work
        account, leaf = book.accounts[agent_id], book.leaf(one.role)
        free = self._state.view.free(agent_id)
        count = int(account.vacant[0] >= book.scale)
        if bundle.resources:
            count = count_fitting(usable_by(one, free), bundle.resources)
        count = min(count, bundle.per_agent or count)
        if book.group.host_choice == "exclusive" and has_other_consumer(book, account, leaf):
            return (
                "the free units are on agents of other consumers, and the group is exclusive",
                count,
            )
        for hold in self._revoker.progress.holds.all_on(agent_id):
            holder = self._state.sources.roster.contender(hold.framework_id, hold.role)
            if holder is not None and holder is not one:
                return f"the free units are held for {reasons.framework_text(holder)}", count
        scalars = bundle.resources.scalars
        if count and not book.admits(agent_id, (one.framework_id, one.role), scalars):
            return reasons.why_no_room(book, leaf, account.meter.cost(scalars)), count
        refusals = one.refusals.get(agent_id, ())
        return ("" if blocked_until(refusals, free, self._now_s) is None else _DECLINED), count


def _gang(bundle: Bundle, count: int) -> str:
    spread = f", at most {bundle.per_agent} per agent" if bundle.per_agent else ""
    return f"a gang of {count} tasks of {bundle.resources}{spread}"
