"""Put the `Reason` of an allowance into words.

The functions here decide nothing. They read the accounts only for figures, such as a role's usage.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from master.allocator.headroom import Headroom
from master.allocator.plan import reasons as plan_reasons
from master.allocator.plan.book import Book
from master.allocator.quantities import ESSENTIAL, least
from master.allocator.roles import Contender
from master.allocator.rules import USER_CAPS, Reason, Rule
from master.allocator.scheduler import windows
from master.allocator.scheduler.calendar import Booking
from master.allocator.user_caps import describe_cap
from mesos_py.allocation import AgentRow
from mesos_py.model.messages import Message, consumer_name, framework_name, joined, role_name
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text
from mesos_py.resources.wording import amount_in_words

_MAX_ROLES: Final = 3
GPU_SURPLUS: Final = "the free CPUs and memory are kept for the agent's free GPUs"
KEPT: Final = "the resources are kept for other waiting work"
_FIXED: Final = {
    Rule.RESERVED: "the resources are reserved for another role",
    Rule.MIN_OFFER: "less than the minimum offer is free",
    Rule.BOOKING: KEPT,
    Rule.LOAN: KEPT,
    Rule.FREE_GPUS: GPU_SURPLUS,
    Rule.SHORT_SHARE: "the resources are set aside for short tasks",
    Rule.NOT_OWED: "the resources are set aside for the guarantees of other roles",
    Rule.NO_SLOT: "the agent is smaller than one slot",
}


def in_brief(headroom: Headroom, contender: Contender, reason: Reason) -> Message:
    """Say why a task may not start, for a transaction or for waiting work."""
    name = reason.resource
    match reason.rule:
        case Rule.ADMISSION:
            return Message(headroom.admission.waiting[contender.framework_id])
        case Rule.WINDOW:
            return Message(windows.describe(reason.windows, headroom.now_s))
        case Rule.LIMIT:
            return role_name(reason.role) + f" is limited to {amount_in_words(name, reason.limit)}"
        case Rule.GUARANTEE:
            others = _describe_unmet(headroom, contender.role, name)
            return Message(
                f"the free {name} are set aside for the guarantees of other roles", others
            )
        case Rule.USER_JOBS | Rule.USER_LIMIT:
            return describe_cap(reason)
    if reason.rule in _FIXED or reason.book is None:
        return Message(_FIXED[reason.rule])
    return _under_plan(reason.book, contender, reason)


def _under_plan(book: Book, contender: Contender, reason: Reason) -> Message:
    leaf = book.leaf(contender.role)
    subject = f"consumer {leaf.path}"
    if reason.rule is Rule.EXCLUSIVE:
        return Message(
            f"another consumer uses the agent, and group {book.group.name!r} is exclusive"
        )
    if reason.rule is Rule.RIVAL:
        rival = consumer_name(reason.role)
        return Message(subject, " has all that it is entitled to, and ", rival, " has not")
    if reason.preferred is not None:
        return Message(subject, " ", plan_reasons.prefers(book, reason.preferred, leaf))
    return Message(subject, ": ", plan_reasons.why_no_room(book, leaf, reason.wanted))


def in_detail(
    headroom: Headroom,
    contender: Contender,
    agent: AgentRow,
    free: Resources,
    cuts: Sequence[Reason],
) -> str:
    """Say why an offer is not all of `free`, given the `cuts` of its allowance.

    Returns "" if the resources are simply in use.
    """
    reason = cuts[-1]
    match reason.rule:
        case Rule.RESERVED:
            owners = joined(" and ", map(role_name, reason.roles))
            return Message("reserved for ", owners, " and its subroles")
        case Rule.MIN_OFFER:
            whole, share = agent.total.unreserved.scalars, headroom.options.min_offer_share
            total = Resources({name: whole[name] for name in ESSENTIAL if name in whole})
            minimum = f"the minimum offer is {share:.0%} of {total}"
            return f"{free.unreserved or 'nothing'} is free; {minimum}"
        case Rule.BOOKING:
            return booking_reason(reason.bookings, contender)
        case Rule.LOAN:
            return "the free CPUs belong to lending tasks"
        case Rule.SHORT_SHARE:
            some, seconds = (
                Resources(least(free.scalars, reason.most)),
                headroom.options.short_max_s,
            )
            beside = f", {some or 'nothing'} for longer ones" if some != free else ""
            return f"{free} is free, part of it for tasks of at most {seconds:g} s only{beside}"
        case Rule.ADMISSION | Rule.WINDOW | Rule.FREE_GPUS:
            return in_brief(headroom, contender, reason)
    if reason.book is not None:
        texts: list[str] = [in_brief(headroom, contender, reason)]
    else:
        texts = [_cap_in_detail(headroom, contender, each) for each in cuts]
    # Bookings count as usage, so they may be what has used up a cap.
    charged = (b for b in headroom.calendar if b.charged and b.owner is not contender)
    return joined("; ", [*texts, booking_reason(charged, contender)])


def _cap_in_detail(headroom: Headroom, contender: Contender, cut: Reason) -> str:
    name = cut.resource
    if cut.rule is Rule.LIMIT:
        return _limit_reason(headroom, contender.role, name, cut.role, cut.most[name])
    if cut.rule is Rule.GUARANTEE and headroom.quota.surplus(name)[1]:
        return _quota_reason(headroom, contender.role, name, cut.most[name])
    return in_brief(headroom, contender, cut) if cut.rule in USER_CAPS else ""


def booking_reason(bookings: Iterable[Booking], contender: Contender) -> str:
    """Name the frameworks for which resources are booked, or return "" if there are none."""
    owners = dict.fromkeys(each.owner for each in bookings)
    others = [framework_name(c.name, c.framework_id) for c in owners if c is not contender]
    who = (
        joined(", ", others[:_MAX_ROLES]) or "the framework itself, until a whole task or gang fits"
    )
    return Message("free resources are kept for ", who) if owners else ""


def _limit_reason(headroom: Headroom, role: str, name: str, limited: str, maximum: int) -> str:
    limit, held = headroom.quota.limit(limited, name), headroom.quota.held(limited, name)
    kept = max(limit - held, 0) - maximum
    most = amount_in_words(name, limit)
    text = role_name(limited) + f" is limited to {most} and uses {milli_text(held)}"
    if kept:
        others = _describe_unmet(headroom, role, name, limited)
        text += f", {milli_text(kept)} are set aside for the guarantees of its subroles" + others
    return text


def _quota_reason(headroom: Headroom, role: str, name: str, maximum: int) -> str:
    free, needed = headroom.quota.surplus(name)
    text = Message(
        f"the cluster has {amount_in_words(name, free)} free, and guarantees promise ",
        milli_text(needed),
        _describe_unmet(headroom, role, name),
    )
    return text + f"; at most {milli_text(maximum)} are left for this role" if maximum else text


def _describe_unmet(headroom: Headroom, role: str, name: str, under: str = "") -> str:
    """Describe the roles with unmet guarantees, optionally only descendants of `under`."""
    lacking = [
        one
        for one in headroom.quota.lacking(name, role)
        if not under or one[0].startswith(f"{under}/")
    ]
    texts: list[str] = [
        role_name(one) + f" lacks {milli_text(shortfall)} of {milli_text(guarantee)}"
        for one, guarantee, shortfall in lacking[:_MAX_ROLES]
    ]
    if len(lacking) > _MAX_ROLES:
        texts.append(f"{len(lacking) - _MAX_ROLES} more roles have unmet guarantees")
    return ": " + joined(", ", texts) if texts else ""
