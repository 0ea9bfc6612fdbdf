"""Apply the edits of the plan editor to a plan's text, keeping its comments and layout."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, MutableMapping
from typing import Any, Final

import tomlkit
from tomlkit.exceptions import TOMLKitError
from tomlkit.items import AoT

from master.allocator.plan.model import Settings
from master.console.paging import Json
from master.plans import parser
from mesos_py.config.textfiles import parse_toml
from mesos_py.errors import InvalidValue
from mesos_py.policy import is_under

MAX_EDITS: Final = 100
MAX_VALUE_CHARS: Final = 1000
_FIELDS: Final = ("action", "path", "interval", "group", "key", "value", "from", "to")


def edit(text: str, edits: object) -> str:
    """Return the text after the edits. Raises InvalidValue."""
    if not isinstance(edits, list) or len(edits) > MAX_EDITS:
        raise InvalidValue("edits", edits, f"must be a list of at most {MAX_EDITS} objects")
    if not edits:
        return text
    if grid(text) is None:
        raise InvalidValue("text", "", "has errors; correct them in the TOML view first")
    try:
        document = tomlkit.parse(text)
        for each in edits:
            fields = _fields(each)
            _ACTIONS[fields["action"]](document, fields)
        return tomlkit.dumps(document)
    except (TOMLKitError, TypeError, AttributeError) as error:
        raise InvalidValue("text", "", f"cannot be edited in the grid: {error}") from None


def _fields(given: object) -> dict[str, str]:
    if not isinstance(given, dict) or given.get("action") not in tuple(_ACTIONS):
        raise InvalidValue("edits", given, f"must have an action: {', '.join(_ACTIONS)}")
    for key, value in given.items():
        if key not in _FIELDS or not isinstance(value, str) or len(value) > MAX_VALUE_CHARS:
            reason = f"must be a known field with at most {MAX_VALUE_CHARS} characters"
            raise InvalidValue(f"edits.{key}", value, reason)
    return dict.fromkeys(_FIELDS, "") | given


def _path(row: Mapping[str, Any]) -> str:
    return str(row.get("path", "")).removeprefix("/")


def _find(document: Mapping[str, Any], kind: str, name: str) -> Any:
    for row in document.get(kind, ()):
        if name == (_path(row) if kind == "consumer" else row.get("name")):
            return row
    raise InvalidValue(kind, name, "is not in the plan")


def _append(table: MutableMapping[str, Any], key: str, row: Mapping[str, Any]) -> Any:
    """Add a row to an array in the array's own style, and return the stored row."""
    rows = table.setdefault(key, tomlkit.array())
    made = tomlkit.table() if isinstance(rows, AoT) else tomlkit.inline_table()
    made.update(row)
    rows.append(made)
    return rows[-1]


def _remove(table: MutableMapping[str, Any], key: str, unwanted: list[Any]) -> None:
    rows = table[key]
    for index in reversed(range(len(rows))):
        if any(rows[index] is each for each in unwanted):
            del rows[index]
    if not rows and key == "set":
        table[key] = tomlkit.array()


def _set(document: Any, fields: Mapping[str, str]) -> None:
    path, group, key, text = fields["path"], fields["group"], fields["key"], fields["value"].strip()
    if key not in Settings._fields:
        raise InvalidValue("edits.key", key, "is not a consumer setting")
    row = _find(document, "consumer", path)
    interval = _find(document, "interval", fields["interval"]) if fields["interval"] else None
    if interval is not None:
        rows = (
            r for r in interval.get("set", ()) if (_path(r), r.get("group", "")) == (path, group)
        )
        row = next(rows, None)
        if row is None:
            row = _append(interval, "set", {"path": path} | ({"group": group} if group else {}))
    elif group:
        row.setdefault("in", tomlkit.inline_table())
        row["in"].setdefault(group, tomlkit.inline_table())
        row = row["in"][group]
    if text:
        row[key] = _value(text)
    elif key in row:
        del row[key]
    if interval is not None and not row.keys() - {"path", "group"}:
        _remove(interval, "set", [row])


def _value(text: str) -> Any:
    """Read a cell as a TOML value or else as a string, so that 30s and 25% need no quotes."""
    with contextlib.suppress(InvalidValue, TOMLKitError):
        if list(parse_toml("value", f"value = {text}")) == ["value"] and "#" not in text:
            return tomlkit.value(text)
    return text


def _add_consumer(document: Any, fields: Mapping[str, str]) -> None:
    _append(document, "consumer", {"path": fields["path"]})


def _remove_consumer(document: Any, fields: Mapping[str, str]) -> None:
    _find(document, "consumer", fields["path"])
    for table, key in [(document, "consumer"), *((i, "set") for i in document.get("interval", ()))]:
        if unwanted := [row for row in table.get(key, ()) if is_under(_path(row), fields["path"])]:
            _remove(table, key, unwanted)


def _add_interval(document: Any, fields: Mapping[str, str]) -> None:
    document.setdefault("interval", tomlkit.aot())
    row = {"name": fields["interval"], "from": fields["from"], "to": fields["to"], "set": []}
    _append(document, "interval", row)


def _remove_interval(document: Any, fields: Mapping[str, str]) -> None:
    _remove(document, "interval", [_find(document, "interval", fields["interval"])])


_ACTIONS: Final = {
    "set": _set,
    "add-consumer": _add_consumer,
    "remove-consumer": _remove_consumer,
    "add-interval": _add_interval,
    "remove-interval": _remove_interval,
}


def grid(text: str) -> Json | None:
    """List the values of a plan as they are written, or return None if it cannot be read.

    Invalid values are included, so that the editor can show them beside their errors. A cell is
    [consumer, interval, group, values].
    """
    if len(text) > parser.MAX_BYTES:
        return None
    try:
        document = parse_toml("plan", text, source="")
        consumers, intervals = document.get("consumer", []), document.get("interval", [])
        cells = [[_path(row), "", "", _texts(row)] for row in consumers]
        for row in consumers:
            cells += ([_path(row), "", g, _texts(each)] for g, each in row.get("in", {}).items())
        for each in intervals:
            for row in each.get("set", []):
                cells.append(
                    [_path(row), str(each["name"]), str(row.get("group", "")), _texts(row)]
                )
        groups = document.get("group", [])
        return {
            "consumers": list(dict.fromkeys(map(_path, consumers))),
            "intervals": [{"name": str(each["name"]), "when": _when(each)} for each in intervals],
            "groups": [str(each["name"]) for each in groups],
            "cells": cells,
        }
    except InvalidValue, TypeError, AttributeError, KeyError:
        return None


def _texts(row: Mapping[str, Any]) -> dict[str, str]:
    return {key: _text(value) for key, value in row.items() if key in Settings._fields}


def _text(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {_literal(each)}" for key, each in value.items()) + "}"
    return value if isinstance(value, str) else _literal(value)


def _literal(value: Any) -> str:
    return _text(value) if isinstance(value, dict) else str(tomlkit.item(value).as_string())


def _when(interval: Mapping[str, Any]) -> str:
    days = interval.get("days") or interval.get("dates") or ()
    return f"{interval.get('from', '')}–{interval.get('to', '')} {' '.join(map(str, days))}".strip()
