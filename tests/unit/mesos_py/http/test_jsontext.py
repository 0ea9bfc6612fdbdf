"""Direct JSON serialization, which must match the object-based path byte for byte."""

import json
import math
import random
from typing import Any

import pytest
from google.protobuf.descriptor import FieldDescriptor
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.base.descriptors import is_repeated
from mesos_py.http import jsonpb, jsontext
from mesos_py.http.jsontext import text_of
from mesos_py.v1 import agent_operator_pb2, executor_pb2, operator_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

KINDS = (
    sched.Event,
    sched.Call,
    executor_pb2.Event,
    operator_pb2.Response,
    operator_pb2.Event,
    agent_operator_pb2.Response,
    pb.TaskInfo,
    pb.Resource,
    pb.Parameters,
)
TEXTS = ("", "a", 'q"uote\\', "\n\x00\x7f", "ünï", "\U0001f600", "</script>")
FLOATS = (0.0, -0.0, 1.0, 0.1, 1e300, 5e-324, math.inf, -math.inf, math.nan, 1764403200.123456)
INTEGERS = (0, 1, 2**31 - 1)
FD = FieldDescriptor


def single(field: Any, rng: random.Random) -> Any:
    match field.type:
        case FD.TYPE_STRING:
            return rng.choice(TEXTS)
        case FD.TYPE_BYTES:
            return rng.randbytes(rng.choice((0, 1, 16)))
        case FD.TYPE_DOUBLE | FD.TYPE_FLOAT:
            return rng.choice(FLOATS)
        case FD.TYPE_BOOL:
            return rng.random() < 0.5
        case FD.TYPE_ENUM:
            # A value without a name simulates a newer peer.
            return rng.choice([*(each.number for each in field.enum_type.values), 4711])
    return rng.choice(INTEGERS)


def fill(message: Any, rng: random.Random, depth: int) -> None:
    """Set a random subset of the message's fields, recursively."""
    for field in message.DESCRIPTOR.fields:
        if rng.random() < 0.5:
            continue
        inner = field.message_type
        if inner is not None and inner.GetOptions().map_entry:
            of = inner.fields_by_name["value"]
            for _ in range(rng.choice((1, 1, 2))):
                key = single(inner.fields_by_name["key"], rng)
                if of.message_type is None:
                    getattr(message, field.name)[key] = single(of, rng)
                else:
                    fill(getattr(message, field.name)[key], rng, depth - 1)
        elif inner is not None:
            if depth > 0 and is_repeated(field):
                for _ in range(rng.choice((1, 2))):
                    fill(getattr(message, field.name).add(), rng, depth - 1)
            elif depth > 0:
                child = getattr(message, field.name)
                child.SetInParent()
                fill(child, rng, depth - 1)
        elif is_repeated(field):
            getattr(message, field.name).extend(single(field, rng) for _ in range(2))
        else:
            setattr(message, field.name, single(field, rng))


def by_objects(message: Any, ours: bool) -> str:
    return json.dumps(jsonpb.as_object(message, ours=ours), separators=(",", ":"))


@given(st.sampled_from(KINDS), st.integers(0, 2**32), st.booleans())
def test_direct_and_dict_based_json_encoders_agree_for_random_messages(
    kind: Any, seed: int, ours: bool
) -> None:
    message = kind()
    fill(message, random.Random(seed), depth=4)
    # The second pass uses the cache.
    for _ in range(2):
        assert text_of(message, ours=ours) == by_objects(message, ours)


@pytest.mark.parametrize("ours", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_direct_and_dict_based_json_encoders_agree_for_empty_messages(
    kind: Any, ours: bool
) -> None:
    assert text_of(kind(), ours=ours) == by_objects(kind(), ours)


def test_cached_json_is_reused_only_for_an_identical_resource() -> None:
    cpus, more = (pb.Resource(name="cpus", scalar=pb.Value.Scalar(value=n)) for n in (1.0, 2.0))
    offer = pb.Offer(resources=[cpus, more, cpus])
    values = [each["scalar"]["value"] for each in json.loads(text_of(offer))["resources"]]
    assert values == [1.0, 2.0, 1.0]
    offer.resources[0].role = "r"
    assert json.loads(text_of(offer))["resources"][0]["role"] == "r"


def test_json_cache_is_bounded_in_entries_and_entry_size() -> None:
    kept = jsontext._plan(pb.Resource.DESCRIPTOR, False).cache
    assert kept is not None
    for number in range(jsontext.MAX_KEPT + 10):
        text_of(pb.Offer(resources=[pb.Resource(name=f"r{number}")]))
    assert 0 < len(kept) <= jsontext.MAX_KEPT
    large = pb.Resource(name="x" * (jsontext.MAX_KEPT_BYTES + 1))
    text_of(pb.Offer(resources=[large]))
    assert large.SerializeToString() not in kept
