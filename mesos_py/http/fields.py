"""Cached field metadata for the JSON codecs, from protobuf descriptors and `presence`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from google.protobuf.descriptor import Descriptor, FieldDescriptor

from mesos_py.base.descriptors import is_repeated
from mesos_py.http.presence import DEFAULTS, REQUIRED

# Field numbers from here on are mesos-py extensions.
OURS: Final = 1000

_INTEGERS: Final[dict[int, tuple[int, int]]] = {
    FieldDescriptor.TYPE_INT32: (-(2**31), 2**31 - 1),
    FieldDescriptor.TYPE_INT64: (-(2**63), 2**63 - 1),
    FieldDescriptor.TYPE_UINT32: (0, 2**32 - 1),
    FieldDescriptor.TYPE_UINT64: (0, 2**64 - 1),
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
    # For maps: converts a JSON object key to the key type.
    key: Callable[[str], Any] | None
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


_KNOWN: Final[dict[Descriptor, Fields]] = {}


def fields_of(descriptor: Any) -> Fields:
    """Return the cached field metadata for a message descriptor."""
    known = _KNOWN.get(descriptor)
    if known is None:
        known = _KNOWN[descriptor] = _gathered(descriptor)
    return known


def _gathered(descriptor: Descriptor) -> Fields:
    required = REQUIRED.get(descriptor.full_name, ())
    defaults = DEFAULTS.get(descriptor.full_name, {})
    fields = Fields()
    written: list[tuple[Field, Any]] = []
    for each in descriptor.fields:
        made = _field(each, each.name in required)
        fields.by_name[made.name] = fields.by_number[made.number] = made
        if made.name in defaults:
            written.append((made, _value(made, defaults[made.name])))
        elif made.required and made.message is None:
            written.append((made, each.default_value))
    fields.required = tuple(name for name in required if name in fields.by_name)
    fields.written = tuple(written)
    return fields


def _field(of: FieldDescriptor, required: bool) -> Field:
    key, value = None, of
    message = of.message_type
    if message is not None and message.GetOptions().map_entry:
        key = _key(message.fields_by_name["key"])
        value = message.fields_by_name["value"]
    enum = value.enum_type
    return Field(
        name=of.name,
        number=of.number,
        type=value.type,
        repeated=is_repeated(of) and key is None,
        required=required,
        key=key,
        bounds=_INTEGERS.get(value.type),
        enum_names={v.number: v.name for v in enum.values} if enum is not None else {},
        enum_numbers={v.name: v.number for v in enum.values} if enum is not None else {},
        message=value.message_type,
    )


def _key(of: FieldDescriptor) -> Callable[[str], Any]:
    return str if of.type == FieldDescriptor.TYPE_STRING else int


def _value(of: Field, text: str) -> Any:
    """Convert a default from `presence.DEFAULTS` to the field's type."""
    if of.type == FieldDescriptor.TYPE_BOOL:
        return text == "true"
    if of.type == FieldDescriptor.TYPE_ENUM:
        return of.enum_numbers[text]
    return int(text) if of.bounds is not None else float(text)


__all__ = ["OURS", "Field", "Fields", "fields_of"]
