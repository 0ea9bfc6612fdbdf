"""Compatibility fields that are added to the core's events for Mesos clients."""

from master.api.http.compat_fields import supports_refinement, with_compat_fields
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

AGENT = pb.AgentInfo(hostname="h", ip="10.0.0.1", port=5061, http_port=5051)
Capability = pb.FrameworkInfo.Capability


def offers() -> sched.Event:
    event = sched.Event(type=sched.Event.OFFERS)
    offer = event.offers.offers.add(agent_id=pb.AgentID(value="a"))
    offer.resources.add(name="cpus")
    offer.resources.add(name="mem").reservations.add(role="r")
    return event


def dress(
    event: sched.Event,
    agent: pb.AgentInfo | None = AGENT,
    *,
    refined_resources: bool = False,
    extensions: bool = False,
) -> sched.Event | None:
    return with_compat_fields(
        event, {"a": agent}.get, refined_resources=refined_resources, extensions=extensions
    )


def test_offer_includes_the_agents_http_url() -> None:
    event = offers()
    converted = dress(event)
    assert converted is not None
    assert converted.offers.offers[0].url == pb.URL(
        scheme="http",
        address=pb.Address(hostname="h", ip="10.0.0.1", port=5051),
        path="/slave(1)",
    )
    # The core's event is not modified: it may also be sent to others.
    assert event == offers()


def test_offer_has_no_url_for_an_agent_without_http() -> None:
    for agent in (None, pb.AgentInfo(hostname="h")):
        converted = dress(offers(), agent)
        assert converted is not None
        assert not converted.offers.offers[0].HasField("url")


def test_unreserved_resources_get_the_role_star() -> None:
    converted = dress(offers())
    assert converted is not None
    assert [r.role for r in converted.offers.offers[0].resources] == ["*", ""]


def test_role_field_is_omitted_with_reservation_refinement() -> None:
    converted = dress(offers(), refined_resources=True)
    assert converted is not None
    assert not any(r.HasField("role") for r in converted.offers.offers[0].resources)


def test_reservation_refinement_support_follows_the_framework_capability() -> None:
    assert not supports_refinement(pb.FrameworkInfo())
    capability = Capability(type=Capability.RESERVATION_REFINEMENT)
    assert supports_refinement(pb.FrameworkInfo(capabilities=[capability]))


def inverse(*, leaves: bool) -> sched.Event:
    event = sched.Event(type=sched.Event.INVERSE_OFFERS)
    offer = event.inverse_offers.inverse_offers.add(agent_id=pb.AgentID(value="a"))
    offer.resources.add(name="cpus")
    if leaves:
        offer.unavailability.start.nanoseconds = 1
    else:
        offer.revocation.reason = "for another one"
    return event


def test_maintenance_inverse_offer_is_sent_without_extensions() -> None:
    converted = dress(inverse(leaves=True))
    assert converted is not None
    (offer,) = converted.inverse_offers.inverse_offers
    assert (offer.url.address.port, offer.resources[0].role) == (5051, "*")


def test_revocation_inverse_offer_is_sent_only_with_api_extensions_enabled() -> None:
    assert dress(inverse(leaves=False)) is None
    assert dress(inverse(leaves=False), extensions=True) is not None


def test_events_without_compatibility_fields_pass_through_unchanged() -> None:
    event = sched.Event(type=sched.Event.RESCIND)
    assert dress(event) is event
