"""Conversion between protobuf and the Mesos JSON format, which differs from `json_format`.

Output is one line of ASCII with proto field names, 64-bit integers as numbers, bytes as base64 and
enums by name. Required and defaulted fields are always present.

Input additionally accepts what Mesos clients send: null for unset fields, quoted numbers and
booleans, exponents, and a single element in place of a list. Unknown keys are ignored.
"""

from __future__ import annotations

import base64
import binascii
import json
import math
import re
from collections.abc import Callable
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from mesos_py.errors import InvalidValue
from mesos_py.http.fields import OURS, Field, fields_of, key_text
from mesos_py.http.jsontext import text_of

MAX_DEPTH: Final = 64
_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]*)?([eE][+-]?[0-9]+)?", re.ASCII)
_INFINITE: Final = {"Infinity": math.inf, "-Infinity": -math.inf, "NaN": math.nan}
# The limit on finite values of each floating-point type.
_FLOATS: Final = {FieldDescriptor.TYPE_DOUBLE: math.inf, FieldDescriptor.TYPE_FLOAT: 3.4028235e38}


# --- Encoding ------------------------------------------------------------------------------------


def dumps(message: Message, *, ours: bool = False) -> bytes:
    """Serialize `message` as JSON. mesos-py extension fields are included only with `ours`."""
    return text_of(message, ours=ours).encode()


def as_object(message: Message, *, ours: bool = False) -> dict[str, Any]:
    """Convert `message` to a JSON-compatible dict, for embedding in a larger document."""
    return _encode(message, _plan(message.DESCRIPTOR, ours))


class _Plan:
    """Precomputed field encoders for one message type."""

    __slots__ = ("always", "writers")

    def __init__(self) -> None:
        # Field number -> (JSON key, encoder or None for no conversion).
        self.writers: dict[int, tuple[str, Callable[[Any], Any] | None]] = {}
        # Defaults to write for unset fields.
        self.always: list[tuple[str, Any]] = []


_PLANS: Final[dict[tuple[Any, bool], _Plan]] = {}


def _plan(descriptor: Any, ours: bool) -> _Plan:
    plan = _PLANS.get((descriptor, ours))
    if plan is None:
        # Register the plan before filling it, because message types can be recursive.
        plan = _PLANS[descriptor, ours] = _Plan()
        fields = fields_of(descriptor)
        for field in fields.by_number.values():
            if ours or field.number < OURS:
                plan.writers[field.number] = field.name, _writer(field, ours)
        for field, value in fields.written:
            write = _value_writer(field, ours)
            plan.always.append((field.name, value if write is None else write(value)))
    return plan


def _encode(message: Message, plan: _Plan) -> dict[str, Any]:
    writers = plan.writers
    result: dict[str, Any] = {}
    for descriptor, value in message.ListFields():
        entry = writers.get(descriptor.number)
        if entry is not None:
            name, write = entry
            result[name] = value if write is None else write(value)
    for name, value in plan.always:
        if name not in result:
            result[name] = value
    return result


def _writer(field: Field, ours: bool) -> Callable[[Any], Any] | None:
    write = _value_writer(field, ours)
    if field.repeated:
        return list if write is None else lambda items: [write(item) for item in items]
    if field.key is not None:
        if write is None:
            return lambda items: {key_text(key): items[key] for key in items}
        return lambda items: {key_text(key): write(items[key]) for key in items}
    return write


def _value_writer(field: Field, ours: bool) -> Callable[[Any], Any] | None:
    """Return the encoder for a single value of the field, or None if it needs no conversion."""
    if field.message is not None:
        plan = _plan(field.message, ours)
        return lambda message: _encode(message, plan)
    match field.type:
        case FieldDescriptor.TYPE_ENUM:
            names = field.enum_names
            # Unknown enum values from newer peers stay numeric.
            return lambda number: names.get(number, number)
        case FieldDescriptor.TYPE_BYTES:
            return lambda data: base64.b64encode(data).decode()
        case FieldDescriptor.TYPE_DOUBLE | FieldDescriptor.TYPE_FLOAT:
            return _double
    return None


def _double(value: float) -> float | str:
    if math.isfinite(value):
        return value
    return "NaN" if math.isnan(value) else ("Infinity" if value > 0 else "-Infinity")


# --- Decoding ------------------------------------------------------------------------------------


def loads[M: Message](kind: type[M], text: bytes, where: str = "body") -> M:
    """Parse JSON into a message. Raises InvalidValue naming the field and its value."""
    return from_object(kind, parsed(text, where), where)


def parsed(text: bytes, where: str = "body") -> dict[str, Any]:
    """Decode a JSON object. Raises InvalidValue for any other input."""
    try:
        content = _DECODER.decode(text.decode())
    except RecursionError:
        raise InvalidValue(where, text[:40], "is nested too deep") from None
    except ValueError as error:
        raise InvalidValue(where, text[:100], f"is not valid JSON: {error}") from None
    if not isinstance(content, dict):
        raise InvalidValue(where, text[:100], "must be a JSON object")
    return content


def from_object[M: Message](kind: type[M], content: dict[str, Any], where: str = "body") -> M:
    """Build a message from a decoded JSON object. Raises InvalidValue."""
    message = kind()
    _fill(message, content, "", 1, where)
    return message


def _reject_constant(name: str) -> float:
    raise ValueError(f"{name} must be quoted")


# Reused, because `json.loads` with options builds a decoder on every call.
_DECODER: Final = json.JSONDecoder(parse_constant=_reject_constant)


def _fill(message: Message, content: dict[str, Any], prefix: str, depth: int, where: str) -> None:
    if depth > MAX_DEPTH:
        raise InvalidValue(where, prefix, f"is nested deeper than {MAX_DEPTH}")
    fields = fields_of(message.DESCRIPTOR)
    given: set[str] = set()
    for name, value in content.items():
        field = fields.by_name.get(name)
        if field is None:
            _check_depth(value, prefix + name, depth + 1, where)
        if field is None or value is None:
            continue
        if _decode_field(message, field, value, prefix + name, depth, where):
            given.add(name)
    for name in fields.required:
        if name not in given:
            raise InvalidValue(prefix + name, "", "is missing")


def _check_depth(value: Any, path: str, depth: int, where: str) -> None:
    """Apply the nesting limit to the value of an unknown field."""
    if isinstance(value, (dict, list)):
        if depth > MAX_DEPTH:
            raise InvalidValue(where, path, f"is nested deeper than {MAX_DEPTH}")
        for item in value.values() if isinstance(value, dict) else value:
            _check_depth(item, path, depth + 1, where)


def _decode_field(
    message: Message, field: Field, value: Any, path: str, depth: int, where: str
) -> bool:
    """Set one field of `message` from its JSON value. Return False if it stays unset."""
    if field.key is not None:
        if not isinstance(value, dict):
            raise InvalidValue(path, value, "must be an object")
        _decode_map(getattr(message, field.name), field, value, path, depth, where)
    elif field.repeated:
        items = value if isinstance(value, list) else [value]
        _decode_repeated(getattr(message, field.name), field, items, path, depth, where)
    elif field.message is not None:
        child = getattr(message, field.name)
        child.SetInParent()
        _fill(child, _object(value, path), f"{path}.", depth + 1, where)
    else:
        read = _decode_scalar(field, value, path)
        if read is None:
            return False
        _set(message, field.name, read, path)
    return True


def _decode_repeated(
    target: Any, field: Field, items: list[Any], path: str, depth: int, where: str
) -> None:
    for index, item in enumerate(items):
        if item is None:
            continue
        item_path = f"{path}[{index}]"
        if field.message is not None:
            _fill(target.add(), _object(item, item_path), f"{item_path}.", depth + 1, where)
        elif (read := _decode_scalar(field, item, item_path)) is not None:
            try:
                target.append(read)
            except ValueError as error:
                raise InvalidValue(item_path, item, str(error)) from None


def _decode_map(
    target: Any, field: Field, members: dict[str, Any], path: str, depth: int, where: str
) -> None:
    assert field.key is not None
    for name, item in members.items():
        if item is None:
            continue
        item_path = f"{path}[{name}]"
        key = _decode_scalar(field.key, name, item_path)
        try:
            if field.message is not None:
                child = target[key]
                child.SetInParent()
                _fill(child, _object(item, item_path), f"{item_path}.", depth + 1, where)
            elif (read := _decode_scalar(field, item, item_path)) is not None:
                target[key] = read
        except (ValueError, UnicodeError) as error:
            raise InvalidValue(item_path, item, str(error)) from None


def _object(value: Any, path: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise InvalidValue(path, value, "must be an object")
    return value


def _set(message: Message, name: str, value: Any, path: str) -> None:
    try:
        setattr(message, name, value)
    except ValueError as error:
        # A lone surrogate cannot be encoded as UTF-8.
        raise InvalidValue(path, value, str(error)) from None


def _decode_scalar(field: Field, value: Any, path: str) -> Any:
    """Decode a scalar value. Return None for an unknown name in an optional enum field."""
    if field.bounds is not None:
        return _integer(value, path, field.bounds)
    if field.type in _FLOATS:
        return _real(value, path, _FLOATS[field.type])
    if field.type == FieldDescriptor.TYPE_BOOL:
        return _boolean(value, path)
    if not isinstance(value, str):
        expected = "an enum name" if field.type == FieldDescriptor.TYPE_ENUM else "a string"
        raise InvalidValue(path, value, f"must be {expected}")
    if field.type == FieldDescriptor.TYPE_ENUM:
        number = field.enum_numbers.get(value)
        if number is None and field.required:
            raise InvalidValue(path, value, f"must be one of {', '.join(field.enum_numbers)}")
        return number
    return _bytes(value, path) if field.type == FieldDescriptor.TYPE_BYTES else value


def _boolean(value: Any, path: str) -> bool:
    if isinstance(value, bool):
        return value
    if value in ("true", "false") and isinstance(value, str):
        return value == "true"
    raise InvalidValue(path, value, "must be true or false")


def _number(value: Any, path: str) -> float:
    if isinstance(value, str):
        if value in _INFINITE:
            return _INFINITE[value]
        if not _NUMBER.fullmatch(value):
            raise InvalidValue(path, value, "is not a number")
        return float(value)
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise InvalidValue(path, value, "must be a number")
    try:
        return float(value)
    except OverflowError:
        raise InvalidValue(path, value, "is too large") from None


def _real(value: Any, path: str, limit: float) -> float:
    number = _number(value, path)
    if limit < abs(number) < math.inf:
        raise InvalidValue(path, value, "is too large")
    return number


def _integer(value: Any, path: str, bounds: tuple[int, int]) -> int:
    """Decode an integer within `bounds`, truncating any fraction as Mesos does."""
    if isinstance(value, str) and value.removeprefix("-").isdecimal() and len(value) < 40:
        number = int(value)
    elif isinstance(value, int) and not isinstance(value, bool):
        number = value
    else:
        inexact = _number(value, path)
        if not math.isfinite(inexact):
            raise InvalidValue(path, value, "is too large")
        number = int(inexact)
    low, high = bounds
    if not low <= number <= high:
        raise InvalidValue(path, value, f"must be from {low} to {high}")
    return number


def _bytes(value: str, path: str) -> bytes:
    # Like Mesos, allow line breaks and missing padding, and stop at the first "=".
    digits = "".join(value.split()).partition("=")[0]
    try:
        return base64.b64decode(digits + "=" * (-len(digits) % 4), validate=True)
    except (binascii.Error, ValueError) as error:
        raise InvalidValue(path, value, f"is not valid base64: {error}") from None


__all__ = ["MAX_DEPTH", "as_object", "dumps", "from_object", "loads", "parsed"]
