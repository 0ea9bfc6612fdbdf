"""Conversion of Mesos offers for the scheduler core."""

from __future__ import annotations

from frameworks.mapreduce.core.state.effects import AgentOffer
from mesos_py import Offer, resources_of
from mesos_py.errors import InvalidResources


def convert_offer(offer: Offer, rack_attribute: str, now_s: float) -> AgentOffer | None:
    """Convert an offer, or return None if its resources are invalid."""
    try:
        resources = resources_of(offer)
    except InvalidResources:
        return None
    rack = next(
        (one.text.value for one in offer.attributes if one.name == rack_attribute),
        "",
    )
    return AgentOffer(
        offer.id.value,
        offer.agent_id.value,
        offer.hostname,
        rack,
        resources,
        _max_task_s(offer, now_s),
    )


def _max_task_s(offer: Offer, now_s: float) -> float | None:
    """Return the task duration allowed by the offer and any scheduled maintenance, or None."""
    limits: list[float] = []
    if offer.HasField("max_task_duration"):
        limits.append(offer.max_task_duration.nanoseconds / 1e9)
    if offer.HasField("unavailability"):
        limits.append(max(0.0, offer.unavailability.start.nanoseconds / 1e9 - now_s))
    return min(limits, default=None)
