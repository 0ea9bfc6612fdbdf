"""Fast serialization of protobuf messages directly to JSON text.

The output equals compact `json.dumps` of `jsonpb.as_object`, but skipping the intermediate dicts
takes a third of the time. Resources and attributes repeat across offers, so their JSON is cached.
"""

from __future__ import annotations

import base64
import math
import threading
from collections.abc import Callable
from json.encoder import encode_basestring_ascii as _quoted
from operator import attrgetter
from typing import Any, Final, TypeAlias

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from mesos_py.http.fields import OURS, Field, fields_of
from mesos_py.v1 import types_pb2 as pb

Write: TypeAlias = Callable[[Any], str]

# Message types whose JSON is cached.
_KEPT: Final = frozenset({pb.Resource.DESCRIPTOR, pb.Attribute.DESCRIPTOR})
# Entries per type before the cache is cleared, and the largest message to cache.
MAX_KEPT: Final = 2_000
MAX_KEPT_BYTES: Final = 512


class _Plan:
    """Precomputed field encoders for one message type."""

    __slots__ = ("always", "kept", "writers")

    def __init__(self, kept: bool) -> None:
        # Field number -> ('"name":' prefix, encoder, whether the field is in `always`).
        self.writers: dict[int, tuple[str, Write, bool]] = {}
        # (field number, serialized default) for fields that are written even when unset.
        self.always: list[tuple[int, str]] = []
        # JSON by serialized message, or None if this type is not cached.
        self.kept: dict[bytes, str] | None = {} if kept else None


# Keyed by descriptor and by whether extension fields are included.
_Made: TypeAlias = dict[tuple[Any, bool], _Plan]
_PLANS: Final[_Made] = {}
_MAKING: Final = threading.Lock()


def text_of(message: Message, *, ours: bool = False) -> str:
    """Serialize `message` as compact ASCII JSON, with extension fields only if `ours`."""
    return _text(message, _plan(message.DESCRIPTOR, ours))


def _plan(descriptor: Any, ours: bool) -> _Plan:
    plan = _PLANS.get((descriptor, ours))
    if plan is None:
        # Worker threads also serialize messages, so publish only complete plans.
        with _MAKING:
            made: _Made = {}
            plan = _planned(descriptor, ours, made)
            _PLANS.update(made)
    return plan


def _planned(descriptor: Any, ours: bool, made: _Made) -> _Plan:
    """Return the existing plan for a message type, or build one and add it to `pending`."""
    plan = _PLANS.get((descriptor, ours)) or made.get((descriptor, ours))
    if plan is None:
        # Register the plan before filling it, because message types can be recursive.
        plan = made[descriptor, ours] = _Plan(descriptor in _KEPT)
        fields = fields_of(descriptor)
        for of, value in fields.written:
            member = f"{_quoted(of.name)}:{_single(of, ours, made)(value)}"
            plan.always.append((of.number, member))
        always = {number for number, _ in plan.always}
        for of in fields.by_number.values():
            if ours or of.number < OURS:
                writer = _writer(of, ours, made)
                plan.writers[of.number] = f"{_quoted(of.name)}:", writer, of.number in always
    return plan


def _text(message: Message, plan: _Plan) -> str:
    writers, always = plan.writers, plan.always
    parts, given = [], 0
    for descriptor, value in message.ListFields():
        known = writers.get(descriptor.number)
        if known is not None:
            head, write, counts = known
            parts.append(head + write(value))
            given += counts
    if given < len(always):
        there = {each.number for each, _ in message.ListFields() if each.number in writers}
        parts += [member for number, member in always if number not in there]
    return "{" + ",".join(parts) + "}"


def _kept_text(message: Message, plan: _Plan, kept: dict[bytes, str]) -> str:
    data = message.SerializeToString()
    text = kept.get(data)
    if text is None:
        text = _text(message, plan)
        if len(data) <= MAX_KEPT_BYTES:
            if len(kept) >= MAX_KEPT:
                kept.clear()
            kept[data] = text
    return text


def _writer(of: Field, ours: bool, made: _Made) -> Write:
    write = _single(of, ours, made)
    if of.repeated:
        return lambda items: "[" + ",".join([write(item) for item in items]) + "]"
    if of.key is not None:

        def members(items: Any) -> str:
            parts = [f"{_quoted(str(key))}:{write(items[key])}" for key in items]
            return "{" + ",".join(parts) + "}"

        return members
    return write


def _single(of: Field, ours: bool, made: _Made) -> Write:
    """Return the encoder for a single value of the field."""
    if of.message is not None:
        lone = _lone(of.message)
        if lone is not None:
            return lone
        plan = _planned(of.message, ours, made)
        kept = plan.kept
        if kept is None:
            return lambda message: _text(message, plan)
        return lambda message: _kept_text(message, plan, kept)
    match of.type:
        case FieldDescriptor.TYPE_ENUM:
            names = {number: _quoted(name) for number, name in of.enum_names.items()}
            # Unknown enum values from newer peers stay numeric.
            return lambda number: names[number] if number in names else int.__repr__(number)
        case FieldDescriptor.TYPE_BYTES:
            return lambda data: f'"{base64.b64encode(data).decode()}"'
        case FieldDescriptor.TYPE_DOUBLE | FieldDescriptor.TYPE_FLOAT:
            return _double
        case FieldDescriptor.TYPE_BOOL:
            return lambda value: "true" if value else "false"
        case FieldDescriptor.TYPE_STRING:
            return _quoted
    return int.__repr__


def _lone(descriptor: Any) -> Write | None:
    """Return a fast encoder for a type with one required scalar, such as an id, or None."""
    fields = fields_of(descriptor)
    if len(fields.by_number) != 1:
        return None
    of = next(iter(fields.by_number.values()))
    if not of.required or of.repeated or of.message is not None or of.key is not None:
        return None
    head, write, value_of = f"{{{_quoted(of.name)}:", _single(of, False, {}), attrgetter(of.name)
    return lambda message: f"{head}{write(value_of(message))}}}"


def _double(value: float) -> str:
    if math.isfinite(value):
        return float.__repr__(value)
    return '"NaN"' if math.isnan(value) else ('"Infinity"' if value > 0 else '"-Infinity"')


__all__ = ["MAX_KEPT", "MAX_KEPT_BYTES", "text_of"]
