"""Messages as JSON: one test for each convention in the reference."""

import json
import math
from typing import Any

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.http import jsonpb
from mesos_py.v1 import maintenance_pb2, operator_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb


def out(message: Any, **kw: bool) -> Any:
    return json.loads(jsonpb.dumps(message, **kw))


def read(kind: Any, content: Any) -> Any:
    return jsonpb.loads(kind, json.dumps(content).encode())


# ---- Out -----------------------------------------------------------------------------


def test_json_output_is_compact_single_line_ascii() -> None:
    label = pb.Label(key="k", value="Bär\n")
    assert jsonpb.dumps(label) == b'{"key":"k","value":"B\\u00e4r\\n"}'


def test_json_field_names_keep_their_proto_snake_case() -> None:
    assert "framework_id" in out(sched.Event.Subscribed(framework_id=pb.FrameworkID(value="f")))


def test_int64_is_written_as_a_json_number() -> None:
    assert jsonpb.dumps(pb.TimeInfo(nanoseconds=2**62)) == b'{"nanoseconds":4611686018427387904}'
    assert out(pb.Value.Range(begin=1, end=2**64 - 1)) == {"begin": 1, "end": 2**64 - 1}


def test_bytes_are_written_as_base64() -> None:
    assert out(pb.TaskStatus(uuid=b"\xff\xfe"))["uuid"] == "//4="


def test_enums_are_written_as_names() -> None:
    assert out(sched.Event(type=sched.Event.HEARTBEAT)) == {"type": "HEARTBEAT"}


def test_unknown_enum_value_is_written_as_a_number() -> None:
    assert out(pb.FrameworkInfo.Capability(type=99)) == {"type": 99}  # type: ignore[arg-type]


def test_required_field_is_written_to_json_even_when_zero() -> None:
    assert out(pb.Value.Scalar()) == {"value": 0.0}
    resource = pb.Resource(name="cpus", scalar=pb.Value.Scalar(value=1))
    assert out(resource) == {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0}}
    assert out(pb.TaskStatus(task_id=pb.TaskID(value="t")))["state"] == "TASK_STARTING"


def test_unset_field_with_a_default_is_written_with_that_default() -> None:
    assert out(pb.CommandInfo(value="true")) == {"value": "true", "shell": True}
    info = out(pb.FrameworkInfo(user="u", name="n"))
    assert info == {"user": "u", "name": "n", "failover_timeout": 0.0, "checkpoint": False}
    docker = out(pb.ContainerInfo.DockerInfo(image="i"))
    assert docker == {"image": "i", "network": "HOST", "privileged": False}
    assert out(pb.HealthCheck())["consecutive_failures"] == 3


def test_explicit_value_is_written_to_json_instead_of_the_default() -> None:
    assert out(pb.CommandInfo(shell=False)) == {"shell": False}
    assert out(pb.FrameworkInfo(failover_timeout=7.5))["failover_timeout"] == 7.5


def test_unset_optional_fields_are_omitted_from_json() -> None:
    assert out(pb.TaskStatus(task_id=pb.TaskID(value="t"), state=pb.TASK_RUNNING)) == {
        "task_id": {"value": "t"},
        "state": "TASK_RUNNING",
    }
    assert out(pb.Labels()) == {}


def test_explicitly_set_zero_is_written_to_json() -> None:
    assert out(sched.Event.Failure(status=0)) == {"status": 0}


def test_protobuf_map_is_written_as_a_json_object() -> None:
    filters = pb.OfferFilters.ResourceQuantities()
    filters.quantities["cpus"].value = 0.5
    assert out(filters) == {"quantities": {"cpus": {"value": 0.5}}}


def test_protobuf_duration_is_written_as_a_plain_message() -> None:
    drain = operator_pb2.Call.DrainAgent()
    drain.max_grace_period.seconds = 600
    assert out(drain)["max_grace_period"] == {"seconds": 600}


@pytest.mark.parametrize(
    ("value", "text"), [(math.inf, "Infinity"), (-math.inf, "-Infinity"), (math.nan, "NaN")]
)
def test_infinity_and_nan_are_written_as_strings(value: float, text: str) -> None:
    assert jsonpb.dumps(pb.Value.Scalar(value=value)) == f'{{"value":"{text}"}}'.encode()


def test_mesos_py_extension_fields_are_written_only_on_request() -> None:
    status = pb.TaskStatus(state=pb.TASK_FAILED)
    status.exit_status.exit_code = 3
    assert out(status) == {"state": "TASK_FAILED"}
    assert out(status, ours=True)["exit_status"] == {"exit_code": 3}


# ---- In ------------------------------------------------------------------------------


def test_complex_call_round_trips_through_json() -> None:
    call = sched.Call(type=sched.Call.ACCEPT, framework_id=pb.FrameworkID(value="f"))
    call.accept.offer_ids.add(value="o")
    operation = call.accept.operations.add(type=pb.Offer.Operation.LAUNCH)
    task = operation.launch.task_infos.add(name="é", data=b"\0\xff")
    task.task_id.value, task.agent_id.value = "t", "a"
    task.resources.add(name="cpus").scalar.value = 0.1
    ports = task.resources.add(name="ports", type=pb.Value.RANGES)
    ports.ranges.range.add(begin=1, end=2**63)
    task.limits["cpus"].value = math.inf
    task.command.shell = True
    call.accept.filters.refuse_seconds = 1e-3
    assert jsonpb.loads(sched.Call, jsonpb.dumps(call)) == call


def test_unknown_json_members_are_ignored() -> None:
    assert read(pb.Label, {"key": "k", "Key": 1, "colour": {"deep": []}}) == pb.Label(key="k")


def test_camel_case_field_names_are_ignored() -> None:
    assert not read(pb.CommandInfo, {"outputFile": "x"}).HasField("value")


def test_null_is_read_as_unset_in_fields_lists_and_maps() -> None:
    given: dict[str, Any] = {
        "user": "u",
        "name": "n",
        "id": None,
        "failover_timeout": None,
        "roles": None,
    }
    given |= {"capabilities": [None, {"type": "MULTI_ROLE"}], "offer_filters": {"r": None}}
    info = read(pb.FrameworkInfo, given)
    assert not info.HasField("id")
    assert not info.HasField("failover_timeout")
    assert len(info.capabilities) == 1
    assert not info.offer_filters


def test_null_for_a_required_field_is_an_error() -> None:
    with pytest.raises(InvalidValue, match="name: '': is missing"):
        read(pb.FrameworkInfo, {"user": "u", "name": None})


@pytest.mark.parametrize("given", [15, 15.0, "15", "15.0", "1.5e1", "15."])
def test_numbers_are_accepted_as_strings_and_with_exponents(given: Any) -> None:
    assert read(pb.Value.Scalar, {"value": given}).value == 15.0
    assert read(pb.TimeInfo, {"nanoseconds": given}).nanoseconds == 15


def test_json_number_with_an_exponent_is_accepted_for_an_integer() -> None:
    assert jsonpb.loads(pb.TimeInfo, b'{"nanoseconds":5E9}').nanoseconds == 5 * 10**9


def test_large_integers_are_read_without_precision_loss() -> None:
    assert read(pb.TimeInfo, {"nanoseconds": 2**63 - 1}).nanoseconds == 2**63 - 1
    assert read(pb.TimeInfo, {"nanoseconds": str(2**63 - 1)}).nanoseconds == 2**63 - 1


def test_fraction_is_truncated_for_an_integer_field() -> None:
    assert read(pb.TimeInfo, {"nanoseconds": -5.7}).nanoseconds == -5


@pytest.mark.parametrize(
    ("text", "value"), [("Infinity", math.inf), ("-Infinity", -math.inf), ("1e999", math.inf)]
)
def test_infinity_is_read_from_a_string(text: str, value: float) -> None:
    assert read(pb.Value.Scalar, {"value": text}).value == value


@pytest.mark.parametrize(("given", "value"), [(True, True), ("true", True), ("false", False)])
def test_booleans_are_accepted_as_strings(given: Any, value: bool) -> None:
    assert read(pb.CommandInfo, {"shell": given}).shell is value


def test_single_value_is_accepted_for_a_repeated_field() -> None:
    info = read(pb.CommandInfo, {"arguments": "a", "uris": {"value": "u"}})
    assert list(info.arguments) == ["a"]
    assert [uri.value for uri in info.uris] == ["u"]


@pytest.mark.parametrize("text", ["YWI=", "YW\nI=", "YWI", "YWI==", "YWI=junk"])
def test_base64_is_decoded_as_leniently_as_in_mesos(text: str) -> None:
    status = {"task_id": {"value": "t"}, "state": "TASK_LOST", "data": text}
    assert read(pb.TaskStatus, status).data == b"ab"


def test_unknown_name_leaves_an_optional_enum_unset() -> None:
    assert read(sched.Call, {"type": "DANCE"}) == sched.Call()
    assert read(pb.FrameworkInfo.Capability, {"type": "FLYING"}) == pb.FrameworkInfo.Capability()


def test_an_unknown_name_of_a_required_enum_is_an_error() -> None:
    with pytest.raises(InvalidValue, match="state: 'TASK_ASLEEP': must be one of TASK_STARTING"):
        read(pb.TaskStatus, {"task_id": {"value": "t"}, "state": "TASK_ASLEEP"})


@pytest.mark.parametrize(
    ("kind", "given", "says"),
    [
        (sched.Call, {"type": 1}, "type: 1: must be an enum name"),
        (pb.Label, {"key": 5}, "key: 5: must be a string"),
        (pb.Label, {"key": ["k"]}, "key: ['k']: must be a string"),
        (pb.CommandInfo, {"shell": 1}, "shell: 1: must be true or false"),
        (pb.CommandInfo, {"shell": "yes"}, "shell: 'yes': must be true or false"),
        (pb.Value.Scalar, {"value": True}, "value: True: must be a number"),
        (pb.Value.Scalar, {"value": "1_0"}, "value: '1_0': is not a number"),
        (pb.Value.Scalar, {"value": " 1"}, "value: ' 1': is not a number"),
        (pb.Value.Scalar, {"value": {}}, "value: {}: must be a number"),
        (pb.TimeInfo, {"nanoseconds": 2**63}, "must be from"),
        (pb.TimeInfo, {"nanoseconds": "1e999"}, "is too large"),
        (pb.TimeInfo, {"nanoseconds": "Infinity"}, "is too large"),
        (pb.MasterInfo, {"id": "m", "ip": -1, "port": 1}, "ip: -1: must be from 0 to"),
        (pb.Secret.Value, {"data": "a"}, "data: 'a': is not valid base64"),
        (pb.Secret.Value, {"data": "é"}, "data: 'é': is not valid base64"),
        (pb.CommandInfo, {"environment": []}, "environment: []: must be an object"),
        (pb.CommandInfo, {"uris": ["u"]}, "uris[0]: 'u': must be an object"),
        (pb.CommandInfo, {"uris": [{}]}, "uris[0].value: '': is missing"),
        (pb.OfferFilters.ResourceQuantities, {"quantities": []}, "quantities: []: must be an"),
        (
            pb.OfferFilters.ResourceQuantities,
            {"quantities": {"cpus": 1}},
            "quantities[cpus]: 1: must be an object",
        ),
        (
            sched.Call,
            {"subscribe": {"framework_info": {"user": "u"}}},
            "subscribe.framework_info.name: '': is missing",
        ),
        (sched.Call, {"kill": {}}, "kill.task_id: '': is missing"),
        (sched.Call, {"kill": {"task_id": {}}}, "kill.task_id.value: '': is missing"),
    ],
)
def test_invalid_json_input_error_names_the_field_and_value(
    kind: Any, given: Any, says: str
) -> None:
    with pytest.raises(InvalidValue) as caught:
        read(kind, given)
    assert says in caught.value.message


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"{",
        b"[]",
        b"null",
        b'"x"',
        b"\xff",
        b'{"value":NaN}',
        b'{"value":Infinity}',
        b'{"nanoseconds":' + b"9" * 5000 + b"}",
        b"[" * 100_000,
        b'{"key":' * 100_000,
    ],
)
def test_body_that_is_not_a_valid_json_object_is_rejected(text: bytes) -> None:
    with pytest.raises(InvalidValue):
        jsonpb.loads(pb.Value.Scalar, text)


def test_lone_surrogate_in_a_string_is_rejected() -> None:
    with pytest.raises(InvalidValue, match=r"^key: "):
        jsonpb.loads(pb.Label, b'{"key":"\\ud800"}')
    with pytest.raises(InvalidValue, match=r"^arguments\[0\]: "):
        jsonpb.loads(pb.CommandInfo, b'{"arguments":["\\ud800"]}')
    with pytest.raises(InvalidValue, match=r"^quantities\["):
        jsonpb.loads(pb.OfferFilters.ResourceQuantities, b'{"quantities":{"\\ud800":{"value":1}}}')


def test_json_nesting_deeper_than_64_is_rejected() -> None:
    text = b'{"value":"c","parent":' * 100 + b'{"value":"c"}' + b"}" * 100
    with pytest.raises(InvalidValue, match="is nested deeper than 64"):
        jsonpb.loads(pb.ContainerID, text)


def test_empty_list_is_accepted_and_empty_object_sets_its_field() -> None:
    schedule = read(maintenance_pb2.Schedule, {"windows": []})
    assert not schedule.windows
    assert read(
        pb.TaskInfo,
        {
            "name": "n",
            "task_id": {"value": "t"},
            "agent_id": {"value": "a"},
            "command": {},
        },
    ).HasField("command")
