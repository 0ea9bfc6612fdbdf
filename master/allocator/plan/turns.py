"""Find out whether a transaction would bypass a resource plan's offer order.

Suppose that consumer `a` has reached its target and consumer `b` has not. It is then `b`'s turn on
any agent that `b` wants and could use, so `allowance` denies that agent to a transaction of `a`.
This protects frameworks that declare no `Need`, and so have no bookings.

Tasks launched for a named `Need` must also use preferred agents, such as owned hosts, first.
"""

from __future__ import annotations

from collections.abc import Callable

from master.allocator.allowance import allowance
from master.allocator.filters import blocked_until
from master.allocator.headroom import Headroom
from master.allocator.placement import exclusion
from master.allocator.plan.book import Book
from master.allocator.plan.demand import State
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities
from master.allocator.roles import Contender
from master.allocator.rules import Reason, Rule
from master.allocator.work import Work
from mesos_py.allocation import AgentRow, Need
from mesos_py.resources import Resources

# Tests whether the agents of a `Book` have room for a task of a framework.
type HasRoom = Callable[[Book, Contender, Need], bool]


def ahead_of(
    headroom: Headroom,
    state: PlanState,
    has_room: HasRoom,
    work: Work,
    agent: AgentRow,
    free: Resources,
) -> Reason | None:
    """Return the agents or the consumer that the plan puts before a claim, if any."""
    contender, book = work.contender, state.book_of(agent.agent_id)
    bookings = headroom.calendar.on(agent.agent_id)
    if book is None or any(each.is_for(contender, work.need_name) for each in bookings):
        return None
    if headroom.has_reservation(contender.role, agent):
        return None
    leaf = book.leaf(contender.role)
    if (better := _fills_first(state, has_room, work, book, headroom.now_s)) is not None:
        return Reason(Rule.PREFERENCE, book=book, preferred=better)
    deficit = book.deficit(leaf)
    is_within = all(work.wanted.get(name, 0) <= max(0, milli) for name, milli in deficit.items())
    if is_within or (rival := _rival(headroom, state, book, leaf, agent, free)) is None:
        return None
    return Reason(Rule.RIVAL, book=book, role=rival.path)


def _fills_first(
    state: PlanState, has_room: HasRoom, work: Work, book: Book, now_s: float
) -> Book | None:
    """Return a `Book` of agents that the task should use instead, such as owned hosts.

    A framework cannot see who owns a host, and may commit a task before the allocator has booked an
    agent for it. Rejecting the task makes the framework wait for that booking. Rejections stop
    after a short time, in case the framework cannot use the preferred hosts.
    """
    if not (book.siblings and work.need_name) or work.task.has_reserved:
        return None
    contender = work.contender
    need = Need(contender.role, Resources(dict(work.task.scalars)))
    leaf = book.leaf(contender.role)
    tier = book.tier(leaf)
    better = (each for each in book.siblings if each.hosts and each.tier(leaf) < tier)
    found = next((each for each in better if has_room(each, contender, need)), None)
    may_reject = found and state.demand.steer(contender, work.need_name, now_s)
    return found if may_reject else None


def _rival(
    headroom: Headroom, state: PlanState, book: Book, leaf: Node, agent: AgentRow, free: Resources
) -> Node | None:
    """Return another consumer that is below its target and would take `free`, if any."""
    demand, now_s = state.demand, headroom.now_s
    for other in (each for each in book.below_target() if each is not leaf):
        for one in state.members_of(other):
            if (
                demand.state(one, book.group.name, now_s) is State.HUNGRY
                and demand.can_use(one, free)
                and not exclusion(one, agent, headroom.reservations)
                and not (headroom.users and headroom.users.why_exhausted(one))
                and not headroom.in_the_way(Work(one, "long"), agent)
                and blocked_until(one.refusals.get(agent.agent_id, ()), free, now_s) is None
                and may_take(headroom, one, agent, demand.task_size(one) or {"cpus": 1})
            ):
                return other
    return None


def may_take(headroom: Headroom, contender: Contender, agent: AgentRow, size: Quantities) -> bool:
    """Return whether limits and the plan would let a framework take `size`, if it were free."""
    return allowance(headroom, Work(contender, "pass", wanted=size), agent).reason is None
