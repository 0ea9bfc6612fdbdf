"""Protobuf bodies, as proto2 peers write and read them."""

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.http import binary
from mesos_py.v1 import agent_operator_pb2, executor_pb2, maintenance_pb2, operator_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb


def test_required_field_is_serialized_even_when_zero() -> None:
    # Field 2, a varint of 0: TASK_STARTING.
    assert b"\x10\x00" not in pb.TaskStatus(state=pb.TASK_STARTING).SerializeToString()
    assert b"\x10\x00" in binary.dumps(pb.TaskStatus(state=pb.TASK_STARTING))


def test_required_zero_fields_are_serialized_in_nested_lists_and_maps() -> None:
    event = sched.Event(type=sched.Event.OFFERS)
    resource = event.offers.offers.add(hostname="h").resources.add(name="cpus")
    resource.scalar.SetInParent()
    # The resource's type SCALAR, then a nine-byte scalar that holds 0.0.
    assert b"\x10\x00\x1a\x09\x09" + bytes(8) in binary.dumps(event)
    info = pb.TaskInfo()
    info.limits["cpus"].SetInParent()
    assert b"\x09" + bytes(8) in binary.dumps(info)


def test_protobuf_dumps_preserves_fields_that_are_set() -> None:
    event = sched.Event(type=sched.Event.UPDATE)
    event.update.status.task_id.value = "t"
    event.update.status.state = pb.TASK_FAILED
    event.update.status.exit_status.exit_code = 3
    assert sched.Event.FromString(binary.dumps(event)) == event


def test_message_without_required_fields_serializes_as_usual() -> None:
    heartbeat = sched.Event.Failure(status=0)
    assert binary.dumps(heartbeat) == heartbeat.SerializeToString()


def test_protobuf_loads_parses_a_valid_body() -> None:
    call = sched.Call(type=sched.Call.TEARDOWN, framework_id=pb.FrameworkID(value="f"))
    assert binary.loads(sched.Call, call.SerializeToString()) == call


@pytest.mark.parametrize(
    ("call", "missing"),
    [
        (sched.Call(subscribe=sched.Call.Subscribe()), "subscribe.framework_info"),
        (sched.Call(kill=sched.Call.Kill()), "kill.task_id"),
        (
            sched.Call(kill=sched.Call.Kill(task_id=pb.TaskID(value="t"), agent_id=pb.AgentID())),
            "kill.agent_id.value",
        ),
        (
            sched.Call(request={"requests": [{"attributes": {"rack": "a"}}, {"agent_id": {}}]}),
            "request.requests[1].agent_id.value",
        ),
        (
            sched.Call(request={"requests": [{"attributes": {"rack": "a"}, "example": {}}]}),
            "request.requests[0].example.name",
        ),
    ],
)
def test_missing_required_field_error_names_the_field(call: sched.Call, missing: str) -> None:
    with pytest.raises(InvalidValue) as caught:
        binary.loads(sched.Call, call.SerializeToString())
    assert (caught.value.field, caught.value.reason) == (missing, "is missing")


def test_missing_required_field_in_a_map_value_is_named_with_its_key() -> None:
    with pytest.raises(InvalidValue) as caught:
        binary.loads(
            pb.RolePolicy, pb.RolePolicy(limits={"cpus": pb.Value.Scalar()}).SerializeToString()
        )
    assert caught.value.field == 'limits["cpus"].value'


@pytest.mark.parametrize("data", [b"\xff", b"{}", b"\x0a\x05ab", b"\x0a" * 1000])
def test_malformed_protobuf_body_is_rejected(data: bytes) -> None:
    with pytest.raises(InvalidValue, match="is not a valid Call"):
        binary.loads(sched.Call, data)


def test_every_message_type_serializes_stably_as_proto2() -> None:
    modules = (sched, pb, executor_pb2, operator_pb2, agent_operator_pb2, maintenance_pb2)
    for module in modules:
        for descriptor in module.DESCRIPTOR.message_types_by_name.values():
            kind = getattr(module, descriptor.name)
            data = binary.dumps(kind())
            assert binary.dumps(kind.FromString(data)) == data


def test_complete_message_serializes_to_the_standard_bytes() -> None:
    event = sched.Event(type=sched.Event.UPDATE)
    event.update.status.task_id.value = "t"
    event.update.status.state = pb.TASK_FAILED
    assert binary.dumps(event) == event.SerializeToString()
