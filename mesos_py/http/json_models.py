"""JSON models shared by the v0 endpoints of the master and the agent.

Key names, nesting and always-present keys follow Apache Mesos 1.11.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from google.protobuf.message import Message

from mesos_py.resources import Resources
from mesos_py.resources import ranges as rng
from mesos_py.resources.reservation_keys import is_reserved, put_both_forms, role_of
from mesos_py.v1 import types_pb2 as pb

type Shape = dict[str, Any]
# Converts a message to JSON-compatible values.
type AsJson = Callable[[Message], Any]

# Clients expect these keys even when the quantity is zero.
_ALWAYS: Final = {"cpus": 0.0, "gpus": 0.0, "mem": 0.0, "disk": 0.0}


# --- Resources -----------------------------------------------------------------------------------


def amounts(*bundles: Resources) -> Shape:
    """Sum resources, ignoring reservations. Scalars become numbers and other types strings.

    Ranges and sets are merged, because those of different agents can overlap.
    """
    scalars = dict.fromkeys(_ALWAYS, 0)
    spans: dict[str, rng.Ranges] = {}
    items: dict[str, frozenset[str]] = {}
    # Thousands of tasks share a few `Resources` objects.
    counts = Counter(map(id, bundles))
    for bundle in {id(each): each for each in bundles}.values():
        count, each = counts[id(bundle)], bundle.plain
        for name, milli in each.scalars.items():
            scalars[name] = scalars.get(name, 0) + milli * count
        for name, ranges in each.ranges.items():
            spans[name] = rng.union(spans.get(name, ()), ranges)
        for name, members in each.sets.items():
            items[name] = items.get(name, frozenset()) | members
    return Resources(scalars, spans, items).to_json() | {
        name: 0.0 for name in _ALWAYS if not scalars[name]
    }


def reserved_amounts(*bundles: Resources) -> Shape:
    """Sum the reserved resources by role."""
    result: dict[str, list[Resources]] = {}
    for each in bundles:
        for role, bundle in reserved_by_role(each).items():
            result.setdefault(role, []).append(bundle)
    return {role: amounts(*parts) for role, parts in result.items()}


def reserved_by_role(bundle: Resources) -> dict[str, Resources]:
    if not bundle.has_reserved:
        return {}
    names: dict[str, list[str]] = {}
    for name in filter(is_reserved, bundle.names()):
        names.setdefault(role_of(name), []).append(name)
    return {role: bundle.select(names[role]) for role in sorted(names)}


def in_full(bundle: Resources, as_json: AsJson) -> list[Any]:
    """Convert resources to JSON `Resource` messages with both reservation formats."""
    result = []
    for each in bundle.to_proto():
        message = pb.Resource()
        message.CopyFrom(each)
        put_both_forms(message)
        result.append(as_json(message))
    return result


def attributes(given: Iterable[pb.Attribute]) -> Shape:
    """Return attribute values by name: numbers for scalars and strings for other types."""
    return {each.name: _attribute(each) for each in given}


def _attribute(attribute: pb.Attribute) -> float | str:
    if attribute.type == pb.Value.SCALAR:
        return attribute.scalar.value
    if attribute.type == pb.Value.RANGES:
        return rng.text(tuple((each.begin, each.end) for each in attribute.ranges.range))
    if attribute.type == pb.Value.SET:
        return "{" + ", ".join(attribute.set.item) + "}"
    return attribute.text.value


def labels(given: pb.Labels) -> list[Shape]:
    return [
        {"key": each.key, "value": each.value} if each.HasField("value") else {"key": each.key}
        for each in given.labels
    ]


def status(given: pb.TaskStatus, as_json: AsJson) -> Shape:
    """Convert a task status, omitting the message and reason as Mesos does."""
    result: Shape = {"state": pb.TaskState.Name(given.state), "timestamp": given.timestamp}
    if given.HasField("labels"):
        result["labels"] = labels(given.labels)
    if given.HasField("container_status"):
        result["container_status"] = container = as_json(given.container_status)
        # Only /containers exposes the pid.
        container.pop("executor_pid", None)
    if given.HasField("healthy"):
        result["healthy"] = given.healthy
    return result


def agent_pid(info: pb.AgentInfo) -> str:
    """Return the agent's libprocess PID, such as `slave(1)@10.0.0.1:5051`."""
    return f"slave(1)@{info.ip or info.hostname}:{http_port(info)}"


def http_port(info: pb.AgentInfo) -> int:
    """Return the agent's HTTP port."""
    return info.http_port if info.HasField("http_port") else info.port


# --- Serialization -------------------------------------------------------------------------------


def text(shape: Any) -> str:
    """Serialize a value as compact ASCII JSON."""
    return json.dumps(shape, separators=(",", ":"))


def joined(head: Shape, lists: Mapping[str, Iterable[str]]) -> str:
    """Serialize one JSON object from `head` and lists of already serialized entries."""
    return "".join(pieces(head, lists))


def pieces(head: Shape, lists: Mapping[str, Iterable[str | list[str]]]) -> list[str]:
    """Serialize like `joined`, but return fragments. Entries may also be lists of fragments."""
    result = ["{"]
    if head:
        result.append(text(head)[1:-1])
    for name, entries in lists.items():
        result.append(f'{"," if len(result) > 1 else ""}"{name}":[')
        needs_comma = False
        for entry in entries:
            if needs_comma:
                result.append(",")
            needs_comma = True
            if isinstance(entry, str):
                result.append(entry)
            else:
                result += entry
        result.append("]")
    result.append("}")
    return result


__all__ = [
    "AsJson",
    "Shape",
    "agent_pid",
    "amounts",
    "attributes",
    "http_port",
    "in_full",
    "joined",
    "labels",
    "pieces",
    "reserved_amounts",
    "reserved_by_role",
    "status",
    "text",
]
