"""Validators for the values of parsed JSON and TOML documents.

Each takes the field's path and its value. It returns the value, or raises InvalidValue:

    integer("update.batch", 0, 1, 100)
    # InvalidValue: update.batch: 0: must be an integer from 1 to 100

A format that accepts other spellings converts them first, for example with `unquote_number`.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Final

from mesos_py.base.spelling import did_you_mean
from mesos_py.config import types
from mesos_py.errors import InvalidValue

_CONTROL: Final = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_DIRECTION_OVERRIDE: Final = re.compile("[\u202a-\u202e\u2066-\u2069]")
_DECIMAL: Final = re.compile(r"[+-]?(?:[0-9]{1,15}(?:\.[0-9]{1,15})?|\.[0-9]{1,15})")


# --- Other spellings -----------------------------------------------------------------------------


def unquote_number(value: object) -> object:
    """Convert a string such as "4" or "0.5" to a number, and return any other value as it is."""
    if not isinstance(value, str) or not _DECIMAL.fullmatch(value.strip()):
        return value
    return float(value) if "." in value else int(value)


def unquote_boolean(value: object) -> object:
    """Convert a string such as "true" or "no" to a Boolean, and return any other value as it is."""
    if isinstance(value, str):
        with contextlib.suppress(ValueError):
            return types.boolean.parse(value)
    return value


# --- Scalars -------------------------------------------------------------------------------------


def boolean(where: str, value: object) -> bool:
    """Validate a boolean."""
    if not isinstance(value, bool):
        raise InvalidValue(where, value, "must be true or false")
    return value


def integer(where: str, value: object, low: int, high: int, *, exact: bool = False) -> int:
    """Validate an integer within inclusive bounds. 3.0 counts as 3, unless `exact` is set."""
    if isinstance(value, float) and value.is_integer() and not exact:
        value = int(value)
    if type(value) is not int or not low <= value <= high:
        raise InvalidValue(where, value, f"must be an integer from {low} to {high}")
    return value


def number(where: str, value: object, low: float, high: float) -> float:
    """Validate an integer or a float within inclusive bounds."""
    if isinstance(value, bool) or not isinstance(value, int | float) or not low <= value <= high:
        raise InvalidValue(where, value, f"must be a number from {low:.15g} to {high:.15g}")
    return float(value)


def string(where: str, value: object) -> str:
    """Validate a string with any content."""
    if not isinstance(value, str):
        raise InvalidValue(where, value, "must be a string")
    return value


def text(where: str, value: object) -> str:
    """Validate a string that can be passed to a process."""
    given = string(where, value)
    if "\0" in given:
        raise InvalidValue(where, given, "must not contain a NUL character")
    if not given.isascii() and given != given.encode(errors="replace").decode():
        raise InvalidValue(where, given, "must be UTF-8")
    return given


def is_name(value: object) -> bool:
    """Return whether the `name` validator accepts a value."""
    return type(value) is str and value.strip() == value != "" and not _CONTROL.search(value)


def name(where: str, value: object) -> str:
    """Validate a non-empty line of text."""
    given = text(where, value)
    if not is_name(given):
        reason = "must not be empty, start or end with a space, or contain control characters"
        raise InvalidValue(where, value, reason)
    return given


def new_name(where: str, value: object) -> str:
    """Validate a `name` that other users will read, and that must not reorder the text beside it.

    Use `name` for stored records, which may predate this rule.
    """
    if found := _DIRECTION_OVERRIDE.search(given := name(where, value)):
        reason = f"must not contain U+{ord(found[0]):04X}, which changes the direction of text"
        raise InvalidValue(where, given, reason)
    return given


def choice(where: str, value: object, *allowed: str) -> str:
    """Validate one of several strings."""
    if not isinstance(value, str) or value not in allowed:
        raise InvalidValue(where, value, f"must be one of {', '.join(allowed)}")
    return value


# --- Lists ---------------------------------------------------------------------------------------


def array(where: str, value: object, limit: int | None = None) -> list[Any]:
    """Validate a list of at most `limit` entries, without looking at the entries."""
    if not isinstance(value, list):
        raise InvalidValue(where, value, "must be a list")
    if limit is not None and len(value) > limit:
        raise InvalidValue(where, f"{len(value)} entries", f"must have at most {limit}")
    return value


def items[T](
    where: str, value: object, limit: int, item: Callable[[str, object], T]
) -> tuple[T, ...]:
    """Validate a list, and each entry with `item`."""
    entries = array(where, value, limit)
    return tuple(item(f"{where}[{index}]", each) for index, each in enumerate(entries))


# --- Tables and objects --------------------------------------------------------------------------


def table(
    where: str, value: object, keys: tuple[str, ...] | None = None, prefix: str | None = None
) -> dict[str, Any]:
    """Validate a TOML table.

    If `keys` is given, any other key is an error, and the error message includes that key's value.
    """
    if not isinstance(value, dict):
        example = f", such as {{ {keys[0]} = ... }}" if keys and prefix is None else ""
        raise InvalidValue(where, value, f"must be a table of keys and values{example}")
    for key in value:
        if keys is not None and key not in keys:
            hint = did_you_mean(key.lower(), keys, cutoff=0.7) or f"; allowed: {', '.join(keys)}"
            path = f"{where}.{key}" if prefix is None else f"{prefix}{key}"
            raise InvalidValue(path, value[key], f"is not a known field{hint}")
    return value


def json_object(
    where: str, value: object, known: Collection[str] | None = None, required: Collection[str] = ()
) -> dict[str, Any]:
    """Validate a JSON object that has all `required` keys and, if `known` is given, no others.

    Unlike `table`, it never shows the value of an unknown key, which may be a secret.
    """
    if not isinstance(value, dict):
        raise InvalidValue(where, value, "must be an object")
    for key in value:
        if known is not None and key not in known:
            raise InvalidValue(where, key, f"is not a known key{did_you_mean(key.lower(), known)}")
    for key in required:
        if key not in value:
            raise InvalidValue(f"{where}.{key}", "", "is missing")
    return value


def texts(where: str, value: object) -> dict[str, str]:
    """Validate a table of strings."""
    return {name(where, k): text(f"{where}.{k}", v) for k, v in table(where, value).items()}


def refuse(given: Mapping[str, Any], keys: Iterable[str], reason: str, prefix: str = "") -> None:
    """Raise InvalidValue if a table has any of `keys`."""
    for key in keys:
        if key in given:
            raise InvalidValue(prefix + key, given[key], reason)
