"""The wire format of JSON calls on the master's gRPC port.

See docs/internals/decisions/0018-json-calls.md.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from mesos_py.v1.operator_pb2 import Response

# The TLS application protocol (ALPN) that tells these connections from gRPC connections.
PROTOCOL: Final = "mesos-py-json/1"
EXECUTE_PATH: Final = "/json/1/Execute"
JOBS_PATH: Final = "/json/1/CallJobs"
# The header that says what a reply's body holds, and its values.
KIND_HEADER: Final = "Mesos-Py-Reply"
JSON: Final = "json"
PROTOBUF: Final = "protobuf"
ERROR: Final = "error"


def object_of(response: Response) -> dict[str, Any]:
    """Convert an operator response to the JSON object that `JsonClient.execute` returns."""
    from mesos_py.http import jsonpb

    if not response.HasField("get_queue"):
        return jsonpb.as_object(response, ours=True)
    rest = type(response)(type=response.type, master_list=response.master_list)
    return object_of(rest) | {"get_queue": with_all_fields(response.get_queue)}


def with_all_fields(message: Message) -> dict[str, Any]:
    """Convert a message of queue.proto, with None for each unset field."""
    found: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.has_presence:
            is_set = message.HasField(field.name)
            value = (with_all_fields(value) if field.message_type else value) if is_set else None
        elif isinstance(value, Mapping):
            value = dict(sorted(value.items()))
        elif not isinstance(value, str | int | float):
            value = [with_all_fields(each) if field.message_type else each for each in value]
        found[field.name] = value
    return found
