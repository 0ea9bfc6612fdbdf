"""Serialize the events that every task causes, without building protobuf messages.

Building and serializing a message costs several times as much as joining encoded fields, and fields
that rarely change are encoded only once. Each function returns what `SerializeToString` would,
except for the order of fields.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Final

from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import put_older_form
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

_MAX_CACHED_RESOURCES: Final = 1024
_MAX_CACHED_BYTES: Final = 4096
# For values shorter than this, the protobuf tag and length bytes come from a precomputed table.
_MAX_SHORT_BYTES: Final = 512


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


class Field:
    """An encoder for one length-delimited protobuf field: a string, bytes or a message."""

    def __init__(self, number: int) -> None:
        self._tag = _varint(number << 3 | 2)
        self._heads = [self.head(size) for size in range(_MAX_SHORT_BYTES)]

    def head(self, size: int) -> bytes:
        """Return the tag and length that precede a value of this size."""
        return self._tag + _varint(size)

    def of(self, data: bytes) -> bytes:
        """Encode the field with the value `data`."""
        size = len(data)
        return (self._heads[size] if size < _MAX_SHORT_BYTES else self.head(size)) + data


class IdField:
    """The encoder of a field whose type is an ID, such as `TaskID`."""

    def __init__(self, number: int) -> None:
        self._field = field = Field(number)
        inner = map(_ID_VALUE.head, range(_MAX_SHORT_BYTES))
        self._heads = [field.head(len(head) + size) + head for size, head in enumerate(inner)]

    def of(self, text: str) -> bytes:
        """Encode the field with the ID `text`."""
        data = text.encode()
        if len(data) < _MAX_SHORT_BYTES:
            return self._heads[len(data)] + data
        return self._field.of(_ID_VALUE.of(data))


_AgentEvent = agent_pb2.Event
_ID_VALUE: Final = Field(pb.TaskID.VALUE_FIELD_NUMBER)

# --- To agents -----------------------------------------------------------------------------------

_ACKNOWLEDGE_TYPE: Final = _AgentEvent(type=_AgentEvent.ACKNOWLEDGE).SerializeToString()
_ACKNOWLEDGE: Final = Field(_AgentEvent.ACKNOWLEDGE_FIELD_NUMBER)
_ACK_FRAMEWORK: Final = IdField(_AgentEvent.Acknowledge.FRAMEWORK_ID_FIELD_NUMBER)
_ACK_TASK: Final = IdField(_AgentEvent.Acknowledge.TASK_ID_FIELD_NUMBER)
_ACK_UUID: Final = Field(_AgentEvent.Acknowledge.UUID_FIELD_NUMBER)


def acknowledge(framework_id: str, task_id: str, uuid: bytes) -> bytes:
    """Encode an agent's ACKNOWLEDGE event."""
    body = _ACK_FRAMEWORK.of(framework_id) + _ACK_TASK.of(task_id) + _ACK_UUID.of(uuid)
    return _ACKNOWLEDGE_TYPE + _ACKNOWLEDGE.of(body)


_RUN_TASKS_TYPE: Final = _AgentEvent(type=_AgentEvent.RUN_TASKS).SerializeToString()
_RUN_TASKS: Final = Field(_AgentEvent.RUN_TASKS_FIELD_NUMBER)
_RUN_FRAMEWORK: Final = Field(_AgentEvent.RunTasks.FRAMEWORK_INFO_FIELD_NUMBER)
_RUN_TASK: Final = Field(_AgentEvent.RunTasks.TASKS_FIELD_NUMBER)
_DOUBLE: Final = struct.Struct("<d")
_RUN_TIME: Final = _AgentEvent.RunTasks(launched_time=1).SerializeToString()[: -_DOUBLE.size]


def run_tasks(
    framework_info: bytes,
    tasks: list[pb.TaskInfo],
    new_executors: list[str],
    group: bool,
    launched_s: float,
) -> bytes:
    """Encode an agent's RUN_TASKS event, given the serialized FrameworkInfo."""
    parts = [_RUN_TASK.of(task.SerializeToString()) for task in tasks]
    parts.append(_RUN_FRAMEWORK.of(framework_info))
    if launched_s:
        parts.append(_RUN_TIME + _DOUBLE.pack(launched_s))
    if new_executors or group:
        executors = [pb.ExecutorID(value=executor_id) for executor_id in new_executors]
        parts.append(_AgentEvent.RunTasks(new_executors=executors, group=group).SerializeToString())
    body = b"".join(parts)
    return _RUN_TASKS_TYPE + _RUN_TASKS.of(body)


_PING_TYPE: Final = _AgentEvent(type=_AgentEvent.PING).SerializeToString()
_PING: Final = Field(_AgentEvent.PING_FIELD_NUMBER)
_PING_SEQUENCE: Final = _varint(_AgentEvent.Ping.SEQUENCE_FIELD_NUMBER << 3)


@lru_cache(maxsize=1024)
def ping(sequence: int) -> bytes:
    """Encode an agent's PING event."""
    body = _PING_SEQUENCE + _varint(sequence)
    return _PING_TYPE + _PING.of(body)


# --- To frameworks -------------------------------------------------------------------------------

_UPDATE_TYPE: Final = sched.Event(type=sched.Event.UPDATE).SerializeToString()
_UPDATE: Final = Field(sched.Event.UPDATE_FIELD_NUMBER)
_STATUS: Final = Field(sched.Event.Update.STATUS_FIELD_NUMBER)


def update(status: bytes) -> bytes:
    """Encode a framework's UPDATE event, given the serialized TaskStatus."""
    return _UPDATE_TYPE + _UPDATE.of(_STATUS.of(status))


_OFFERS_TYPE: Final = sched.Event(type=sched.Event.OFFERS).SerializeToString()
_OFFERS: Final = Field(sched.Event.OFFERS_FIELD_NUMBER)
_OFFER: Final = Field(sched.Event.Offers.OFFERS_FIELD_NUMBER)
_OFFER_ID: Final = IdField(pb.Offer.ID_FIELD_NUMBER)
_OFFER_FRAMEWORK: Final = IdField(pb.Offer.FRAMEWORK_ID_FIELD_NUMBER)


def offers(encoded: list[bytes]) -> bytes:
    """Encode a framework's OFFERS event, given the serialized offers."""
    body = b"".join([_OFFER.of(each) for each in encoded])
    return _OFFERS_TYPE + _OFFERS.of(body)


def offer(offer_id: str, framework_id: str, agent_fields: bytes, resource_fields: bytes) -> bytes:
    """Encode an Offer from the results of `offer_agent_fields` and `offer_resource_fields`."""
    return (
        _OFFER_ID.of(offer_id) + _OFFER_FRAMEWORK.of(framework_id) + agent_fields + resource_fields
    )


def offer_agent_fields(agent_id: str, info: pb.AgentInfo) -> bytes:
    """Encode the fields that all offers of an agent share."""
    message = pb.Offer(hostname=info.hostname, attributes=info.attributes)
    message.agent_id.value = agent_id
    if info.HasField("domain"):
        message.domain.CopyFrom(info.domain)
    return message.SerializeToString()


# Keyed by identity, because hashing `Resources` is slow. The entry keeps that identity in use.
_resource_fields: Final[dict[tuple[int, str | None, bool], tuple[Resources, bytes]]] = {}


def offer_resource_fields(resources: Resources, role: str | None, refines: bool) -> bytes:
    """Encode an offer's resources, allocated to `role` unless it is None.

    Reservations use the older format unless the framework `refines` them.
    """
    key = id(resources), role, refines
    known = _resource_fields.get(key)
    if known is not None:
        return known[1]
    message = pb.Offer(resources=resources.to_proto())
    if role is not None:
        message.allocation_info.role = role
        for resource in message.resources:
            resource.allocation_info.role = role
    if resources.has_reserved and not refines:
        for resource in message.resources:
            put_older_form(resource)
    encoded = message.SerializeToString()
    if len(encoded) < _MAX_CACHED_BYTES:
        if len(_resource_fields) >= _MAX_CACHED_RESOURCES:
            _resource_fields.clear()
        _resource_fields[key] = resources, encoded
    return encoded
