"""Decide, under a plan, which frameworks are offered an agent and how much of it.

After its bookings, each agent goes through these stages:

- "poll": an idle framework that has had no offer for a while gets one.
- "target": leaves below their target get the difference, owners first.
- "long": the rest goes to anyone whom the hard rules allow.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Final

from master.allocator.admission import Admission
from master.allocator.headroom import ESSENTIAL, Headroom, Part, Stage
from master.allocator.plan import reasons
from master.allocator.plan.book import IDLE_OWNER, OWN, SATISFIED, SHARE, Book, Key
from master.allocator.plan.demand import EVIDENCE_S
from master.allocator.plan.state import PlanState
from master.allocator.quantities import Quantities, cap_scalars, covers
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
        has_room: Returns whether a group has free resources that a framework would take.
    """

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        agents: Mapping[str, AgentRow],
        admission: Admission | None = None,
    ) -> None:
        super().__init__(options, roster, agents, admission)
        self.state: PlanState | None = None
        self.now_s = -math.inf
        self.polled: dict[str, dict[Contender, None]] = {}
        self.has_room: Callable[[Headroom, ClusterView, Book, Contender], bool] = lambda *_: False
        # By group: the allowance at which the plan last withheld free resources from a framework.
        self._blocked: dict[str, dict[Contender, Quantities]] = {}
        # The groups in which frameworks were skipped because the pools were exhausted.
        self._drained: set[str] = set()

    def set_state(self, state: PlanState) -> None:
        """Enforce another plan."""
        self.state = state
        self.polled = {name: {} for name in state.books}
        self._blocked = {name: {} for name in state.books}
        self._drained = set()

    def dry_run_copy(self, view: ClusterView, state: PlanState | None = None) -> PlanHeadroom:
        """Return an independent copy, under another plan if `state` is given."""
        made = PlanHeadroom(self.options, self._roster, self._agents, self.admission.copy())
        made.now_s, made.has_room = self.now_s, self.has_room
        if state is not None:
            made.set_state(state)
        elif self.state is not None:
            made.set_state(self.state.copy())
        made.begin(view, ())
        return made

    def _book(self, agent: AgentRow) -> Book:
        assert self.state is not None
        book = self.state.book_of(agent.agent_id)
        assert book is not None
        return book

    # --- Accounts --------------------------------------------------------------------------------

    def begin(self, view: ClusterView, changed: Iterable[str]) -> None:
        super().begin(view, changed)
        if self.state is not None and self.state.touched:
            self.state.sync(view)

    @property
    def has_rules(self) -> bool:
        return self.state is not None or super().has_rules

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
        if self.state is not None and (book := self.state.book_of(agent.agent_id)) is not None:
            book.charge(agent.agent_id, pair, amounts, sign)
            self.state.touched[agent.agent_id] = None

    def charge(self, contender: Contender, agent: AgentRow, part: Part, left: Resources) -> None:
        super().charge(contender, agent, part, left)
        if self.state is None:
            return
        book, resources = self._book(agent), part.resources
        if resources.has_reserved:
            # Reservations are already charged to their role.
            resources = resources.unreserved
            self.state.touched[agent.agent_id] = None
        leaf = book.leaf(contender.role)
        book.take_turn(leaf)
        book.charge(agent.agent_id, contender.pair, resources.scalars)
        if blocked := self._blocked[book.group.name]:
            # The allowance has fallen, so even its return to the old level is news.
            blocked.update((one, {}) for one in self.state.members_of(leaf) if one in blocked)
        if contender in self.polled[book.group.name]:
            self._end_poll(book, contender)

    # --- Order -----------------------------------------------------------------------------------

    def stages(self, agent: AgentRow, free: Resources, enough: bool) -> tuple[Stage, ...]:
        stages = super().stages(agent, free, enough)
        if self.state is None or not enough:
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
        if self.state is None:
            return super().order(sorter, stage, agent, contenders)
        book = self._book(agent)
        if stage == "poll":
            return list(self.polled[book.group.name])
        if contenders is not None and len(contenders) * 8 < len(book.order):
            leaves = {book.leaf(one.role).index for one in contenders if one.contending}
            keys: Iterable[Key] = sorted(map(book.key, leaves))
        else:
            keys = self._keys(book, agent)
        return self._walk(keys, stage, sorter, contenders)

    def _keys(self, book: Book, agent: AgentRow) -> Iterable[Key]:
        """Return the keys of the leaves that may be able to take something."""
        order = book.order
        if agent.total.has_reserved or not book.is_drained():
            return order
        # With the pools and lenders exhausted, only owners can take anything.
        self._drained.add(book.group.name)
        idle = order[bisect_left(order, (IDLE_OWNER,)) : bisect_left(order, (SATISFIED,))]
        return [*order[: bisect_left(order, (SHARE,))], *idle]

    def _walk(
        self, keys: Iterable[Key], stage: Stage, sorter: Sorter, only: Collection[Contender] | None
    ) -> Iterator[Contender]:
        assert self.state is not None
        for key in keys:
            if stage == "target" and key[0] >= IDLE_OWNER:
                return
            found = self.state.members[key[-1]]
            if len(found) > 1:
                yield from sorter.walk(found if only is None else found.keys() & only)
                continue
            for contender in found:
                if contender.contending and (only is None or contender in only):
                    yield contender

    def is_owed(self, contender: Contender, agent: AgentRow, stage: Stage) -> bool:
        if self.state is None or stage != "target":
            return super().is_owed(contender, agent, stage)
        book = self._book(agent)
        return book.key(book.leaf(contender.role).index)[0] == OWN

    # --- Sizes -----------------------------------------------------------------------------------

    def refusal(self, contender: Contender, agent: AgentRow, amounts: Quantities) -> str:
        code = super().refusal(contender, agent, amounts)
        if code or self.state is None:
            return code
        most = self._hard_allowance(self._book(agent), contender, agent)
        return "plan" if any(amounts.get(name, 0) > milli for name, milli in most.items()) else ""

    def maxima(self, contender: Contender, agent: AgentRow) -> dict[str, int]:
        found = super().maxima(contender, agent)
        if self.state is not None:
            most = self._hard_allowance(self._book(agent), contender, agent)
            found.update((name, min(m, found.get(name, m))) for name, m in most.items())
        return found

    def _hard_allowance(self, book: Book, contender: Contender, agent: AgentRow) -> dict[str, int]:
        leaf = book.leaf(contender.role)
        if not book.sizes[agent.agent_id].scalars or book.has_other_consumer(agent.agent_id, leaf):
            return dict.fromkeys(book.names, 0)
        return book.available(leaf)

    def _part(
        self, contender: Contender, agent: AgentRow, free: Resources, stage: Stage, taken: Resources
    ) -> Part:
        part = super()._part(contender, agent, free, stage, taken)
        state, offered = self.state, part.resources
        if state is None or not offered:
            return part
        book = self._book(agent)
        most = self._hard_allowance(book, contender, agent)
        if stage != "claim" and state.has_preferences and self._preferred(book, contender):
            most = dict.fromkeys(most, 0)
        if stage in _PLAN_STAGES:
            most = self._allowance(book, contender, stage, most, offered.scalars)
        elif stage != "claim" and any(offered.scalars.get(n, 0) > m for n, m in most.items()):
            blocked = self._blocked[book.group.name]
            blocked[contender] = {
                n: min(m, blocked.get(contender, most).get(n, 0)) for n, m in most.items()
            }
        cut = cap_scalars(offered, most)
        if cut is not offered:
            lacks = (name in offered.scalars and name not in cut.scalars for name in ESSENTIAL)
            if not cut or (stage != "claim" and any(lacks)):
                return _BLOCKED
            part = Part(cut, "plan", part.max_task_s, taken + cut if taken else cut)
        if stage == "target" and not state.demand.can_use(contender, part.whole):
            return _BLOCKED
        return part

    def _allowance(
        self, book: Book, contender: Contender, stage: Stage, most: dict[str, int], free: Quantities
    ) -> dict[str, int]:
        """Reduce what the hard rules allow to a leaf's deficit, or to the size of a poll."""
        assert self.state is not None
        leaf, fraction = book.leaf(contender.role), 1.0
        for room, target in zip(book.rooms, book.targets):  # noqa: B905 (hot path)
            name, goal = room.column.name, target.total[leaf.index]
            if stage == "poll":
                # What the leaf would get if every consumer had demand.
                part = math.ceil(
                    room.column.capacity * leaf.fraction / (slot := book.slot().get(name) or 1)
                )
                goal = room.column.owned[leaf.index] + part * slot
            deficit = goal - room.held[leaf.index]
            if deficit > 0 or name == "cpus":
                most[name] = max(0, min(most[name], deficit))
            if most[name] < free.get(name, 0) and name in ESSENTIAL:
                fraction = min(fraction, most[name] / free[name])
        if stage == "poll" and not fraction:
            self._end_poll(book, contender)
        if 0 < fraction < 1:
            # Leave the next framework its proportion of the other resources.
            task = self.state.demand.task_size(contender)
            tasks = max(1, most.get("cpus", 0) // task["cpus"]) if "cpus" in task else 1
            for name, milli in free.items():
                least = tasks * task.get(name, MILLI if name in WHOLE_ONLY else 0)
                part = max(least, math.ceil(milli * fraction))
                most[name] = most[name] if name == "cpus" else min(part, most.get(name, part))
        return most

    def _end_poll(self, book: Book, contender: Contender) -> None:
        assert self.state is not None
        del self.polled[book.group.name][contender]
        self.state.demand.record_decline(contender, book.group.name, self.now_s + EVIDENCE_S)

    def _preferred(self, book: Book, contender: Contender) -> Book | None:
        """Return a group that the consumer prefers and that can still serve the framework."""
        state, leaf = self.state, book.leaf(contender.role)
        assert state is not None
        for other in state.books.values():
            if (
                not other.hosts
                or other.tree.nodes[leaf.index].settings.prefer >= leaf.settings.prefer
            ):
                continue
            # A pass reclaims there for such an owner, and books another group if it cannot.
            reclaims = state.plan.rules.order == "reclaim-first" and other.key(leaf.index)[0] == OWN
            if (reclaims and contender.needs) or self.has_room(self, self._view, other, contender):
                return other
        return None

    def explain_plan(self, contender: Contender, agent: AgentRow, wanted: Quantities) -> str:
        assert self.state is not None
        book = self._book(agent)
        leaf = book.leaf(contender.role)
        if not book.sizes[agent.agent_id].scalars:
            return "the agent is smaller than one slot"
        if book.has_other_consumer(agent.agent_id, leaf):
            return f"another consumer uses the agent, and group {book.group.name!r} is exclusive"
        if (
            not wanted
            and self.state.has_preferences
            and (other := self._preferred(book, contender))
        ):
            return f"consumer {leaf.path} prefers group {other.group.name!r}, which has room"
        return f"consumer {leaf.path}: {reasons.why_no_room(book, leaf, wanted)}"

    # --- Waking ----------------------------------------------------------------------------------

    def has_blocked(self, book: Book) -> bool:
        """Return whether the plan has withheld free resources of a group from any framework."""
        return book.group.name in self._drained or bool(self._blocked[book.group.name])

    def unblocked(self, book: Book) -> list[Contender]:
        """Return the frameworks that may now take resources that the plan withheld from them."""
        state, name, blocked = self.state, book.group.name, self._blocked[book.group.name]
        assert state is not None
        if name in self._drained and not book.is_drained():
            self._drained.discard(name)
            blocked.clear()
            return [one for members in state.members.values() for one in members]
        found = []
        for one, before in list(blocked.items()):
            if one.contending and state.has_preferences and self._preferred(book, one):
                continue
            if not one.contending or not covers(before, book.available(book.leaf(one.role))):
                del blocked[one]
                found.append(one)
        return found
