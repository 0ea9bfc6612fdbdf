"""Inverse offers, which ask frameworks to vacate agents before maintenance or a drain.

They are sent after each allocation cycle, for agents that have changed. Like offers, inverse offers
and their filters belong to one scheduler stream and do not survive a reconnect.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from master.core.offers import revocation
from master.core.offers.offer_lifecycle import refuse_seconds
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, InverseFilter, InverseOffer
from master.core.tasks.services import service_instances
from mesos_py.base.clock import Now
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

Status = mt.InverseOfferStatus
# Minimum delay before an inverse offer is repeated.
MIN_FILTER_S: Final = 1.0


def send_pending(c: Cluster, now: Now) -> None:
    """Send inverse offers for changed agents, unless one is outstanding or filtered."""
    state = c.inverse
    _sweep(c)
    changed_agents, state.agents = sorted(state.agents), set()
    asked = {(each.agent_id, each.framework_id) for each in state.offers.values()}
    batches: dict[str, list[pb.InverseOffer]] = {}
    for agent_id in changed_agents:
        agent = c.agents.get(agent_id)
        if agent is None:
            continue
        is_scheduled = agent.unavailability is not None and agent.connected
        if not (is_scheduled or agent.evacuating):
            continue
        notified = _notified_of_drain(c, agent)
        for framework_id, held in sorted(_held(c, agent).items()):
            framework = c.frameworks.get(framework_id)
            if framework is None or framework.link is None:
                continue
            if not (is_scheduled or framework_id in notified):
                continue
            key = (agent_id, framework_id)
            if key not in asked and not _is_filtered(c, key, framework.link, now):
                offer = _create(c, framework.link, key, held, now)
                if framework_id in notified and agent.drain is not None:
                    offer.drain_deadline_ns = agent.drain.deadline.nanoseconds
                batches.setdefault(framework_id, []).append(message(c, offer))
    for framework_id, offers in batches.items():
        event = sched.Event(type=sched.Event.INVERSE_OFFERS)
        event.inverse_offers.inverse_offers.extend(offers)
        c.to_framework(c.frameworks[framework_id], event)
        c.counters["inverse_offers_sent"] += len(offers)


def _notified_of_drain(c: Cluster, agent: Agent) -> set[str]:
    """Return the IDs of the frameworks that get notice while an agent's drain is waiting."""
    if not agent.evacuating:
        return set()
    # Other frameworks with only batch tasks are not asked, because many schedulers react to an
    # inverse offer by killing their tasks. The job scheduler just warns the owners.
    with_jobs = {each for each, _ in agent.tasks if JOB_FRAMEWORK_ID.fullmatch(each)}
    return with_jobs | {task.framework_id for task in service_instances(c, agent)}


def _sweep(c: Cluster) -> None:
    """Drop the inverse offers of closed streams and the responses of removed frameworks."""
    state = c.inverse
    for offer in list(state.offers.values()):
        framework = c.frameworks.get(offer.framework_id)
        if framework is None or framework.link != offer.link:
            _forget(c, offer)
    for key in [key for key in state.statuses if key[1] not in c.frameworks]:
        del state.statuses[key]
        state.asked[key[0]].discard(key[1])
        state.filters.pop(key, None)


def _held(c: Cluster, agent: Agent) -> dict[str, Resources]:
    """Sum each framework's allocations on the agent."""
    held: dict[str, Resources] = {}
    for holder, amount in c.ledger.allocations(agent.agent_id).items():
        held[holder.framework_id] = held.get(holder.framework_id, EMPTY) + amount
    return held


def _is_filtered(c: Cluster, key: tuple[str, str], link: int, now: Now) -> bool:
    given = c.inverse.filters.get(key)
    return given is not None and given.link == link and given.until_s > now.monotonic_s


def _create(c: Cluster, link: int, key: tuple[str, str], held: Resources, now: Now) -> InverseOffer:
    agent_id, framework_id = key
    offer = InverseOffer(c.ids.offer_id(), framework_id, agent_id, held, link)
    c.inverse.offers[offer.offer_id] = offer
    c.inverse.by_agent.setdefault(agent_id, {})[offer.offer_id] = offer
    c.inverse.by_framework.setdefault(framework_id, {})[offer.offer_id] = offer
    if key not in c.inverse.statuses:
        _record_status(c, key, Status.UNKNOWN, now)
    if c.options.offer_timeout_s > 0:
        c.timers.set(("inverse", offer.offer_id), now.monotonic_s + c.options.offer_timeout_s)
    return offer


def message(c: Cluster, offer: InverseOffer) -> pb.InverseOffer:
    """Build the protobuf message for an inverse offer."""
    built = pb.InverseOffer(
        id=pb.OfferID(value=offer.offer_id),
        framework_id=pb.FrameworkID(value=offer.framework_id),
        agent_id=pb.AgentID(value=offer.agent_id),
        unavailability=c.agents[offer.agent_id].unavailability,
        resources=offer.resources.to_proto(),
    )
    if offer.drain_deadline_ns is not None:
        built.draining = True
        built.unavailability.Clear()
        built.unavailability.start.nanoseconds = offer.drain_deadline_ns
    return built


# --- Responses -----------------------------------------------------------------------------------


def accept(
    c: Cluster, framework: Framework, call: sched.Call.AcceptInverseOffers, now: Now
) -> None:
    """Handle ACCEPT_INVERSE_OFFERS: the framework expects to vacate the agent in time."""
    filters = call.filters if call.HasField("filters") else None
    _handle_response(c, framework, call.inverse_offer_ids, Status.ACCEPT, filters, now)


def decline(
    c: Cluster, framework: Framework, call: sched.Call.DeclineInverseOffers, now: Now
) -> None:
    """Handle DECLINE_INVERSE_OFFERS: the framework does not expect to vacate in time."""
    filters = call.filters if call.HasField("filters") else None
    _handle_response(c, framework, call.inverse_offer_ids, Status.DECLINE, filters, now)


def _handle_response(
    c: Cluster,
    framework: Framework,
    ids: Iterable[pb.OfferID],
    status: Status.Status.ValueType,
    filters: pb.Filters | None,
    now: Now,
) -> None:
    seconds = refuse_seconds(c, filters)
    for item in ids:
        if revocation.record_response(c, framework, item.value, status == Status.ACCEPT):
            continue
        offer = c.inverse.offers.get(item.value)
        if offer is None or offer.framework_id != framework.framework_id:
            c.drop("inverse-offer-unknown", offer=item.value, framework=framework.framework_id)
            continue
        _forget(c, offer)
        _record_status(c, (offer.agent_id, offer.framework_id), status, now)
        _filter(c, offer, seconds, now)
        c.counters[f"inverse_offers/{Status.Status.Name(status)}"] += 1


def _record_status(
    c: Cluster, key: tuple[str, str], status: Status.Status.ValueType, now: Now
) -> None:
    c.inverse.asked.setdefault(key[0], set()).add(key[1])
    c.inverse.statuses[key] = Status(
        status=status,
        framework_id=pb.FrameworkID(value=key[1]),
        timestamp=pb.TimeInfo(nanoseconds=int(now.wall_s * 1e9)),
    )


def _filter(c: Cluster, offer: InverseOffer, seconds: float, now: Now) -> None:
    until_s = now.monotonic_s + max(seconds, MIN_FILTER_S)
    c.inverse.filters[offer.agent_id, offer.framework_id] = InverseFilter(offer.link, until_s)
    c.timers.set(("inverse-again", f"{offer.agent_id}/{offer.framework_id}"), until_s)


def expire_filter(c: Cluster, name: str, now: Now) -> None:
    """Expire an inverse offer filter so that the framework is asked again."""
    agent_id, _, framework_id = name.partition("/")
    c.inverse.filters.pop((agent_id, framework_id), None)
    c.inverse.agents.add(agent_id)
    c.request_allocation(now)


def revived(c: Cluster, framework: Framework, now: Now) -> None:
    """Clear the framework's inverse offer filters after REVIVE."""
    for key in [key for key in c.inverse.filters if key[1] == framework.framework_id]:
        c.timers.cancel(("inverse-again", f"{key[0]}/{key[1]}"))
        expire_filter(c, f"{key[0]}/{key[1]}", now)


# --- Expiry and removal --------------------------------------------------------------------------


def _forget(c: Cluster, offer: InverseOffer) -> None:
    state = c.inverse
    del state.offers[offer.offer_id]
    for index, key in ((state.by_agent, offer.agent_id), (state.by_framework, offer.framework_id)):
        del index[key][offer.offer_id]
        if not index[key]:
            del index[key]
    c.timers.cancel(("inverse", offer.offer_id))


def _rescind(c: Cluster, offer: InverseOffer) -> None:
    _forget(c, offer)
    framework = c.frameworks.get(offer.framework_id)
    if framework is None or framework.link != offer.link:
        return
    c.counters["inverse_offers_rescinded"] += 1
    event = sched.Event(type=sched.Event.RESCIND_INVERSE_OFFER)
    event.rescind_inverse_offer.inverse_offer_id.value = offer.offer_id
    c.to_framework(framework, event)


def expire(c: Cluster, offer_id: str, now: Now) -> None:
    """Rescind an unanswered inverse offer and apply the default filter."""
    offer = c.inverse.offers[offer_id]
    _rescind(c, offer)
    _filter(c, offer, c.options.refuse_s, now)


def rescind_for_agent(c: Cluster, agent_id: str) -> None:
    """Rescind all inverse offers for an agent."""
    for offer in list(c.inverse.by_agent.get(agent_id, {}).values()):
        _rescind(c, offer)


def forget_agent(c: Cluster, agent_id: str) -> None:
    """Reset an agent's inverse offer state after its removal, a drain or a schedule change."""
    rescind_for_agent(c, agent_id)
    state = c.inverse
    for framework_id in state.asked.pop(agent_id, ()):
        key = agent_id, framework_id
        state.filters.pop(key, None)
        state.statuses.pop(key, None)
        c.timers.cancel(("inverse-again", f"{key[0]}/{key[1]}"))
    state.agents.add(agent_id)


def statuses(c: Cluster) -> dict[str, list[mt.InverseOfferStatus]]:
    """Return the frameworks' inverse offer responses, by agent ID."""
    found: dict[str, list[mt.InverseOfferStatus]] = {}
    for (agent_id, framework_id), status in sorted(c.inverse.statuses.items(), key=lambda i: i[0]):
        if framework_id in c.frameworks:
            found.setdefault(agent_id, []).append(status)
    return found
