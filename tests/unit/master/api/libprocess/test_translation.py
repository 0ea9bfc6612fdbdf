"""Translation of the real driver's recorded requests, and of events for it."""

import asyncio
import random

import pytest

from master.api.libprocess import translation
from master.api.libprocess.translation import EventTranslator
from mesos_py.errors import InvalidValue
from mesos_py.http import binary
from mesos_py.http.libprocess import framing
from mesos_py.v1 import libprocess_pb2 as v0
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.v0 import CALL, EVENT, INTERNAL, missing_fields, recorded_requests, schema

Event = sched.Event
MASTER = "master@10.0.0.1:5050"
DRIVER = framing.parse_pid("pid", "scheduler-1@10.0.0.2:4000")


async def recorded(message_type: str) -> list[bytes]:
    reader, bodies = asyncio.StreamReader(), []
    for data in recorded_requests():
        reader.feed_data(data)
        head = framing.parse_head(await reader.readuntil(b"\r\n\r\n"))
        body = await framing.read_body(reader, head.length, 10_000)
        bodies += [body] if head.type == message_type else []
    return bodies


def translate(event: Event):
    return EventTranslator(MASTER, lambda _: None, False, "f").translate(event)


async def test_recorded_driver_calls_are_translated_to_v1_calls():
    parsed = [translation.parse_call(body) for body in await recorded(CALL)]
    calls = {sched.Call.Type.Name(call.type): call for call, _ in parsed}
    assert " ".join(calls) == (
        "SUBSCRIBE MESSAGE ACCEPT ACKNOWLEDGE RECONCILE KILL DECLINE REQUEST SUPPRESS REVIVE "
        "UPDATE_FRAMEWORK TEARDOWN"
    )
    subscribe, force = parsed[0]
    assert force
    assert subscribe.subscribe.framework_info.roles == ["a", "b"]
    assert subscribe.subscribe.suppressed_roles == []
    assert calls["ACCEPT"].accept.operations[0].launch.task_infos[0].command.value == "sleep 600"
    assert calls["DECLINE"].decline.filters.refuse_seconds == 60
    assert calls["UPDATE_FRAMEWORK"].update_framework.suppressed_roles == ["b"]


async def test_recorded_executor_message_is_translated_to_a_message_call():
    (body,) = await recorded(INTERNAL + "FrameworkToExecutorMessage")
    call = translation.parse_executor_message(body)
    assert (call.framework_id.value, call.message.executor_id.value) == ("f", "echo")
    assert call.message.data == b"via pid"


def test_v0_subscribe_fields_are_mapped_to_their_v1_numbers():
    given = v0.Call(type="SUBSCRIBE")
    given.subscribe.framework_info.name = "n"
    given.subscribe.suppressed_roles.append("web")
    given.subscribe.offer_constraints.role_constraints["web"].groups.add()
    call, force = translation.parse_call(binary.dumps(given))
    assert (call.subscribe.suppressed_roles, force) == (["web"], False)
    assert call.subscribe.offer_constraints == given.subscribe.offer_constraints


@pytest.mark.parametrize(
    ("body", "error"),
    [
        (b"\xff", "is not a valid Call"),
        (b"", "type: 0: is missing"),
        (sched.Call(type="SUBSCRIBE").SerializeToString(), "subscribe: '': is missing"),
        (sched.Call(type="WATCH_CELL").SerializeToString(), "type: 1000: is not a v0 call"),
    ],
)
def test_invalid_v0_calls_are_rejected(body, error):
    with pytest.raises(InvalidValue, match=error):
        translation.parse_call(body)


def test_v0_status_update_with_a_uuid_carries_the_fields_to_acknowledge_it():
    status = pb.TaskStatus(task_id={"value": "t"}, agent_id={"value": "a"}, uuid=b"u" * 16)
    message = translate(Event(type="UPDATE", update={"status": status}))
    assert (message.pid, message.update.uuid) == (MASTER, b"u" * 16)
    assert (message.update.framework_id.value, message.update.agent_id.value) == ("f", "a")
    status.ClearField("uuid")
    assert translate(Event(type="UPDATE", update={"status": status})).type == Event.UPDATE


def test_v0_failure_event_has_an_exit_status_only_for_executors():
    event = Event(type="FAILURE", failure={"agent_id": {"value": "a"}})
    assert not translate(event).failure.HasField("status")
    event.failure.executor_id.value = "e"
    assert translate(event).failure.status == -1
    event.failure.status = 0
    assert translate(event).failure.status == 0


def test_events_that_the_v0_driver_does_not_use_are_dropped():
    sent = {name for name, number in Event.Type.items() if translate(Event(type=number))}
    assert sent == {"SUBSCRIBED", "OFFERS", "RESCIND", "UPDATE", "MESSAGE", "FAILURE", "ERROR"}
    refused = Event(type="REFUSED", refused={"call": "UPDATE_FRAMEWORK", "message": "why"})
    assert translate(refused).error.message == "why"


def populate(message, their_type: str, rng: random.Random, depth: int = 0) -> None:
    """Create the required submessages and some others, and leave every scalar at zero."""
    row = schema()[their_type]
    for number, inner in row["messages"].items():
        field = message.DESCRIPTOR.fields_by_number.get(int(number))
        if field and (field.number in row["required"] or (depth < 6 and rng.random() < 0.8)):
            child = getattr(message, field.name)
            child = child.add() if hasattr(child, "add") else child
            child.SetInParent()
            populate(child, inner, rng, depth + 1)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("kind", [Event, v0.ResourceOffersMessage, v0.StatusUpdateMessage])
def test_required_v0_fields_are_sent_even_if_zero(kind, seed):
    message = kind()
    name = EVENT if kind is Event else INTERNAL + kind.DESCRIPTOR.name
    populate(message, name, random.Random(seed))
    head, _, body = translation.encode(MASTER, DRIVER, message).partition(b"\r\n\r\n")
    assert framing.parse_head(head)[:2] == ("scheduler-1", name)
    assert missing_fields(name, body) == []


def test_missing_fields_helper_detects_an_omitted_required_field():
    event = Event(update={"status": {"task_id": {"value": "t"}, "state": "TASK_STARTING"}})
    assert missing_fields(EVENT, event.SerializeToString()) == ["mesos.TaskStatus:2"]
