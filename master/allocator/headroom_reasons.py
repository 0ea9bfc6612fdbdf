"""Messages that explain which size or quota rule withholds resources from a framework."""

from __future__ import annotations

from collections.abc import Iterable

from master.allocator.headroom import Headroom, Part
from master.allocator.quantities import ESSENTIAL
from master.allocator.roles import Contender
from master.allocator.scheduler.calendar import Booking
from mesos_py.allocation import AgentRow
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text
from mesos_py.resources.wording import amount_in_words

_MAX_ROLES = 3
GPU_SURPLUS = "the free CPUs and memory are kept for the agent's free GPUs"


def refusal_reason(
    headroom: Headroom, code: str, contender: Contender, agent: AgentRow, wanted: Resources
) -> str:
    """Explain why the allocation rule with skip code `code` denies a task of size `wanted`."""
    if code in ("limit", "quota"):
        for name, cap in headroom.caps(contender.role, agent).items():
            if cap.maximum >= wanted.scalars.get(name, 0):
                continue
            if not cap.role:
                others = _describe_unmet(headroom, contender.role, name)
                return f"the free {name} are set aside for the guarantees of other roles{others}"
            limit = amount_in_words(name, headroom.quota.limit(cap.role, name))
            return f"role {cap.role!r} is limited to {limit}"
    match code:
        case "not-admitted":
            return headroom.admission.waiting[contender.framework_id]
        case "held":
            return "the resources are kept for other waiting work"
        case "gpu-only":
            return GPU_SURPLUS
        case "short-only":
            return "the resources are set aside for short tasks"
        case "limit":
            return f"role {contender.role!r} has reached its limit"
        case "quota":
            return "the resources are set aside for the guarantees of other roles"
        case "plan":
            return headroom.explain_plan(contender, agent, wanted.scalars)
        case _:
            return "the resources are reserved for another role"


def booking_reason(bookings: Iterable[Booking], contender: Contender) -> str:
    """Name the frameworks for which resources are booked, or return "" if there are none."""
    owners = dict.fromkeys(each.owner for each in bookings)
    others = [f"framework {c.name!r} ({c.framework_id})" for c in owners if c is not contender]
    who = ", ".join(others[:_MAX_ROLES]) or "the framework itself, until a whole task or gang fits"
    return f"free resources are kept for {who}" if owners else ""


def size_reason(
    headroom: Headroom, contender: Contender, agent: AgentRow, free: Resources, part: Part
) -> str:
    """Explain a "too-small" skip."""
    if not part.resources and not headroom.meets_min_share(agent, free):
        share = headroom.options.min_offer_share
        whole = agent.total.unreserved.scalars
        total = Resources({name: whole[name] for name in ESSENTIAL if name in whole})
        return (
            f"{free.unreserved or 'nothing'} is free; the minimum offer is {share:.0%} of {total}"
        )
    minimum = " or ".join(str(wanted) for wanted in contender.min_free)
    if part.whole and part.whole is not free:
        return f"at most {part.whole} can be offered at a time; the minimum offer is {minimum}"
    return f"{free} is free; the minimum offer is {minimum}"


def cap_reason(headroom: Headroom, contender: Contender, agent: AgentRow, free: Resources) -> str:
    """Explain which role limit or guarantee prevents an offer.

    Returns "" if the resources are simply in use.
    """
    caps = headroom.caps(contender.role, agent)
    found = []
    for name, cap in caps.items():
        if cap.maximum >= free.scalars.get(name, 0) and cap.maximum:
            continue
        if cap.code == "limit":
            found.append(_limit_reason(headroom, contender.role, name, cap.role, cap.maximum))
        elif headroom.quota.surplus(name)[1]:
            found.append(_quota_reason(headroom, contender.role, name, cap.maximum))
    if users := headroom.users:
        found.append(users.why_exhausted(contender) or users.why_less(contender, free.scalars))
    return "; ".join(filter(None, found))


def _limit_reason(headroom: Headroom, role: str, name: str, limited: str, maximum: int) -> str:
    limit, held = headroom.quota.limit(limited, name), headroom.quota.held(limited, name)
    kept = max(limit - held, 0) - maximum
    most = amount_in_words(name, limit)
    text = f"role {limited!r} is limited to {most} and uses {milli_text(held)}"
    if kept:
        others = _describe_unmet(headroom, role, name, limited)
        text += f", {milli_text(kept)} are set aside for the guarantees of its subroles{others}"
    return text


def _quota_reason(headroom: Headroom, role: str, name: str, maximum: int) -> str:
    free, needed = headroom.quota.surplus(name)
    text = (
        f"the cluster has {amount_in_words(name, free)} free, and guarantees promise "
        f"{milli_text(needed)}{_describe_unmet(headroom, role, name)}"
    )
    return f"{text}; at most {milli_text(maximum)} are left for this role" if maximum else text


def _describe_unmet(headroom: Headroom, role: str, name: str, under: str = "") -> str:
    """Describe the roles with unmet guarantees, optionally only descendants of `under`."""
    lacking = [
        one
        for one in headroom.quota.lacking(name, role)
        if not under or one[0].startswith(f"{under}/")
    ]
    texts = [
        f"role {one!r} lacks {milli_text(shortfall)} of {milli_text(guarantee)}"
        for one, guarantee, shortfall in lacking[:_MAX_ROLES]
    ]
    if len(lacking) > _MAX_ROLES:
        texts.append(f"{len(lacking) - _MAX_ROLES} more roles have unmet guarantees")
    return f": {', '.join(texts)}" if texts else ""


def short_task_reason(headroom: Headroom, agent: AgentRow, free: Resources) -> str:
    """Explain a "short-only" skip."""
    left = headroom.long_task_allowance(agent)
    long = {name: min(milli, left.get(name, 0)) for name, milli in free.scalars.items()}
    some = Resources({name: milli for name, milli in long.items() if milli})
    seconds = headroom.options.short_max_s
    beside = f", {some or 'nothing'} for longer ones" if some != free else ""
    return f"{free} is free, part of it for tasks of at most {seconds:g} s only{beside}"
