"""JSON input and output for every protobuf scalar type."""

import json

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from mesos_py.errors import InvalidValue
from mesos_py.http import jsonpb
from mesos_py.v1 import scheduler_pb2

Proto = descriptor_pb2.FieldDescriptorProto

INTEGERS = {
    **dict.fromkeys(("int32", "sint32", "sfixed32"), (-(2**31), 2**31 - 1)),
    **dict.fromkeys(("int64", "sint64", "sfixed64"), (-(2**63), 2**63 - 1)),
    **dict.fromkeys(("uint32", "fixed32"), (0, 2**32 - 1)),
    **dict.fromkeys(("uint64", "fixed64"), (0, 2**64 - 1)),
}
KEYS = {**INTEGERS, "bool": (False, True), "string": ("", "Bär")}
VALUES = {**KEYS, "float": (-0.5, 2.0**127), "double": (-0.1, 1e308), "bytes": ("", "AP8=")}


def message_of(value, key="string"):
    """Return a message type with the fields `one`, `many` and `by_key`, all of type `value`."""
    file = descriptor_pb2.FileDescriptorProto(name="scalars.proto")
    message, kind = file.message_type.add(name="Scalars"), f"TYPE_{value.upper()}"
    entry = message.nested_type.add(name="ByKeyEntry", options={"map_entry": True})
    entry.field.add(name="key", number=1, type=f"TYPE_{key.upper()}", label="LABEL_OPTIONAL")
    entry.field.add(name="value", number=2, type=kind, label="LABEL_OPTIONAL")
    message.field.add(name="one", number=1, type=kind, label="LABEL_OPTIONAL")
    message.field.add(name="many", number=2, type=kind, label="LABEL_REPEATED")
    message.field.add(name="by_key", number=3, type_name="ByKeyEntry", label="LABEL_REPEATED")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Scalars"))


def round_trip(kind, content):
    message = jsonpb.loads(kind, json.dumps(content).encode())
    assert json.loads(jsonpb.dumps(message)) == jsonpb.as_object(message)
    return jsonpb.as_object(message)


def quoted(value):
    return value if isinstance(value, str) else json.dumps(value)


def test_sample_values_cover_every_protobuf_scalar_type():
    names = {name.removeprefix("TYPE_").lower() for name, _ in Proto.Type.items()}
    assert names - VALUES.keys() == {"enum", "group", "message"}


@pytest.mark.parametrize("name", VALUES)
def test_json_scalar_values_round_trip_with_and_without_quotes(name):
    kind = message_of(name)
    for value in VALUES[name]:
        for given in (value, quoted(value)):
            content = {"one": given, "many": [given], "by_key": {"k": given}}
            expected = {"one": value, "many": [value], "by_key": {"k": value}}
            assert round_trip(kind, content) == expected


@pytest.mark.parametrize("name", KEYS)
def test_protobuf_map_keys_round_trip_through_json(name):
    content = {"by_key": {quoted(key): "v" for key in KEYS[name]}}
    assert round_trip(message_of("string", name), content) == content


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *((name, low - 1) for name, (low, _) in INTEGERS.items()),
        *((name, high + 1) for name, (_, high) in INTEGERS.items()),
        *((name, {}) for name in VALUES),
        ("sint32", "five"),
        ("float", 1e39),
    ],
)
def test_invalid_json_scalar_is_refused_with_its_field_path(name, value):
    cases = {
        "one": {"one": value},
        "many[0]": {"many": [value]},
        "by_key[k]": {"by_key": {"k": value}},
    }
    for path, content in cases.items():
        with pytest.raises(InvalidValue) as caught:
            jsonpb.from_object(message_of(name), content)
        assert caught.value.message.startswith(f"{path}: ")


@pytest.mark.parametrize(("name", "key"), [("sint32", "x"), ("fixed32", "-1"), ("bool", "1")])
def test_an_invalid_map_key_is_refused_with_its_path(name, key):
    with pytest.raises(InvalidValue, match=rf"^by_key\[{key}\]: "):
        jsonpb.from_object(message_of("string", name), {"by_key": {key: "v"}})


@pytest.mark.parametrize("precedence", [-5, "-5"])
def test_commit_accepts_a_negative_precedence_as_number_or_string(precedence):
    content = {"type": "COMMIT", "commit": {"transaction_id": "t", "precedence": precedence}}
    assert jsonpb.from_object(scheduler_pb2.Call, content).commit.precedence == -5
