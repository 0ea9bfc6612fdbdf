"""What clients of Mesos find in events beside what the core says."""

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


def test_an_offer_says_where_the_agents_http_is() -> None:
    event = offers()
    converted = dress(event)
    assert converted is not None
    assert converted.offers.offers[0].url == pb.URL(
        scheme="http",
        address=pb.Address(hostname="h", ip="10.0.0.1", port=5051),
        path="/slave(1)",
    )
    # The event of the core is not changed: others may be told of it as well.
    assert event == offers()


def test_of_an_agent_without_http_it_says_nothing() -> None:
    for agent in (None, pb.AgentInfo(hostname="h")):
        converted = dress(offers(), agent)
        assert converted is not None
        assert not converted.offers.offers[0].HasField("url")


def test_resources_that_are_not_reserved_have_the_role_star() -> None:
    converted = dress(offers())
    assert converted is not None
    assert [r.role for r in converted.offers.offers[0].resources] == ["*", ""]


def test_for_who_knows_refined_reservations_they_have_none() -> None:
    converted = dress(offers(), refined_resources=True)
    assert converted is not None
    assert not any(r.HasField("role") for r in converted.offers.offers[0].resources)


def test_who_knows_refined_reservations() -> None:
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


def test_a_request_to_leave_an_agent_is_told_to_all() -> None:
    converted = dress(inverse(leaves=True))
    assert converted is not None
    (offer,) = converted.inverse_offers.inverse_offers
    assert (offer.url.address.port, offer.resources[0].role) == (5051, "*")


def test_a_revocation_is_told_to_those_who_know_of_it() -> None:
    assert dress(inverse(leaves=False)) is None
    assert dress(inverse(leaves=False), extensions=True) is not None


def test_all_else_is_as_it_is() -> None:
    event = sched.Event(type=sched.Event.RESCIND)
    assert dress(event) is event
