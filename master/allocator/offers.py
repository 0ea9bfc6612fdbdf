"""Turn an allowance into the part of an agent that a framework is offered."""

from __future__ import annotations

import math

from master.allocator.allowance import allowance
from master.allocator.headroom import NOTHING, Headroom, Part
from master.allocator.quantities import ESSENTIAL, cap_scalars
from master.allocator.roles import Contender
from master.allocator.scheduler.calendar import Booking
from master.allocator.work import Stage, Work, is_guest
from mesos_py.allocation import AgentRow
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


def ordinary_part(
    headroom: Headroom,
    contender: Contender,
    agent: AgentRow,
    free: Resources,
    stage: Stage,
    taken: Resources = EMPTY,
    *,
    enough: bool = True,
) -> Part:
    """Return the portion of `free` that the contender may be granted in a stage.

    `taken` is its earlier grant on the agent in this cycle. If `enough` is false, only its
    reservations are eligible. Re-raises any error from reading the role's usage.
    """
    limit_s = headroom.max_duration_s(stage)
    ends_s = headroom.now_s + (limit_s or math.inf)
    work = Work(contender, stage, ends_s, taken=taken, is_enough_free=enough)
    allowed = allowance(headroom, work, agent, free)
    if allowed.cuts:
        headroom.retry_later(work, agent, allowed.cuts)
    resources = allowed.resources
    if not resources:
        return Part(EMPTY, allowed.cuts)
    return Part(resources, allowed.cuts, limit_s, taken + resources if taken else resources)


def booked_part(
    headroom: Headroom, booking: Booking, agent: AgentRow, free: Resources, taken: Resources
) -> Part:
    """Return the offer for a ready booking, or NOTHING if other offers have used up a limit.

    The offer includes kinds of resources that the framework did not request, such as ports.
    """
    owner, wait = booking.owner, booking.wait
    ends_s = headroom.now_s + (wait.need.max_task_s or math.inf)
    stage: Stage = "backfill" if booking.is_backfill else "booked"
    work = Work(
        owner,
        stage,
        ends_s,
        booking.kept,
        may_use=lambda each: each is booking,
        is_guest=is_guest(wait.need, headroom.options),
    )
    deficit = headroom.tolerance(wait.deficit if wait.paid or booking.is_borrowing else {})
    with headroom.relaxed([booking, *headroom.unready], deficit):
        allowed = allowance(headroom, work, agent, free)
    minimum = next((each.scalars for each in owner.min_free if allowed.shared.contains(each)), {})
    size = {n: max(booking.kept.get(n, 0), minimum.get(n, 0)) for n in (*ESSENTIAL, *wait.size)}
    offered = cap_scalars(allowed.shared, size) if booking.kept else EMPTY
    if allowed.own:
        offered += allowed.own
    limit_s = wait.need.max_task_s if booking.is_backfill else None
    return Part(offered, (), limit_s, taken + offered, booking) if offered else NOTHING
