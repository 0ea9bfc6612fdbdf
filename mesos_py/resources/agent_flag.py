"""Parse the `--resources` value of `mesos-py agent` and `mesos-py local`."""

from __future__ import annotations

import re

from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.http import jsonpb
from mesos_py.resources.reservation_keys import key_from, plain_name
from mesos_py.resources.scalars import MAX_TEXT
from mesos_py.resources.vector import Resources, is_nothing
from mesos_py.v1 import types_pb2 as pb

_WITHOUT_ROLE = re.compile(r"(^|;)([^(:;]+):")


def parse(text: str, default_role: str = "*") -> tuple[set[str], Resources]:
    """Return the names that are given as zero or empty, and the other resources.

    `text` is "cpus:4;cpus(ads):2" or a JSON list. Items without a role get `default_role`.
    Repeated items are added up, as in Mesos. Raises InvalidResources.
    """
    if text.lstrip().startswith("["):
        return _parse_json(text, default_role)
    if len(text) > MAX_TEXT:
        raise InvalidResources("resources", text, f"is longer than {MAX_TEXT} characters")
    if default_role != "*":
        text = _WITHOUT_ROLE.sub(lambda item: f"{item[1]}{item[2]}({default_role}):", text)
    absent, given = _split_empty(text)
    items = [Resources.parse_reserved(item, "resources") for item in given]
    return absent, Resources.from_proto("resources", [r for item in items for r in item.to_proto()])


def _parse_json(text: str, default_role: str) -> tuple[set[str], Resources]:
    """Parse a JSON list into the names of empty resources and the remaining resources."""
    try:
        request = jsonpb.loads(
            pb.Request, b'{"resources":' + text.encode(errors="surrogateescape") + b"}", "resources"
        )
    except InvalidValue as error:
        raise InvalidResources(error.field, error.value, error.reason) from None
    absent = {each.name for each in request.resources if is_nothing(each)}
    non_empty = [each for each in request.resources if not is_nothing(each)]
    for each in non_empty:
        if default_role != "*" and not each.HasField("role") and not each.reservations:
            each.role = default_role
    return absent, Resources.from_proto("resources", non_empty)


# Greedy: the role may hold parentheses.
_EMPTY_ITEM = re.compile(
    r"\s*(?P<name>[A-Za-z][A-Za-z0-9_.-]*)\s*(\((?P<role>.*)\))?\s*:\s*"
    r"(0+(\.0*)?|\[\s*\]|\{\s*\})\s*"
)


def _split_empty(text: str) -> tuple[set[str], list[str]]:
    """Split a resource string into the names of empty resources and the remaining items."""
    absent: set[str] = set()
    items: list[str] = []
    for item in filter(str.strip, text.split(";")):
        match = _EMPTY_ITEM.fullmatch(item)
        if match is None:
            items.append(item)
            continue
        name, role = match["name"], match["role"]
        key = name
        if role is not None:
            key = key_from(f"resources.{name}", pb.Resource(name=name, role=role))
        absent.add(key)
    return {plain_name(key) for key in absent}, items
