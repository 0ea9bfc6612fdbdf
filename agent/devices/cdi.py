"""Validate Container Device Interface (CDI) documents, and find their distinct devices."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from agent.core.state.device_edits import Edits, Hook, Mount, Node
from agent.core.state.device_pool import MAX_DEVICES, is_uuid
from agent.devices.flags import KIND
from mesos_py.errors import InvalidValue

# Marks a device number or file mode that the CDI file omits, to be read from the host.
UNSET: Final = -1
MAX_ENTRIES: Final = 4 * MAX_DEVICES
# Fields of `containerEdits` that are valid CDI but that the agent does not support.
_UNSUPPORTED: Final = ("intelRdt", "netDevices")
_STAGES: Final = "prestart|createRuntime|createContainer|startContainer|poststart|poststop"


@dataclass(frozen=True)
class Entry:
    """A device entry in a CDI file.

    `own` has the entry's `containerEdits`, and `shared` has those that apply to the whole file.
    """

    name: str
    own: Edits
    shared: Edits
    # Why the agent cannot apply the entry, or "".
    problem: str = ""
    # Why only tasks without an image can use the device, or "".
    image_problem: str = ""


def kind_of(document: object) -> str:
    """Return a CDI document's kind, such as "nvidia.com/gpu". Raises InvalidValue."""
    kind = document.get("kind") if isinstance(document, dict) else None
    return _text("kind", kind, KIND.pattern, "VENDOR/CLASS")


def parse(document: object) -> list[Entry]:
    """Return a CDI document's entries. Raises InvalidValue if it is invalid or unsupported."""
    fields = _fields("", document, "cdiVersion kind annotations devices containerEdits")
    _text("cdiVersion", fields.get("cdiVersion"), r"v?[01]\.\d+\.\d+", "0.x.y or 1.x.y")
    shared = _edits("containerEdits", fields.get("containerEdits", {}))

    def entry(where: str, value: object) -> Entry:
        device = _fields(where, value, "name annotations containerEdits")
        name = device.get("name")
        # YAML reads an unquoted index as a number.
        name = str(name) if type(name) is int else name
        name = _text(f"{where}.name", name, r"[A-Za-z0-9][\w.:-]{0,127}", "a CDI device name")
        edits, problem = device.get("containerEdits"), ""
        if isinstance(edits, dict):
            if used := [each for each in _UNSUPPORTED if edits.get(each)]:
                problem = f"containerEdits.{used[0]} is not supported"
            edits = {key: each for key, each in edits.items() if key not in _UNSUPPORTED}
        return Entry(name, _edits(f"{where}.containerEdits", edits), shared, problem)

    entries = _list("", fields, "devices", entry)
    if not 0 < len(entries) <= MAX_ENTRIES:
        raise InvalidValue("devices", len(entries), f"must have 1 to {MAX_ENTRIES} entries")
    return list(entries)


def distinct(entries: Iterable[Entry], resolve: Callable[[str], str]) -> list[list[Entry]]:
    """Group the entries that name the same device, with the preferred name first.

    Entries that cover several devices, such as `all`, are omitted. If a device's partitions have
    their own entries, the whole device is omitted too. `resolve` returns the canonical path of a
    device node on the host.
    """
    listed = list(entries)
    groups: dict[frozenset[str], list[Entry]] = {}
    for entry in [each for each in listed if each.name != "all"] or listed:
        paths = frozenset(resolve(node.host_path) for node in entry.own.nodes)
        groups.setdefault(paths or frozenset([entry.name]), []).append(entry)
    single = [a for a in groups if a != frozenset().union(*(b for b in groups if b < a))]
    return [
        unit
        for paths in single
        if not any(paths < other for other in single)
        for unit in _units(groups[paths])
    ]


def _units(entries: list[Entry]) -> list[list[Entry]]:
    """Group CDI entries that share the same device nodes into separately assignable devices.

    Names that differ only in a trailing number, such as "slot0" and "slot1", are separate devices.
    Any other names, such as an index and a UUID, are aliases of one device.
    """
    stems = {re.sub(r"\d+$", "#", each.name) for each in entries}
    if len(stems) == 1 and not is_uuid(entries[0].name):
        return [[each] for each in entries]
    return [sorted(entries, key=lambda each: not is_uuid(each.name))]


def _edits(where: str, value: object) -> Edits:
    fields = _fields(where, value, "env deviceNodes mounts hooks additionalGids")
    return Edits(
        nodes=_list(where, fields, "deviceNodes", _node),
        mounts=_list(where, fields, "mounts", _mount),
        env=dict(each.split("=", 1) for each in _list(where, fields, "env", _variable)),
        hooks=_list(where, fields, "hooks", _hook),
        # Drop GID 0, because CDI never grants the root group.
        groups=tuple(filter(None, _list(where, fields, "additionalGids", _number))),
    )


def _node(where: str, value: object) -> Node:
    numeric = "major minor fileMode uid gid"
    fields = _fields(where, value, f"path hostPath type permissions {numeric}")
    numbers = {n: _number(f"{where}.{n}", fields[n]) for n in numeric.split() if n in fields}
    path = _path(f"{where}.path", fields.get("path"))
    kind = _text(f"{where}.type", fields.get("type", "c"), "[bcup]", "b, c, u or p")
    access = fields.get("permissions", "rwm")
    access = _text(f"{where}.permissions", access, "[rwm]{1,3}|none", "a subset of rwm, or none")
    return Node(
        path=path,
        host_path=_path(f"{where}.hostPath", fields.get("hostPath", path)),
        type="c" if kind == "u" else kind,
        major=numbers.get("major", UNSET),
        minor=numbers.get("minor", 0),
        # A FIFO ("p") needs no permissions, because the device cgroup does not control FIFOs.
        permissions="" if access == "none" or kind == "p" else access,
        file_mode=numbers.get("fileMode", UNSET),
        uid=numbers.get("uid"),
        gid=numbers.get("gid"),
    )


def _mount(where: str, value: object) -> Mount:
    fields = _fields(where, value, "hostPath containerPath options type")
    mount = Mount(
        host_path=_text(f"{where}.hostPath", fields.get("hostPath")),
        container_path=_path(f"{where}.containerPath", fields.get("containerPath")),
        options=_list(where, fields, "options", _text),
        type=_text(f"{where}.type", fields.get("type", "")),
    )
    if mount.is_bind:
        _path(f"{where}.hostPath", mount.host_path)
    return mount


def _hook(where: str, value: object) -> Hook:
    fields = _fields(where, value, "hookName path args env timeout")
    return Hook(
        name=_text(f"{where}.hookName", fields.get("hookName"), _STAGES, f"one of {_STAGES}"),
        path=_path(f"{where}.path", fields.get("path")),
        args=_list(where, fields, "args", _text),
        env=_list(where, fields, "env", _variable),
        timeout_s=_number(f"{where}.timeout", fields.get("timeout", 0)) or None,
    )


def _fields(where: str, value: object, known: str) -> dict[str, Any]:
    """Return an object's fields, without the empty ones that Go programs write for "unset"."""
    if not isinstance(value, dict):
        raise InvalidValue(where, value, "must be an object")
    fields = {name: each for name, each in value.items() if each not in (None, "", [])}
    for name in fields:
        if name not in known.split():
            raise InvalidValue(where or "document", name, "is not a supported field")
    return fields


def _list[T](
    where: str, fields: dict[str, Any], name: str, item: Callable[[str, object], T]
) -> tuple[T, ...]:
    where, values = f"{where}.{name}".lstrip("."), fields.get(name, [])
    if not isinstance(values, list):
        raise InvalidValue(where, values, "must be a list")
    return tuple(item(f"{where}[{index}]", each) for index, each in enumerate(values))


def _text(where: str, value: object, pattern: str = ".*", what: str = "a printable string") -> str:
    if not (isinstance(value, str) and value.isprintable() and re.fullmatch(pattern, value, re.A)):
        raise InvalidValue(where, value, f"must be {what}")
    return value


def _path(where: str, value: object) -> str:
    return _text(where, value, "/.+", "an absolute path")


def _variable(where: str, value: object) -> str:
    return _text(where, value, r"[^=\s]+=.*", "NAME=VALUE")


def _number(where: str, value: object) -> int:
    if type(value) is not int or not 0 <= value < 2**31:
        raise InvalidValue(where, value, f"must be an integer from 0 to {2**31 - 1}")
    return value
