"""Messages that explain which size or quota rule withholds resources from a framework."""

from __future__ import annotations

from master.allocator.headroom import ESSENTIAL, Part, Room
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text

_ROLES_NAMED = 3


def size_words(
    room: Room, contender: Contender, agent: AgentRow, free: Resources, part: Part
) -> str:
    """Explain a "too-small" skip."""
    if not part.resources and not room.is_enough(agent, free):
        share = room.options.min_offer_share
        whole = agent.total.unreserved.scalars
        total = Resources({name: whole[name] for name in ESSENTIAL if name in whole})
        return (
            f"{free.unreserved or 'nothing'} is free; the minimum offer is {share:.0%} of {total}"
        )
    least = " or ".join(str(wanted) for wanted in contender.min_free)
    if part.whole and part.whole is not free:
        return f"at most {part.whole} can be offered at a time; the minimum offer is {least}"
    return f"{free} is free; the minimum offer is {least}"


def cap_words(room: Room, contender: Contender, agent: AgentRow, free: Resources) -> str:
    """Explain a "limit" or "quota" skip."""
    caps = room.quota.caps(contender.role, bool(room.reservations.owners(agent)))
    found = []
    for name, cap in caps.items():
        if cap.most >= free.scalars.get(name, 0) and cap.most:
            continue
        if cap.code == "limit":
            found.append(_limit_words(room, contender.role, name, cap.role, cap.most))
        else:
            found.append(_quota_words(room, contender.role, name, cap.most))
    return "; ".join(found)


def _limit_words(room: Room, role: str, name: str, limited: str, most: int) -> str:
    limit, held = room.quota.limit(limited, name), room.quota.held(limited, name)
    kept = max(limit - held, 0) - most
    text = f"role {limited!r} is limited to {milli_text(limit)} {name} and holds {milli_text(held)}"
    if kept:
        others = _lacking(room, role, name, limited)
        text += f", {milli_text(kept)} are set aside for the guarantees of its subroles{others}"
    return text


def _quota_words(room: Room, role: str, name: str, most: int) -> str:
    free, needed = room.quota.surplus(name)
    text = (
        f"{milli_text(free)} {name} are free in the cluster and {milli_text(needed)} "
        f"are promised by guarantees{_lacking(room, role, name)}"
    )
    return f"{text}; at most {milli_text(most)} are left for this role" if most else text


def _lacking(room: Room, role: str, name: str, under: str = "") -> str:
    """Describe the roles with unmet guarantees, optionally only descendants of `under`."""
    lacking = [
        one for one in room.quota.lacking(name, role) if not under or one[0].startswith(f"{under}/")
    ]
    texts = [
        f"role {one!r} lacks {milli_text(lack)} of {milli_text(guarantee)}"
        for one, guarantee, lack in lacking[:_ROLES_NAMED]
    ]
    if len(lacking) > _ROLES_NAMED:
        texts.append(f"{len(lacking) - _ROLES_NAMED} more roles have unmet guarantees")
    return f": {', '.join(texts)}" if texts else ""


def short_words(room: Room, agent: AgentRow, free: Resources) -> str:
    """Explain a "short-only" skip."""
    left = room.long_room(agent)
    long = {name: min(milli, left.get(name, 0)) for name, milli in free.scalars.items()}
    some = Resources({name: milli for name, milli in long.items() if milli})
    seconds = room.options.short_max_s
    beside = f", {some or 'nothing'} for longer ones" if some != free else ""
    return f"{free} is free, part of it for tasks of at most {seconds:g} s only{beside}"
