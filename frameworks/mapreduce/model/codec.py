"""JSON encoding and decoding of MapReduce records."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from frameworks.mapreduce.model.messages import FromWorker, ToWorker
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, check_format

# Version of the journal, state files and messages. Field names and tags are part of the format.
FORMAT: Final = 1


class _Versioned(msgspec.Struct):
    format: object = 1


def encode(record: msgspec.Struct) -> bytes:
    """Encode a message or journal entry. It has no version field, which means version 1."""
    return msgspec.json.encode(record)


def encode_versioned(record: msgspec.Struct) -> bytes:
    """Encode a record for a state file, with the format version."""
    return msgspec.json.encode({FORMAT_KEY: FORMAT, **msgspec.to_builtins(record)})


def check_version(data: bytes, source: str) -> None:
    """Raise UnsupportedFormat if `data` is a JSON object in a newer format."""
    try:
        version = msgspec.json.decode(data, type=_Versioned).format
    except msgspec.MsgspecError:
        return  # The caller reports malformed data.
    check_format(source, version, FORMAT)


def decode[T: msgspec.Struct](kind: type[T], data: bytes, what: str) -> T:
    """Decode a record of type `kind`. Raises InvalidValue naming `what` and the bad field."""
    found: T = _decode(kind, data, what)
    return found


def from_worker(data: bytes) -> FromWorker:
    """Decode a message sent by a worker. Raises InvalidValue."""
    found: FromWorker = _decode(FromWorker, data, "worker message")
    return found


def to_worker(data: bytes) -> ToWorker:
    """Decode a message sent by the tracker. Raises InvalidValue."""
    found: ToWorker = _decode(ToWorker, data, "tracker message")
    return found


def _decode(kind: Any, data: bytes, what: str) -> Any:
    check_version(data, what)
    try:
        return msgspec.json.decode(data, type=kind)
    except msgspec.MsgspecError as error:
        raise InvalidValue(what, data[:100], str(error)) from None
