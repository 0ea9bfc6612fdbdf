"""Add fields that Mesos clients expect to scheduler events.

Offers get the agent's HTTP URL. For schedulers without RESERVATION_REFINEMENT, unreserved resources
also get the role `*`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

# Path prefix that Mesos clients use for agent endpoints.
AGENT_PATH = "/slave(1)"


def supports_refinement(info: pb.FrameworkInfo) -> bool:
    """Return whether the framework has the RESERVATION_REFINEMENT capability."""
    newer = pb.FrameworkInfo.Capability.RESERVATION_REFINEMENT
    return any(capability.type == newer for capability in info.capabilities)


def with_compat_fields(
    event: sched.Event,
    agent_of: Callable[[str], pb.AgentInfo | None],
    *,
    refined_resources: bool,
    extensions: bool,
) -> sched.Event | None:
    """Return the event with compatibility fields, or None if this client must not receive it."""
    if event.type == sched.Event.OFFERS:
        result = sched.Event()
        result.CopyFrom(event)
        for offer in result.offers.offers:
            _set_url(offer, agent_of(offer.agent_id.value))
            if not refined_resources:
                _set_default_roles(offer.resources)
        return result
    if event.type == sched.Event.INVERSE_OFFERS:
        return _inverse(event, agent_of, refined_resources=refined_resources, extensions=extensions)
    return event


def _inverse(
    event: sched.Event,
    agent_of: Callable[[str], pb.AgentInfo | None],
    *,
    refined_resources: bool,
    extensions: bool,
) -> sched.Event | None:
    result = sched.Event(type=sched.Event.INVERSE_OFFERS)
    for offer in event.inverse_offers.inverse_offers:
        # An inverse offer without unavailability is a revocation, which Mesos clients do not
        # understand. For them, the master chooses the victims.
        if extensions or offer.HasField("unavailability"):
            copy = result.inverse_offers.inverse_offers.add()
            copy.CopyFrom(offer)
            _set_url(copy, agent_of(offer.agent_id.value))
            if not refined_resources:
                _set_default_roles(copy.resources)
    return result if result.inverse_offers.inverse_offers else None


def _set_url(offer: pb.Offer | pb.InverseOffer, agent: pb.AgentInfo | None) -> None:
    if agent is None or not agent.http_port:
        return
    url = offer.url
    url.scheme = "http"
    url.address.hostname = agent.hostname
    if agent.ip:
        url.address.ip = agent.ip
    url.address.port = agent.http_port
    url.path = AGENT_PATH


def _set_default_roles(resources: Iterable[pb.Resource]) -> None:
    for resource in resources:
        if not resource.reservations and not resource.HasField("role"):
            resource.role = "*"
