"""Explain to a user why tasks are waiting, when they will start, and what the user can do."""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import chain

from master.allocator.refusal_words import KEPT, in_brief
from master.allocator.rules import Reason
from master.allocator.scheduler import windows
from master.allocator.scheduler.calendar import Booking, State
from master.allocator.scheduler.passes import Pass
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.waits import Wait
from mesos_py.base.human_units import format_duration
from mesos_py.model.messages import Message, framework_name, joined, reservation_name, role_name
from mesos_py.policy import ancestors
from mesos_py.resources.wording import amount_in_words, in_words, scalars_in_words


def subject(wait: Wait) -> str:
    """Describe the waiting task or gang, for use as the subject of a message."""
    need = wait.need
    named = f" of {need.name!r}" if need.name else ""
    if need.gang and wait.count > 1:
        same = f" in one {need.same!r}" if need.same and not need.same_is_preferred else ""
        return f"the {wait.count} tasks{named} that start together{same}"
    return f"the next task{named or f' of {in_words(need.resources)}'}"


def describe(done: Pass, wait: Wait) -> str:
    """Return why the tasks of `wait` are waiting.

    Returns "" if the tasks are about to start, or if no agent could ever run them.
    """
    now_s, verdict = done.model.now_s, done.verdicts.get(wait)
    if wait.lapsed_until_s > now_s:
        left = format_duration(wait.lapsed_until_s - now_s)
        return f"the framework did not use the resources kept for it; the next attempt is in {left}"
    if verdict is None:
        return _never(done, wait)
    bookings = [each for each in done.model.bookings if each.wait is wait]
    if tasks := sum(len(each.unit.tasks) for each in verdict.victims if each.cause is not None):
        return f"{tasks} {'task is' if tasks == 1 else 'tasks are'} being preempted for it"
    if any(each.state is State.FREEING for each in bookings):
        return "it starts as soon as the tasks that are being stopped have exited"
    if why := done.model.policy.capped.get(wait):
        return why + " (limit)"
    if not verdict.obstacle:
        agents = len({each.agent_id for each in bookings})
        where = "1 agent" if agents == 1 else f"{agents} agents"
        return f"it fits on {where}, and the framework has not used that room yet" if agents else ""
    parts = [
        _own_reservation(done, wait),
        *_blocked(done, wait, verdict),
        _borrowing_advice(verdict),
    ]
    return joined("; ", parts)


def _own_reservation(done: Pass, wait: Wait) -> str:
    """Name the waiting role's next advance reservation on agents that could run its tasks."""
    policy, now_s = done.model.policy, done.model.now_s
    reach, mask = policy.reach, policy.agents_for(wait)
    found = (w for a in reach.with_windows if reach.has(mask, a.agent_id) for w in a.windows)
    own = (w for w in found if w.start_s > now_s and windows.is_for(w, wait.contender.role))
    if (first := min(own, key=lambda each: each.start_s, default=None)) is None:
        return ""
    left = format_duration(max(1.0, first.start_s - now_s))
    return "its role's " + reservation_name(first.name) + f" starts in {left}"


def _borrowing_advice(verdict: Verdict) -> str:
    if not verdict.could_borrow or "early" in verdict.refusals:
        return ""
    return "--time-limit 10m would start it now, by borrowing CPUs from other tasks"


def _never(done: Pass, wait: Wait) -> str:
    """Name the rule that permanently blocks a task or gang, although it fits the agents."""
    policy = done.model.policy
    if not policy.reach.can_fit(wait.contender, wait.need, wait.together):
        return ""
    for role in ancestors(wait.contender.role):
        for name, limit in policy.roster.tree[role].policy.limit.items():
            if wait.together * wait.size.get(name, 0) > limit:
                return role_name(role) + f" is limited to {amount_in_words(name, limit)} (limit)"
    # A pass also skips the work of a framework that wants no offers at the moment.
    return policy.why_never(wait) if wait in policy.impossible else ""


def summarize(done: Pass, wait: Wait) -> str:
    """Return the main reason why the tasks of `wait` are waiting, short enough for a table."""
    verdict, policy = done.verdicts.get(wait), done.model.policy
    if verdict is None or verdict.victims or not verdict.obstacle or wait in policy.capped:
        return describe(done, wait)
    if verdict.obstacle != "nothing-free":
        return next(_blocked(done, wait, verdict))
    site = verdict.obstacle_at
    if site is not None and site.future is not None and site.future.wait is not wait:
        advice = _backfill_advice(done, wait, site.future)
        return "; ".join(filter(None, ["what is free is kept for a job ahead of it", advice]))
    if verdict.ahead is not None:
        return "waits for the jobs ahead of it"
    if closed := _closed_by_window(done, wait, verdict):
        return closed
    if verdict.is_exposed:
        return "waits for idle resources, because it exceeds its user's share"
    if verdict.future is not None or not policy.options.later_bookings:
        return "waits for running tasks to end"
    return "waits for services or long tasks that may never end"


def _closed_by_window(done: Pass, wait: Wait, verdict: Verdict) -> str:
    """Name the reservation or maintenance that is in the way on every agent that `wait` can use."""
    model, reach = done.model, done.model.policy.reach
    mask = model.policy.agents_for(wait)
    if verdict.future is not None or mask & ~reach.mask_of(reach.with_windows):
        return ""
    found = [model.in_the_way(wait, model.site(each.agent_id)) for each in reach.agents(mask)]
    return windows.describe(chain.from_iterable(found), model.now_s) if found and all(found) else ""


def _blocked(done: Pass, wait: Wait, verdict: Verdict) -> Iterator[str]:
    model, site = done.model, verdict.obstacle_at
    if verdict.obstacle == "filtered":
        yield "the framework declined the agents that have room for it"
        return
    booking = site.future if site is not None else None
    if booking is None and "held" in verdict.refusals:
        booking = verdict.ahead
    if site is not None and verdict.obstacle == "booked":
        why = windows.describe(model.in_the_way(wait, site), model.now_s)
        yield Message(site.agent.host.hostname, " has room, but ", why)
    elif site is not None and verdict.obstacle != "nothing-free":
        # The only other obstacle on an agent that is not a `Reason` is a booking of the pass.
        obstacle, why = verdict.obstacle, KEPT
        if isinstance(obstacle, Reason):
            why = in_brief(model.rules, wait.contender, obstacle)
        yield Message(why, f" ({obstacle})")
        if verdict.ahead is not None and verdict.ahead.charged:
            yield _behind(done, wait, verdict.ahead)
    elif booking is not None and booking.wait is not wait:
        yield _behind(done, wait, booking)
        yield _backfill_advice(done, wait, booking)
        return
    elif closed := _closed_by_window(done, wait, verdict):
        yield closed
    else:
        yield _why_not_preempted(done, wait, verdict)
        if "early" in verdict.refusals:
            return
    if verdict.future is not None:
        yield _start(done, verdict.future)
    elif verdict.ahead is not None and verdict.obstacle == "nothing-free":
        yield _behind(done, wait, verdict.ahead)


def _why_not_preempted(done: Pass, wait: Wait, verdict: Verdict) -> str:
    policy = done.model.policy
    if done.preemptor.settings.victim_policy is None:
        return "it waits for tasks to end, because the master runs with --revocation off"
    users = [pool.shares.path(*wait.contender.pair)[-2] for pool in policy.pools]
    capacity = policy.view.cluster_total()
    held = {n: sum(user.held.get(n, 0) for user in users) for n in wait.size}
    groups = {pool.group: user for pool, user in zip(policy.pools, users, strict=True)}.values()
    share = {n: held[n] + sum(u.share.get(n, 0) - u.held.get(n, 0) for u in groups) for n in held}
    wanted = {n: held[n] + wait.together * milli for n, milli in wait.size.items()}
    # Prefer to report the scarcest resource. A fair share is capped by demand, so the share of a
    # plentiful resource only repeats what the user asked for.
    scarcest = wait.main_resource(capacity)
    exceeded = (n for n in (scarcest, *wait.size) if wanted[n] > share[n])
    name = next(exceeded, scarcest)
    amounts = scalars_in_words({name: share[name]})
    if not verdict.is_entitled and "early" not in verdict.refusals:
        text = f"it would exceed its user's share ({amounts}), so it waits for tasks to end"
        if any(held.values()):
            text += " (with a higher --priority, it would preempt the user's own tasks)"
        return text
    if held_back := policy.why_held_back(wait):
        return held_back
    within = f"it is within its user's share ({amounts})"
    if "early" in verdict.refusals:
        text = "tasks are about to be preempted for it"
        return f"{within}, and {text}" if verdict.is_entitled else text
    if "protected" in verdict.refusals:
        ripe_s = min(wait.entitled_s, done.model.now_s) + policy.options.fair_share_wait_s
        text = f"{within}, but the tasks in its way are protected from preemption"
        if done.model.now_s < ripe_s < math.inf and not (
            verdict.future and verdict.future.is_certain and verdict.future.start_s < ripe_s
        ):
            text += f" until it has waited another {format_duration(ripe_s - done.model.now_s)}"
    elif "not-preemptible" in verdict.refusals:
        text = f"{within}, but the tasks in its way are not preemptible"
    elif "service" in verdict.refusals:
        text = f"{within}, but batch work leaves a service its minimum of ready instances"
    elif "guaranteed" in verdict.refusals:
        return f"{within}, but the tasks in its way have a guarantee or precedence"
    else:
        text = f"{within}, but preempting the tasks in its way would take their users below theirs"
        if "scattered" in verdict.refusals:
            text += ", and the free resources are scattered in pieces that are too small for it"
    return f"{text} (a guarantee for its role would start it at once)"


def _start(done: Pass, booking: Booking) -> str:
    if not booking.is_certain:
        return "it is next in line, and starts when tasks without a time limit have ended"
    left = format_duration(max(1.0, booking.start_s - done.model.now_s))
    if not done.is_certain(booking.wait):
        return f"it is next in line, and is expected to start in {left}"
    return f"it is next in line, and starts in at most {left}, by the time limits of running tasks"


def _behind(done: Pass, wait: Wait, booking: Booking) -> str:
    owner = booking.owner
    who = framework_name(owner.name, owner.framework_id)
    if owner is wait.contender:
        who = Message(f"the same user's {booking.wait.need.name!r}")
    text = Message("freed resources are kept for ", who)
    if booking.is_certain:
        left = format_duration(max(1.0, booking.start_s - done.model.now_s))
        is_promised = done.is_certain(booking.wait)
        text += (
            f", which {'starts in at most' if is_promised else 'is expected to start in'} {left}"
        )
    return text


def _backfill_advice(done: Pass, wait: Wait, booking: Booking) -> str:
    left_s = booking.start_s - done.model.now_s
    if left_s < 2 or done.model.ends_s(wait) <= booking.start_s:
        return ""
    return f"with a --time-limit under {format_duration(left_s)}, it could start now"
