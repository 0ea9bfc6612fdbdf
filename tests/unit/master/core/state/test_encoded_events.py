"""Encoded events parse to the messages that protobuf would have built."""

import pytest

from master.core.state import encoded_events
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

AgentEvent = agent_pb2.Event
# Around the sizes at which a length takes another byte or is no longer cached.
SIZES = [0, 1, 100, 125, 126, 127, 128, 4095, 4096, 16_381, 16_384, 2**21]
TEXTS = pytest.mark.parametrize("text", [*("x" * n for n in SIZES), "é€😀" * 20], ids=len)


@TEXTS
def test_encoded_acknowledge_parses_to_the_expected_event(text):
    expected = AgentEvent(type=AgentEvent.ACKNOWLEDGE)
    expected.acknowledge.framework_id.value = text + "f"
    expected.acknowledge.task_id.value = text
    expected.acknowledge.uuid = bytes(range(16))
    encoded = encoded_events.acknowledge(text + "f", text, bytes(range(16)))
    assert AgentEvent.FromString(encoded) == expected


@TEXTS
@pytest.mark.parametrize(("executors", "group"), [([], False), (["a", "b"], False), ([], True)])
def test_encoded_run_tasks_parses_to_the_expected_event(text, executors, group):
    info, tasks = pb.FrameworkInfo(name=text), [pb.TaskInfo(name=text), pb.TaskInfo(name="2")]
    run = AgentEvent.RunTasks(
        framework_info=info,
        tasks=tasks,
        new_executors=[pb.ExecutorID(value=each) for each in executors],
        group=group,
        launched_time=1.25,
    )
    encoded = encoded_events.run_tasks(info.SerializeToString(), tasks, executors, group, 1.25)
    assert AgentEvent.FromString(encoded) == AgentEvent(type=AgentEvent.RUN_TASKS, run_tasks=run)


@pytest.mark.parametrize("sequence", [0, 1, 127, 128, 2**14, 2**32 - 1])
def test_encoded_ping_parses_to_the_expected_event(sequence):
    expected = AgentEvent(type=AgentEvent.PING, ping=AgentEvent.Ping(sequence=sequence))
    assert AgentEvent.FromString(encoded_events.ping(sequence)) == expected


@TEXTS
def test_encoded_update_parses_to_the_expected_event(text):
    status = pb.TaskStatus(state=pb.TASK_RUNNING, message=text)
    expected = sched.Event(type=sched.Event.UPDATE, update=sched.Event.Update(status=status))
    assert sched.Event.FromString(encoded_events.update(status.SerializeToString())) == expected


@TEXTS
@pytest.mark.parametrize("role", [None, "web"])
def test_encoded_offers_parse_to_the_expected_event(text, role):
    resources = Resources.parse("cpus:2;ports:[1-9]")
    info = pb.AgentInfo(hostname=text, attributes=[pb.Attribute(name="rack")])
    info.domain.fault_domain.zone.name = "z"
    offer = pb.Offer(
        id=pb.OfferID(value=text),
        framework_id=pb.FrameworkID(value="f"),
        agent_id=pb.AgentID(value="a"),
        hostname=text,
        attributes=info.attributes,
        domain=info.domain,
        resources=resources.to_proto(),
    )
    for message in (offer, *offer.resources) if role else ():
        message.allocation_info.role = role
    encoded = encoded_events.offer(
        text,
        "f",
        encoded_events.offer_agent_fields("a", info),
        encoded_events.offer_resource_fields(resources, role, True),
    )
    event = sched.Event.FromString(encoded_events.offers([encoded, encoded]))
    assert (event.type, list(event.offers.offers)) == (sched.Event.OFFERS, [offer, offer])


def test_resource_field_cache_never_returns_a_stale_encoding():
    # Each value is freed before the next is made, so their addresses would repeat.
    for cpus in range(1, 3000):
        encoded = encoded_events.offer_resource_fields(Resources.of(cpus=cpus), None, True)
        assert pb.Offer.FromString(encoded).resources[0].scalar.value == cpus
