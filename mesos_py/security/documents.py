"""Strict parsing of JSON security files, in which an overlooked typo would grant access."""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import Any

from mesos_py.base.spelling import did_you_mean
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue


def parse_document(field: str, text: str, source: str) -> Any:
    """Parse JSON and reject duplicate keys, of which all but the last would be dropped."""

    def unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for key, value in pairs:
            if key in found:
                raise InvalidValue(field, source, f"has the key {key!r} twice")
            found[key] = value
        return found

    textfiles.parse_json(field, text, source=source)
    return json.loads(text.removeprefix("\ufeff"), object_pairs_hook=unique)


def as_object(
    field: str, value: object, known: Collection[str], required: Collection[str] = ()
) -> dict[str, Any]:
    """Return `value` if it is an object with only `known` keys and all `required` ones."""
    if not isinstance(value, dict):
        raise InvalidValue(field, value, "must be an object")
    for key in value:
        if key not in known:
            hint = did_you_mean(key.lower(), known)
            raise InvalidValue(field, key, f"is not a known key{hint}")
    for key in required:
        if key not in value:
            raise InvalidValue(f"{field}.{key}", "", "is missing")
    return value


def as_list(field: str, value: object) -> list[Any]:
    """Return `value` if it is an array."""
    if not isinstance(value, list):
        raise InvalidValue(field, value, "must be an array")
    return value


def as_text(field: str, value: object) -> str:
    """Return `value` if it is a string."""
    if not isinstance(value, str):
        raise InvalidValue(field, value, "must be a string")
    return value
