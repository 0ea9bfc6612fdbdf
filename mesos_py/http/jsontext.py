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
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from mesos_py.http.fields import OURS, Field, fields_of, key_text
from mesos_py.v1 import types_pb2 as pb

type Write = Callable[[Any], str]

# Message types whose JSON is cached.
_CACHED_TYPES: Final = frozenset({pb.Resource.DESCRIPTOR, pb.Attribute.DESCRIPTOR})
# Entries per type before the cache is cleared, and the largest message to cache.
MAX_KEPT: Final = 2_000
MAX_KEPT_BYTES: Final = 512


class _Plan:
    """Precomputed field encoders for one message type."""

    __slots__ = ("always", "cache", "writers")

    def __init__(self, cached: bool) -> None:
        # Field number -> ('"name":' prefix, encoder, whether the field is in `always`).
        self.writers: dict[int, tuple[str, Write, bool]] = {}
        # (field number, serialized default) for fields that are written even when unset.
        self.always: list[tuple[int, str]] = []
        # JSON by serialized message, or None if this type is not cached.
        self.cache: dict[bytes, str] | None = {} if cached else None


# Keyed by descriptor and by whether extension fields are included.
type _Plans = dict[tuple[Any, bool], _Plan]
_PLANS: Final[_Plans] = {}
_PLANS_LOCK: Final = threading.Lock()


def text_of(message: Message, *, ours: bool = False) -> str:
    """Serialize `message` as compact ASCII JSON, with extension fields only if `ours`."""
    return _text(message, _plan(message.DESCRIPTOR, ours))


def _plan(descriptor: Any, ours: bool) -> _Plan:
    plan = _PLANS.get((descriptor, ours))
    if plan is None:
        # Worker threads also serialize messages, so publish only complete plans.
        with _PLANS_LOCK:
            pending: _Plans = {}
            plan = _build_plan(descriptor, ours, pending)
            _PLANS.update(pending)
    return plan


def _build_plan(descriptor: Any, ours: bool, pending: _Plans) -> _Plan:
    """Return the existing plan for a message type, or build one and add it to `pending`."""
    plan = _PLANS.get((descriptor, ours)) or pending.get((descriptor, ours))
    if plan is None:
        # Register the plan before filling it, because message types can be recursive.
        plan = pending[descriptor, ours] = _Plan(descriptor in _CACHED_TYPES)
        fields = fields_of(descriptor)
        for field, value in fields.written:
            member = f"{_quoted(field.name)}:{_value_writer(field, ours, pending)(value)}"
            plan.always.append((field.number, member))
        always = {number for number, _ in plan.always}
        for field in fields.by_number.values():
            if ours or field.number < OURS:
                writer = _writer(field, ours, pending)
                plan.writers[field.number] = (
                    f"{_quoted(field.name)}:",
                    writer,
                    field.number in always,
                )
    return plan


def _text(message: Message, plan: _Plan) -> str:
    writers, always = plan.writers, plan.always
    parts, given = [], 0
    for descriptor, value in message.ListFields():
        entry = writers.get(descriptor.number)
        if entry is not None:
            head, write, has_default = entry
            parts.append(head + write(value))
            given += has_default
    if given < len(always):
        present = {each.number for each, _ in message.ListFields() if each.number in writers}
        parts += [member for number, member in always if number not in present]
    return "{" + ",".join(parts) + "}"


def _cached_text(message: Message, plan: _Plan, cache: dict[bytes, str]) -> str:
    data = message.SerializeToString()
    text = cache.get(data)
    if text is None:
        text = _text(message, plan)
        if len(data) <= MAX_KEPT_BYTES:
            if len(cache) >= MAX_KEPT:
                cache.clear()
            cache[data] = text
    return text


def _writer(field: Field, ours: bool, pending: _Plans) -> Write:
    write = _value_writer(field, ours, pending)
    if field.repeated:
        return lambda items: "[" + ",".join([write(item) for item in items]) + "]"
    if field.key is not None:

        def members(items: Any) -> str:
            parts = [f"{_quoted(key_text(key))}:{write(items[key])}" for key in items]
            return "{" + ",".join(parts) + "}"

        return members
    return write


def _value_writer(field: Field, ours: bool, pending: _Plans) -> Write:
    """Return the encoder for a single value of the field."""
    if field.message is not None:
        fast_writer = _single_field_writer(field.message)
        if fast_writer is not None:
            return fast_writer
        plan = _build_plan(field.message, ours, pending)
        cache = plan.cache
        if cache is None:
            return lambda message: _text(message, plan)
        return lambda message: _cached_text(message, plan, cache)
    match field.type:
        case FieldDescriptor.TYPE_ENUM:
            names = {number: _quoted(name) for number, name in field.enum_names.items()}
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


def _single_field_writer(descriptor: Any) -> Write | None:
    """Return a fast encoder for a type with one required scalar, such as an id, or None."""
    fields = fields_of(descriptor)
    if len(fields.by_number) != 1:
        return None
    field = next(iter(fields.by_number.values()))
    if not field.required or field.repeated or field.message is not None or field.key is not None:
        return None
    head, write, value_of = (
        f"{{{_quoted(field.name)}:",
        _value_writer(field, False, {}),
        attrgetter(field.name),
    )
    return lambda message: f"{head}{write(value_of(message))}}}"


def _double(value: float) -> str:
    if math.isfinite(value):
        return float.__repr__(value)
    return '"NaN"' if math.isnan(value) else ('"Infinity"' if value > 0 else '"-Infinity"')


__all__ = ["MAX_KEPT", "MAX_KEPT_BYTES", "text_of"]
