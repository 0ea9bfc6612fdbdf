"""Convert a scheduling pass's result to bookings, preemption notices and `Outlook` summaries."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from master.allocator.quantities import add, covers, least, subtract
from master.allocator.scheduler.calendar import Booking, Calendar, State
from master.allocator.scheduler.notices import Notice
from master.allocator.scheduler.passes import Pass
from master.allocator.scheduler.policy import Cause, Policy
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Outlook, Place
from mesos_py.model.messages import framework_name


def calendar_of(done: Pass) -> Calendar:
    """Build the `Calendar` from a pass, merging similar bookings of one `Wait` on one agent."""
    bookings = list(_bookings_of(done))
    # A gang's bookings become ready together, once all of its victims have exited. The same holds
    # for the bookings of inferred demand on one agent, because one real task may need them all.
    late = {_together(each) for each in bookings if each.state is State.FREEING}
    merged: dict[tuple[Wait, str, State, bool], Booking] = {}
    for each in bookings:
        is_late = each.state is State.READY and (each.wait.need.gang or each.wait.is_guess)
        state = State.FREEING if is_late and _together(each) in late else each.state
        key = each.wait, each.agent_id, state, each.is_backfill
        if (known := merged.get(key)) is None:
            merged[key] = replace(each, state=state, kept=dict(each.kept))
        else:
            known.count += each.count
            known.replaces = (*known.replaces, *each.replaces)
            known.is_firm |= each.is_firm
            known.is_borrowing |= each.is_borrowing
            add(known.kept, each.kept)
    calendar = Calendar(merged.values())
    for agent_id in dict.fromkeys(each.agent_id for each in merged.values()):
        _account_for_offers(done, calendar, agent_id)
    incomplete = {each.wait for each in calendar if each.wait.need.gang and not each.is_offerable}
    backfilling = {each.wait for each in calendar if each.wait.need.gang and each.is_backfill}
    for each in calendar:
        each.is_offerable &= each.wait not in incomplete
        each.is_backfill |= each.wait in backfilling
    return calendar


def _bookings_of(done: Pass) -> Iterator[Booking]:
    """Yield a scheduling pass's bookings, marking those left to ordinary offers as OPEN.

    An open booking withholds resources only from other frameworks that have declared waiting tasks.
    """
    waiting = {wait.contender for wait in done.verdicts if not wait.is_guess}
    for each in done.model.bookings:
        if each not in done.unbound or done.verdicts[each.wait].victims:
            yield each
        elif not (each.wait.is_guess or done.model.policy.ranking.by_chance):
            yield replace(each, state=State.OPEN, closed_to=waiting)


def _together(booking: Booking) -> tuple[Wait, str]:
    return booking.wait, "" if booking.wait.need.gang else booking.agent_id


def _account_for_offers(done: Pass, calendar: Calendar, agent_id: str) -> None:
    """Deduct each framework's outstanding offers from its bookings, and set `is_offerable`."""
    offered: dict[tuple[str, str], dict[str, int]] = {}
    for offer in done.model.site(agent_id).offers:
        add(offered.setdefault((offer.framework_id, offer.role), {}), offer.resources.scalars)
    free = done.model.policy.view.free(agent_id).unreserved.scalars
    for booking in (each for each in calendar.on(agent_id) if each.state is not State.OPEN):
        own = offered.get(booking.owner.pair)
        # Deduct the framework's own offers from its booking. The exception is an offer without CPUs
        # next to borrowed CPUs: those CPUs get a separate offer, which needs its own memory.
        if own and ("cpus" in own or not booking.is_borrowing):
            offered[booking.owner.pair] = subtract(own, booking.kept)
            booking.kept = subtract(booking.kept, own)
        booking.is_offerable = booking.state is State.READY and covers(free, booking.kept)
        if booking.kept or booking.state is not State.FUTURE:
            booking.charged = least(booking.kept, free)
        free = subtract(free, booking.kept)


def places_of(done: Pass) -> list[Place]:
    """List the work that nothing may overtake. Call this once each `Wait` has been updated."""
    places = []
    for wait, verdict in done.verdicts.items():
        if verdict.keeps_booking and wait.keeps_place:
            agent_ids = tuple(sorted(wait.agents))
            owner = *wait.contender.pair, wait.need.name
            places.append(Place(*owner, wait.booked_s, wait.is_promised, agent_ids, wait.lends_s))
    return places


def notices_of(done: Pass) -> Iterator[Notice]:
    """Yield a preemption notice for each victim that the scheduling pass has chosen."""
    policy = done.model.policy
    for wait, verdict in done.verdicts.items():
        for unit, cause, _ in verdict.victims:
            if cause is None:
                continue
            pool, role = policy.pool_of(unit.first.agent_id), unit.first.role
            reason = policy.reason(pool, wait.contender, role, cause)
            if cause in (Cause.RESERVATION, Cause.BOOKING, Cause.IDLE):
                reason = Policy.reason(policy, pool, wait.contender, role, cause)
            is_urgent = cause in (Cause.RESERVATION, Cause.IDLE)
            grace_s = None if is_urgent else policy.terms(pool, role).grace_s
            for task in unit.tasks:
                yield Notice(
                    task, wait.contender.framework_id, reason, grace_s, cause is Cause.IDLE
                )


def offers_in_the_way(done: Pass, calendar: Calendar) -> Iterator[Notice]:
    """Yield the offers to rescind, because they hold resources booked for another framework.

    A framework gets `--revocation-patience` to answer an offer before it is rescinded.
    """
    policy, seen = done.model.policy, set[tuple[str, str, str]]()
    latest_s = done.model.now_s - policy.options.revocation_patience_s
    for booking in calendar:
        lacking = subtract(booking.kept, booking.charged)
        if booking.state is not State.READY or not lacking or booking.wait.since_s > latest_s:
            continue
        site = done.model.site(booking.agent_id)
        user = site.pool.shares.path(*booking.owner.pair)[-2]
        held = {name: user.held.get(name, 0) for name in booking.wait.size}
        if not (booking.is_firm or covers(user.share, held)):
            continue
        ready = {b.owner.pair for b in calendar.on(booking.agent_id) if b.state is State.READY}
        owner = booking.owner
        reason = "for " + framework_name(owner.name, owner.framework_id) + ", which has booked them"
        for offer in site.offers:
            key = offer.framework_id, offer.role, booking.agent_id
            is_useful = any(name in offer.resources.scalars for name in lacking) and not offer.short
            if is_useful and offer.since_s <= latest_s and key[:2] not in ready and key not in seen:
                seen.add(key)
                lacking = subtract(lacking, offer.resources.scalars)
                task = replace(offer, agent_id=booking.agent_id)
                yield Notice(task, owner.framework_id, reason, None)


def outlooks_of(done: Pass, calendar: Calendar) -> dict[str, Outlook]:
    """Summarize a scheduling pass for each shared-state scheduler, by framework ID."""
    ready: dict[str, dict[str, Counter[str]]] = {}
    for each in calendar:
        if each.state in (State.READY, State.OPEN) and each.owner.watching:
            needs = ready.setdefault(each.owner.framework_id, {})
            needs.setdefault(each.wait.need.name, Counter())[each.agent_id] += each.count
    freeing = {each.wait for each in calendar if each.state is State.FREEING}
    waits = [wait for wait, verdict in done.verdicts.items() if verdict.obstacle or wait in freeing]
    # Do not report work with a non-binding placement as blocked. Its resources are left to ordinary
    # offers, but a transaction may take them too.
    unbound = {each.wait for each in done.unbound}
    waits = [wait for wait in waits if wait not in unbound]
    policy, blocked = done.model.policy, dict[str, set[str]]()
    # `policy.impossible` can include work that exceeds a limit but fits on reserved resources.
    # Report that work as blocked only if the cluster has no reservations.
    for wait in waits + ([] if policy.reach.has_reserved else policy.impossible):
        if wait.contender.watching:
            blocked.setdefault(wait.contender.framework_id, set()).update(
                [wait.need.name, *wait.behind]
            )
    return {
        each: Outlook(ready.get(each, {}), frozenset(blocked.get(each, ())))
        for each in {**ready, **blocked}
    }
