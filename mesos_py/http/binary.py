"""Protobuf encoding that is compatible with proto2 peers.

proto3 omits zero values, which proto2 peers reject for required fields. Each message type therefore
has a proto2 copy in a separate descriptor pool. The copy is used to fill in required fields on
output and to check them on input.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from functools import cache
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.descriptor import Descriptor, FileDescriptor
from google.protobuf.message import DecodeError, Message

from mesos_py.base.descriptors import is_repeated, is_required
from mesos_py.errors import InvalidValue
from mesos_py.http.presence import REQUIRED

_POOL: Final = descriptor_pool.DescriptorPool()
_ADDED: Final[set[str]] = set()
_POOL_LOCK: Final = threading.Lock()


def dumps(message: Message) -> bytes:
    """Serialize `message`, including required scalar fields that have their zero value."""
    data = message.SerializeToString()
    descriptor = _proto2_descriptor(message.DESCRIPTOR)
    if not _required_fields(descriptor):
        return data
    proto2: Any = message_factory.GetMessageClass(descriptor)()
    proto2.MergeFromString(data)
    if proto2.IsInitialized():
        return data
    _fill_required(proto2)
    # Required submessages have no default and may still be missing.
    return bytes(proto2.SerializePartialToString())


def loads[M: Message](kind: type[M], data: bytes, where: str = "body") -> M:
    """Parse a protobuf body. Raises InvalidValue if it is malformed or lacks a required field."""
    try:
        message = kind.FromString(data)
        proto2: Any = message_factory.GetMessageClass(_proto2_descriptor(kind.DESCRIPTOR))()
        proto2.MergeFromString(data)
    except DecodeError as error:
        reason = f"is not a valid {kind.DESCRIPTOR.name}: {error}"
        raise InvalidValue(where, f"{len(data)} bytes", reason) from None
    if not proto2.IsInitialized():
        raise InvalidValue(_first_missing(proto2), "", "is missing")
    return message


def _first_missing(message: Any) -> str:
    """Return the path of the first required field that an uninitialized message lacks."""
    # Protobuf's `FindInitializationErrors` can crash the process if a map of scalars precedes the
    # missing field.
    for field in message.DESCRIPTOR.fields:
        if is_required(field) and not message.HasField(field.name):
            return str(field.name)
    return next(
        f"{path}.{_first_missing(child)}"
        for path, child in _children(message)
        if isinstance(child, Message) and not child.IsInitialized()
    )


def _children(message: Any) -> Iterator[tuple[str, object]]:
    """Yield the path and value of each submessage and map value."""
    for field, value in message.ListFields():
        if field.message_type is None:
            continue
        if field.message_type.GetOptions().map_entry:
            yield from ((f'{field.name}["{key}"]', item) for key, item in value.items())
        elif is_repeated(field):
            yield from ((f"{field.name}[{index}]", item) for index, item in enumerate(value))
        else:
            yield field.name, value


def _fill_required(message: Any) -> None:
    required = _required_fields(message.DESCRIPTOR)
    filled = False
    for name, value in required.scalars:
        if not message.HasField(name):
            setattr(message, name, value)
            filled = True
    # The native check is faster than walking the submessages in Python.
    if filled and message.IsInitialized():
        return
    for name in required.one:
        if message.HasField(name):
            child = getattr(message, name)
            if not child.IsInitialized():
                _fill_required(child)
    for name in required.many:
        for item in getattr(message, name):
            _fill_required(item)
    for name in required.maps:
        for item in getattr(message, name).values():
            _fill_required(item)


class _RequiredFields:
    """The fields of a message type that may need default values filled in."""

    def __init__(self) -> None:
        self.scalars: list[tuple[str, Any]] = []
        # Message fields that contain required scalars at some depth.
        self.one: list[str] = []
        self.many: list[str] = []
        self.maps: list[str] = []

    def __bool__(self) -> bool:
        return bool(self.scalars or self.one or self.many or self.maps)


@cache
def _required_fields(descriptor: Descriptor) -> _RequiredFields:
    required = _RequiredFields()
    for field in descriptor.fields:
        message = field.message_type
        if message is None:
            if is_required(field):
                required.scalars.append((field.name, field.default_value))
        elif message.GetOptions().map_entry:
            value = message.fields_by_name["value"].message_type
            if value is not None and _has_required_scalar(value):
                required.maps.append(field.name)
        elif _has_required_scalar(message):
            (required.many if is_repeated(field) else required.one).append(field.name)
    return required


@cache
def _has_required_scalar(descriptor: Descriptor) -> bool:
    """Return whether this message type or a nested one has a required scalar."""
    seen: set[Descriptor] = set()
    stack = [descriptor]
    while stack:
        each = stack.pop()
        if each in seen:
            continue
        seen.add(each)
        for field in each.fields:
            if field.message_type is not None:
                stack.append(field.message_type)
            elif is_required(field):
                return True
    return False


# --- proto2 descriptors --------------------------------------------------------------------------


@cache
def _proto2_descriptor(descriptor: Descriptor) -> Descriptor:
    # Worker threads also serialize messages.
    with _POOL_LOCK:
        _add(descriptor.file)
    return _POOL.FindMessageTypeByName(descriptor.full_name)


def _add(file: FileDescriptor) -> None:
    if file.name in _ADDED:
        return
    _ADDED.add(file.name)
    for each in file.dependencies:
        _add(each)
    proto = descriptor_pb2.FileDescriptorProto()
    file.CopyToProto(proto)
    if file.package.startswith("mesos_py"):
        proto.syntax = "proto2"
        del proto.service[:]
        _as_proto2(proto.message_type, f"{file.package}.")
    _POOL.Add(proto)


def _as_proto2(messages: Iterable[descriptor_pb2.DescriptorProto], prefix: str) -> None:
    for message in messages:
        required = REQUIRED.get(prefix + message.name, ())
        # The synthetic oneofs of proto3 `optional` come last, so other indexes stay valid.
        synthetic = {f.oneof_index for f in message.field if f.proto3_optional}
        for field in message.field:
            if field.proto3_optional:
                field.ClearField("proto3_optional")
                field.ClearField("oneof_index")
            if field.name in required:
                field.label = descriptor_pb2.FieldDescriptorProto.LABEL_REQUIRED
        real_oneofs = [
            each for index, each in enumerate(message.oneof_decl) if index not in synthetic
        ]
        del message.oneof_decl[:]
        message.oneof_decl.extend(real_oneofs)
        _as_proto2(message.nested_type, f"{prefix}{message.name}.")


__all__ = ["dumps", "loads"]
