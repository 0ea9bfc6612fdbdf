"""Cached field metadata for the JSON codecs, from protobuf descriptors and `presence`."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor

from mesos_py.base.descriptors import is_repeated
from mesos_py.http.presence import DEFAULTS, REQUIRED

# Field numbers from here on are mesos-py extensions.
OURS: Final = 1000

# The range of each integer type. The key is the C++ type, which also covers the sint, fixed and
# sfixed encodings.
_INTEGERS: Final[dict[int, tuple[int, int]]] = {
    FieldDescriptor.CPPTYPE_INT32: (-(2**31), 2**31 - 1),
    FieldDescriptor.CPPTYPE_INT64: (-(2**63), 2**63 - 1),
    FieldDescriptor.CPPTYPE_UINT32: (0, 2**32 - 1),
    FieldDescriptor.CPPTYPE_UINT64: (0, 2**64 - 1),
}


@dataclass(frozen=True, slots=True)
class Field:
    """Metadata of one protobuf field."""

    name: str
    number: int
    # A FieldDescriptor.TYPE_* constant. For maps, the value type.
    type: int
    repeated: bool
    required: bool
    # For maps: the field that describes the key.
    key: Field | None
    # For integers: the minimum and maximum.
    bounds: tuple[int, int] | None
    enum_names: dict[int, str]
    enum_numbers: dict[str, int]
    # For message fields and maps of messages: the message type.
    message: Descriptor | None


@dataclass(slots=True)
class Fields:
    """Metadata of all fields of a message type."""

    by_name: dict[str, Field] = field(default_factory=dict)
    by_number: dict[int, Field] = field(default_factory=dict)
    required: tuple[str, ...] = ()
    # Fields that are written even when unset, with their defaults.
    written: tuple[tuple[Field, Any], ...] = ()


_CACHE: Final[dict[Descriptor, Fields]] = {}


def fields_of(descriptor: Any) -> Fields:
    """Return the cached field metadata for a message descriptor."""
    cached = _CACHE.get(descriptor)
    if cached is None:
        cached = _CACHE[descriptor] = _collect_fields(descriptor)
    return cached


def _collect_fields(descriptor: Descriptor) -> Fields:
    required = REQUIRED.get(descriptor.full_name, ())
    defaults = DEFAULTS.get(descriptor.full_name, {})
    fields = Fields()
    written: list[tuple[Field, Any]] = []
    for each in descriptor.fields:
        info = _field(each, each.name in required)
        fields.by_name[info.name] = fields.by_number[info.number] = info
        if info.name in defaults:
            written.append((info, _parse_default(info, defaults[info.name])))
        elif info.required and info.message is None:
            written.append((info, each.default_value))
    fields.required = tuple(name for name in required if name in fields.by_name)
    fields.written = tuple(written)
    return fields


def _field(descriptor: FieldDescriptor, required: bool) -> Field:
    key, value = None, descriptor
    message = descriptor.message_type
    if message is not None and message.GetOptions().map_entry:
        key = _field(message.fields_by_name["key"], False)
        value = message.fields_by_name["value"]
    enum = value.enum_type
    return Field(
        name=descriptor.name,
        number=descriptor.number,
        type=value.type,
        repeated=is_repeated(descriptor) and key is None,
        required=required,
        key=key,
        bounds=_INTEGERS.get(value.cpp_type),
        enum_names={v.number: v.name for v in enum.values} if enum is not None else {},
        enum_numbers={v.name: v.number for v in enum.values} if enum is not None else {},
        message=value.message_type,
    )


def key_text(key: str | int) -> str:
    """Convert a protobuf map key to a JSON object key."""
    return str(key).lower() if isinstance(key, bool) else str(key)


def _parse_default(info: Field, text: str) -> Any:
    """Convert a default from `presence.DEFAULTS` to the field's type."""
    if info.type == FieldDescriptor.TYPE_BOOL:
        return text == "true"
    if info.type == FieldDescriptor.TYPE_ENUM:
        return info.enum_numbers[text]
    return int(text) if info.bounds is not None else float(text)


__all__ = ["OURS", "Field", "Fields", "fields_of", "key_text"]
