"""Build readers that check JSON against tables of fields and report every problem.

A *reader* is a function that validates one JSON value. It returns the converted value, returns None
to omit the field, or raises InvalidValue.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final

from frameworks.jobs.marathon.convert.report import HIDDEN, Report
from mesos_py.base.spelling import did_you_mean
from mesos_py.config import fields
from mesos_py.errors import InvalidValue, shortened

type Json = dict[str, Any]
type Reader = Callable[[str, Any, Report], Any]
# Maps each field name to its reader, or to a (reader, default) pair.
type Table = Mapping[str, Reader | tuple[Reader, object]]

MAX_INT: Final = 2**31 - 1
MAX_ENTRIES: Final = 1000
REQUIRED: Final = object()
_MAX_HINTS: Final = 20
_NUMBER: Final = re.compile(r"-?([0-9]{1,20}(\.[0-9]{0,20})?|\.[0-9]{1,20})([eE][-+]?[0-9]{1,3})?")


def read(reader: Reader, where: str, value: object, report: Report) -> Any:
    """Run a reader. If it raises InvalidValue, add the error to `report` and return None."""
    try:
        return reader(where, value, report)
    except InvalidValue as error:
        report.refuse(error.field, error.value, error.reason)
        return None


def read_or_defaults(reader: Reader, value: object, report: Report) -> Json:
    """Read a whole definition. If `value` is not an object, report that and return the defaults."""
    try:
        return dict(reader("", value, report))
    except InvalidValue as error:
        report.fail("definition", error.value, error.reason)
        return dict(reader("", {}, report))


def is_empty(value: object) -> bool:
    """Return whether a value counts as absent."""
    return value in (None, "", [], {})


def compact(table: Json) -> Json:
    """Return a table without its empty values."""
    return {key: value for key, value in table.items() if not is_empty(value)}


def path(where: str, key: str) -> str:
    """Append a key to a field path, in a form that is safe to print."""
    key = shortened(key if key.isprintable() else ascii(key), 100)
    return f"{where}.{key}" if where else key


def record(table: Table, then: Reader | None = None, *, keep: Collection[str] = ()) -> Reader:
    """Return a reader for an object, which fills in defaults and passes the result to `then`.

    An empty list counts as absent, except under the keys in `keep`.
    """
    readers = {key: each[0] if isinstance(each, tuple) else each for key, each in table.items()}
    defaults = {key: each[1] for key, each in table.items() if isinstance(each, tuple)}

    def reader(where: str, value: object, report: Report) -> Any:
        found = {}
        for key, each in object_(where, value, report).items():
            if is_empty(each) and not (each == [] and key in keep):
                continue
            if key in readers:
                found[key] = read(readers[key], path(where, key), each, report)
            else:
                _refuse_unknown(where, key, each, readers, report)
        for key, default in defaults.items():
            if found.get(key) is not None:
                continue
            if default is not REQUIRED:
                found[key] = copy.deepcopy(default)
            elif None in found.values():
                # A field of this object was already rejected, which explains why the object is
                # incomplete. Do not report a second error.
                return None
            else:
                raise InvalidValue(path(where, key), None, "is required")
        found = {key: found[key] for key in table if found.get(key) is not None}
        return then(where, found, report) if then else found

    return reader


def _refuse_unknown(
    where: str, key: str, value: object, known: Collection[str], report: Report
) -> None:
    # Limit the number of "did you mean" hints, because they are slow to find and a request may hold
    # thousands of keys.
    is_searched = len(report.refusals) + len(report.warnings) < _MAX_HINTS
    hint = did_you_mean(key[:50], known, cutoff=0.75) if is_searched else ""
    if report.ignores_unknown and is_searched and not hint:
        report.warn(path(where, key), "ignored, because it is not a known field here")
    else:
        report.refuse(path(where, key), _masked(value), f"is not a known field here{hint}")


def _masked(value: object) -> object:
    return value if isinstance(value, dict | list | bool | None) else HIDDEN


def object_(where: str, value: object, _: Report) -> Json:
    """Read a JSON object without validating its fields."""
    found = fields.json_object(where, _masked(value))
    if len(found) > MAX_ENTRIES:
        raise InvalidValue(where, f"{len(found)} keys", f"must have at most {MAX_ENTRIES}")
    return found


def list_of(item: Reader, limit: int = MAX_ENTRIES) -> Reader:
    """Return a reader for a list, which omits the entries that the reader `item` rejects."""

    def reader(where: str, value: object, report: Report) -> list[Any]:
        entries = fields.array(where, _masked(value), limit)
        found = (read(item, f"{where}[{i}]", each, report) for i, each in enumerate(entries))
        return [each for each in found if each is not None]

    return reader


def map_of(item: Reader) -> Reader:
    """Return a reader for an object with arbitrary keys. Empty strings are kept as values."""

    def reader(where: str, value: object, report: Report) -> Json:
        found = {}
        for key, each in object_(where, value, report).items():
            if not fields.is_name(key):
                report.refuse(path(where, key), key, "is not a valid name")
            elif each is not None:
                found[key] = read(item, path(where, key), each, report)
        return {key: each for key, each in found.items() if each is not None}

    return reader


def text(where: str, value: object, _: Report) -> str:
    """Read a string, or convert an integer or boolean to a string.

    Floats are rejected because their original text is lost: 1.10 would become "1.1".
    """
    try:
        return fields.text(where, str(value).lower() if isinstance(value, int) else value)
    except InvalidValue as error:
        raise InvalidValue(where, _masked(value), error.reason) from None


def boolean(where: str, value: object, _: Report) -> bool:
    """Read a boolean, which may be quoted."""
    if isinstance(value, str):
        value = {"true": True, "false": False}.get(value.lower(), value)
    return fields.boolean(where, value)


def _unquoted(value: object) -> Any:
    return float(value) if isinstance(value, str) and _NUMBER.fullmatch(value.strip()) else value


def number(high: int = MAX_INT) -> Reader:
    """Return a reader for a number from 0 to `high`, which may be quoted."""

    def reader(where: str, value: object, _: Report) -> float:
        try:
            # abs turns -0.0 into 0.0.
            return abs(fields.number(where, _unquoted(value), 0, high))
        except InvalidValue as error:
            raise InvalidValue(where, value, error.reason) from None

    return reader


def integer(low: int = 0, high: int = MAX_INT) -> Reader:
    """Return a reader for an integer, which may be quoted."""
    return lambda where, value, _: fields.integer(where, _unquoted(value), low, high)


def choice(*allowed: str, refused: Mapping[str, str] | None = None) -> Reader:
    """Return a reader that accepts one of the words in `allowed`, ignoring case.

    `refused` maps known but unsupported words to the reason for rejecting them.
    """
    reasons = refused or {}
    spellings = {word.lower(): word for word in (*allowed, *reasons)}

    def reader(where: str, value: object, _: Report) -> str:
        word = spellings.get(value.lower()) if isinstance(value, str) else None
        if word and word in reasons:
            raise InvalidValue(where, value, reasons[word])
        return fields.choice(where, word or value, *allowed)

    return reader


def warned(inner: Reader, warning: str, *defaults: object) -> Reader:
    """Wrap the reader `inner` so that it warns about any value that is not in `defaults`."""

    def reader(where: str, value: object, report: Report) -> Any:
        if (found := inner(where, value, report)) not in defaults:
            report.warn(where, warning)
        return found

    return reader


def refused(reason: str, *defaults: object) -> Reader:
    """Return a reader for an unsupported field, which rejects any value not in `defaults`."""

    def reader(where: str, value: object, _: Report) -> None:
        if value not in defaults:
            raise InvalidValue(where, _masked(value), reason)

    return reader


def read_only(_where: str, _value: object, _: Report) -> None:
    """Ignore a read-only field, which reports status from the original cluster."""


def unchanged(_where: str, value: object, _: Report) -> object:
    """Return a value unchanged, for a field that is validated later."""
    return value
