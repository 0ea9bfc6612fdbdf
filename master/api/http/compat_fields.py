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


def refined(info: pb.FrameworkInfo) -> bool:
    """Return whether the framework has the RESERVATION_REFINEMENT capability."""
    newer = pb.FrameworkInfo.Capability.RESERVATION_REFINEMENT
    return any(capability.type == newer for capability in info.capabilities)


def dressed(
    event: sched.Event,
    agent_of: Callable[[str], pb.AgentInfo | None],
    *,
    newer_resources: bool,
    ours: bool,
) -> sched.Event | None:
    """Return the event with compatibility fields, or None if this client must not receive it."""
    if event.type == sched.Event.OFFERS:
        made = sched.Event()
        made.CopyFrom(event)
        for offer in made.offers.offers:
            _put_url(offer, agent_of(offer.agent_id.value))
            if not newer_resources:
                _put_roles(offer.resources)
        return made
    if event.type == sched.Event.INVERSE_OFFERS:
        return _inverse(event, agent_of, newer_resources=newer_resources, ours=ours)
    return event


def _inverse(
    event: sched.Event,
    agent_of: Callable[[str], pb.AgentInfo | None],
    *,
    newer_resources: bool,
    ours: bool,
) -> sched.Event | None:
    made = sched.Event(type=sched.Event.INVERSE_OFFERS)
    for offer in event.inverse_offers.inverse_offers:
        # An inverse offer without unavailability is a revocation, which Mesos clients do not
        # understand. For them, the master chooses the victims.
        if ours or offer.HasField("unavailability"):
            kept = made.inverse_offers.inverse_offers.add()
            kept.CopyFrom(offer)
            _put_url(kept, agent_of(offer.agent_id.value))
            if not newer_resources:
                _put_roles(kept.resources)
    return made if made.inverse_offers.inverse_offers else None


def _put_url(offer: pb.Offer | pb.InverseOffer, agent: pb.AgentInfo | None) -> None:
    if agent is None or not agent.http_port:
        return
    url = offer.url
    url.scheme = "http"
    url.address.hostname = agent.hostname
    if agent.ip:
        url.address.ip = agent.ip
    url.address.port = agent.http_port
    url.path = AGENT_PATH


def _put_roles(resources: Iterable[pb.Resource]) -> None:
    for resource in resources:
        if not resource.reservations and not resource.HasField("role"):
            resource.role = "*"
