"""Create offers from allocator grants, and decline, rescind or expire them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from master.allocator.plan.allocator import PlanAllocator
from master.core.offers import offer_metrics
from master.core.state import encoded_events
from master.core.state.cluster import Cluster
from master.core.state.offer_timeout import OfferTimeout
from master.core.state.records import Agent, Framework, Offer
from master.core.state.revocations import AccountKey
from mesos_py import allocation as alloc
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.model.messages import untyped
from mesos_py.resources import Resources
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

# Extension for an expired offer whose response may be in the input backlog.
POSTPONED_S: Final = 0.25
# How often an extended offer is checked for new demand.
RECHECK_S: Final = 2.0
# Indexed by `Book.kind`.
_PLAN_KINDS: Final = (pb.PlanInfo.OWN, pb.PlanInfo.SHARE, pb.PlanInfo.BORROW)


def make_offers(c: Cluster, grants: Iterable[alloc.Grant], now: Now) -> int:
    """Turn grants into offers, send one event per framework and return the offer count.

    Stale grants are dropped and counted, and their agents are allocated again.
    """
    batches: defaultdict[str, list[bytes]] = defaultdict(list)
    count = 0
    for grant in grants:
        framework = c.frameworks.get(grant.framework_id)
        agent = c.agents.get(grant.agent_id)
        if (
            framework is None
            or agent is None
            or framework.link is None
            or agent.link is None
            or grant.role not in framework.roles
            or not grant.resources
            or (grant.max_task_s is not None and not _is_valid_duration(grant.max_task_s))
        ):
            c.drop("grant-stale", framework=grant.framework_id, agent=grant.agent_id)
            c.freed(grant.agent_id, now)
            continue
        try:
            offer = _create_offer(c, grant, now)
        except MesosPyError as error:
            c.drop("grant-refused", agent=grant.agent_id, why=error.message)
            c.freed(grant.agent_id, now)
            continue
        framework.offers.add(offer.offer_id)
        agent.offers.add(offer.offer_id)
        _set_timeout(c, framework, offer, now)
        offer_metrics.record_sent(c, framework, offer)
        batches[grant.framework_id].append(_encode(c, framework, agent, offer))
        count += 1
    for framework_id, offers in batches.items():
        framework = c.frameworks[framework_id]
        framework.offers_sent += len(offers)
        framework.last_offer_wall_s = now.wall_s
        if framework.link is not None:
            c.encoded.encoded_to_framework(framework.link, encoded_events.offers(offers))
    c.counters["offers_sent"] += count
    return count


def _create_offer(c: Cluster, grant: alloc.Grant, now: Now) -> Offer:
    """Record a grant as an offer. Propagates ledger errors without changing state."""
    offer = Offer(c.ids.offer_id(), grant, now.monotonic_s)
    c.ledger.offer(
        offer.agent_id,
        offer.offer_id,
        offer.framework_id,
        offer.role,
        offer.resources,
        offer.max_task_s is not None and not offer.backfill,
        offer.made_s,
    )
    c.offers[offer.offer_id] = offer
    if c.revocations.accounts:
        key = AccountKey(offer.agent_id, offer.framework_id, offer.role)
        c.revocations.granted(key, offer.resources.scalars)
    return offer


def _is_valid_duration(max_task_s: float) -> bool:
    """Return whether a duration limit is positive and fits 64-bit nanoseconds."""
    return 0 < max_task_s < 2**63 / 1e9


def _set_timeout(c: Cluster, framework: Framework, offer: Offer, now: Now) -> None:
    if framework.offer_timeout is None:
        options = c.options
        framework.offer_timeout = OfferTimeout(
            options.first_offer_timeout_s, options.offer_timeout_s
        )
    offer.timeout_s = framework.offer_timeout.timeout_s
    if offer.timeout_s > 0:
        c.timers.set(("offer", offer.offer_id), now.monotonic_s + offer.timeout_s)


def offer_message(c: Cluster, framework: Framework, offer: Offer) -> pb.Offer:
    """Build the protobuf message for an offer, adapted to the framework's capabilities."""
    return pb.Offer.FromString(_encode(c, framework, c.agents[offer.agent_id], offer))


def _encode(c: Cluster, framework: Framework, agent: Agent, offer: Offer) -> bytes:
    role = offer.role if framework.multi_role else None
    resources = encoded_events.offer_resource_fields(offer.resources, role, framework.refines)
    encoded = encoded_events.offer(
        offer.offer_id, offer.framework_id, agent.offer_fields, resources
    )
    if (
        agent.executors
        or agent.unavailability is not None
        or offer.max_task_s is not None
        or c.plans.allocator is not None
        or "gpus" in agent.total.plain.scalars
    ):
        encoded += _optional_fields(c, framework, agent, offer).SerializeToString()
    return encoded


def _optional_fields(c: Cluster, framework: Framework, agent: Agent, offer: Offer) -> pb.Offer:
    message = pb.Offer(
        busy_since=c.busy_since(framework, agent.agent_id), gpu_models=agent.gpu_models
    )
    for framework_id, executor_id in sorted(agent.executors):
        if framework_id == offer.framework_id:
            message.executor_ids.add(value=executor_id)
    if agent.unavailability is not None:
        message.unavailability.CopyFrom(agent.unavailability)
    if offer.max_task_s is not None:
        message.max_task_duration.nanoseconds = int(offer.max_task_s * 1e9)
    if c.plans.allocator is not None:
        _add_plan_terms(c.plans.allocator, offer, message.plan)
    if c.is_kept_to_gpu_surplus(framework) and "gpus" in c.capacity(agent).plain.scalars:
        message.gpu_surplus = True
    return message


def _add_plan_terms(allocator: PlanAllocator, offer: Offer, terms: pb.PlanInfo) -> None:
    book = allocator.state.book_of(offer.agent_id) if allocator.state is not None else None
    if book is not None:
        leaf = book.leaf(offer.role)
        terms.consumer, terms.kind = leaf.path, _PLAN_KINDS[book.kind(leaf)]
        terms.reclaim_grace.nanoseconds = int(leaf.settings.reclaim_grace * 1e9)


def report_answer(
    c: Cluster,
    offer: Offer,
    offered: Resources,
    tasks: Sequence[Resources],
    refuse_s: float,
    now: Now,
) -> None:
    """Tell the plan allocator how an offer was used, from which it estimates demand."""
    if c.plans.allocator is not None:
        grant = alloc.Grant(offer.framework_id, offer.role, offer.agent_id, offered)
        c.plans.allocator.answered(grant, tasks, now.monotonic_s, refuse_s)


def forget(c: Cluster, offer: Offer, why: str) -> None:
    """Drop the record of an offer that has already left the ledger."""
    del c.offers[offer.offer_id]
    c.timers.cancel(("offer", offer.offer_id))
    # Frameworks and agents are removed only after their offers.
    c.frameworks[offer.framework_id].offers.discard(offer.offer_id)
    c.agents[offer.agent_id].offers.discard(offer.offer_id)
    c.remember_offer(offer.offer_id, why)


def withdraw(c: Cluster, offer: Offer, why: str, now: Now) -> None:
    """Remove an offer and free its resources, without notifying the framework."""
    c.ledger.withdraw(offer.agent_id, offer.offer_id)
    forget(c, offer, why)
    c.freed(offer.agent_id, now)


def rescind(c: Cluster, offer: Offer, why: str, now: Now) -> None:
    """Withdraw an offer and send RESCIND to its framework."""
    offer_metrics.record_outcome(c, offer, "rescinded", now)
    withdraw(c, offer, why, now)
    c.counters["offers_rescinded"] += 1
    framework = c.frameworks[offer.framework_id]
    c.tally(framework, "rescinded", "offer rescinded: " + untyped(why), now, offer.agent_id)
    c.to_framework(
        framework,
        sched.Event(
            type=sched.Event.RESCIND,
            rescind=sched.Event.Rescind(offer_id=pb.OfferID(value=offer.offer_id)),
        ),
    )


def postpone(c: Cluster, offer_id: str, now: Now) -> bool:
    """Briefly extend an expired offer while the master has an input backlog.

    Returns False once the extensions add up to the maximum offer timeout.
    """
    offer = c.offers[offer_id]
    if now.monotonic_s >= offer.made_s + offer.timeout_s + c.options.offer_timeout_s:
        return False
    c.timers.set(("offer", offer_id), now.monotonic_s + POSTPONED_S)
    return True


def expire(c: Cluster, offer_id: str, now: Now) -> None:
    """Rescind an unanswered offer, or extend it while no other framework wants it."""
    offer = c.offers[offer_id]
    deadline_s = offer.made_s + c.options.offer_timeout_s
    if now.monotonic_s < deadline_s and not _is_contended(c, offer, now):
        again_s = now.monotonic_s + min(offer.timeout_s, RECHECK_S)
        c.timers.set(("offer", offer_id), min(again_s, deadline_s))
        return
    limit_s = offer.timeout_s if now.monotonic_s < deadline_s else c.options.offer_timeout_s
    c.counters["offers_expired"] += 1
    offer_metrics.record_outcome(c, offer, "expired", now)
    rescind(c, offer, f"not answered within {limit_s:g} s", now)
    framework = c.frameworks[offer.framework_id]
    report_answer(c, offer, offer.resources, (), 0.0, now)
    was_silent, until_s = framework.silent, None
    if framework.offer_timeout is not None:
        until_s = framework.offer_timeout.expired(offer.timeout_s, offer.made_s, now.monotonic_s)
    if until_s is None:
        seconds = max(c.options.refuse_s, 2 * offer.timeout_s)
        record_refusal(c, offer, offer.resources, seconds, now)
        return
    # A zero-length filter blocks nothing but lowers the framework's rank.
    record_refusal(c, offer, offer.resources, 0.0, now)
    c.timers.set(("silent", framework.framework_id), until_s)
    if not was_silent:
        c.publish_framework(framework, now)


def _is_contended(c: Cluster, offer: Offer, now: Now) -> bool:
    grant = alloc.Grant(
        offer.framework_id, offer.role, offer.agent_id, offer.resources, offer.max_task_s
    )
    return any(
        other.framework_id != offer.framework_id
        and _awaits_offers(other, offer.made_s)
        and c.allocator.may_want(other.framework_id, grant, c.ledger, now.monotonic_s)
        for other in c.frameworks.values()
    )


def _awaits_offers(framework: Framework, since_s: float) -> bool:
    if (
        not framework.connected
        or framework.silent
        or framework.suppressed.issuperset(framework.roles)
    ):
        return False
    if framework.needs.rows or not framework.offers or framework.offer_timeout is None:
        return True
    # Two slow frameworks must not cost each other their offers.
    return framework.offer_timeout.answered_since(since_s)


def resume_offers(c: Cluster, framework: Framework, now: Now) -> None:
    """Resume offers to a framework that was paused for leaving offers unanswered."""
    timeout = framework.offer_timeout
    if timeout is not None and timeout.silent_until_s is not None and timeout.resume():
        c.timers.cancel(("silent", framework.framework_id))
        c.publish_framework(framework, now)


def pause_expired(c: Cluster, framework_id: str, now: Now) -> None:
    """Resume offers when an unresponsive framework's pause expires."""
    resume_offers(c, c.frameworks[framework_id], now)


def record_response(framework: Framework, offer: Offer, now: Now) -> None:
    """Feed the response time of an offer into the framework's adaptive timeout."""
    timeout = framework.offer_timeout
    if timeout is not None:
        took_s = now.monotonic_s - offer.made_s
        timeout.answered(offer.timeout_s, took_s, now.monotonic_s)


def refuse_seconds(c: Cluster, filters: pb.Filters | None) -> float:
    """Return a filter's duration. As in Mesos, it defaults to 5 s and is capped at a year."""
    if filters is None or not filters.HasField("refuse_seconds"):
        return c.options.refuse_s
    seconds = filters.refuse_seconds
    if not seconds >= 0:  # negative or NaN
        return c.options.refuse_s
    return min(seconds, c.options.max_refuse_s)


def record_refusal(
    c: Cluster, offer: Offer, resources: Resources, seconds: float, now: Now
) -> None:
    """Report declined resources to the allocator, filtering them for `seconds` (may be 0)."""
    c.allocator.tell(
        alloc.Refusal(
            offer.framework_id,
            offer.role,
            offer.agent_id,
            resources,
            now.monotonic_s + seconds,
            offer.max_task_s,
        )
    )


def decline(c: Cluster, framework: Framework, call: sched.Call.Decline, now: Now) -> None:
    """Handle DECLINE. As in Mesos, offers that no longer exist are ignored."""
    seconds = refuse_seconds(c, call.filters if call.HasField("filters") else None)
    if call.HasField("filters") and call.filters.HasField("refuse_seconds"):
        given = call.filters.refuse_seconds
        if not given >= 0:
            error = InvalidValue("filters.refuse_seconds", given, f"is invalid; using {seconds:g}")
            c.refuse_call(framework, sched.Call.DECLINE, error, now)
    for item in call.offer_ids:
        offer = c.offers.get(item.value)
        if offer is None or offer.framework_id != framework.framework_id:
            c.drop("decline-unknown-offer", offer=item.value, framework=framework.framework_id)
            continue
        offer_metrics.record_outcome(c, offer, "declined", now)
        record_response(framework, offer, now)
        c.ledger.withdraw(offer.agent_id, offer.offer_id)
        forget(c, offer, "declined by the framework")
        report_answer(c, offer, offer.resources, (), seconds, now)
        record_refusal(c, offer, offer.resources, seconds, now)
        c.freed(offer.agent_id, now)
        c.counters["offers_declined"] += 1
        c.tally(
            framework,
            "declined",
            f"declined by the framework itself for {seconds:g} s",
            now,
            offer.agent_id,
        )


def drop_all(c: Cluster, offer_ids: Iterable[str], why: str, now: Now, notify: bool) -> None:
    """Withdraw several offers, sending RESCIND for each if `notify` is set."""
    end = rescind if notify else withdraw
    for offer_id in sorted(offer_ids):
        end(c, c.offers[offer_id], why, now)
