"""Python functions as mappers, combiners and reducers, and their record encoding.

```python
def mapper(line: str) -> Iterable[tuple[Key, Value]]: ...
def combiner(key: Key, values: Iterator[Value]) -> Iterable[tuple[Key, Value]]: ...
def reducer(key: Key, values: Iterator[Value]) -> Iterable[tuple[Key, Value]]: ...
```

Any callable works, typically a generator; returning None emits nothing. Each attempt runs it in a
separate process, so it may keep state between calls. `line` has no newline, and invalid UTF-8
round-trips as surrogates (PEP 383). `values` is a single-pass iterator that need not be exhausted.
stderr goes to the attempt's log.

**Keys** must be exactly str, bytes, int, float, bool, None or tuples of these. Other types and NaN
raise InvalidValue. Keys that are equal in Python, such as 1, 1.0 and True, are the same key on
every machine, and the reducer receives integral numbers as int.

**Values** may also be lists and dicts, and keep their types. Other objects are pickled.

Between functions, a record is one `key TAB value` line:

- str is written with backslash, tab and newline escaped as `\\\\`, `\\t` and `\\n`.
- bytes is escaped the same way, after the prefix `\\:`.
- Other supported types are JSON after `\\=`. An array is a tuple, `{"b": base64}` is bytes, `{"l":
  [...]}` a list and `{"d": [[key, value], ...]}` a dict.
- A pickle is base64 after `\\*`.

Keys sort by this encoding, so strings are in UTF-8 order and 10 comes before 9.

Job output and input to commands are plain text: str and bytes unchanged, other types as JSON. Only
newlines, and tabs in keys, are escaped. A None key or value is omitted with its tab. A function
that reads a command's output gets str keys and values; a line without a tab has the value "".
"""

from __future__ import annotations

import base64
import io
import json
import math
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from mesos_py.errors import InvalidValue, shown

Key = Any
Value = Any
Mapper = Callable[[str], Iterable[tuple[Key, Value]] | None]
Reducer = Callable[[Key, Iterator[Value]], Iterable[tuple[Key, Value]] | None]

_ESCAPES: Final = {"\\": "\\\\", "\t": "\\t", "\n": "\\n"}
_TABLE: Final = str.maketrans(_ESCAPES)
_JSON: Final = "\\="
_BYTES: Final = "\\:"
_PICKLE: Final = "\\*"
_OUTPUT_JSON: Final = json.JSONEncoder(ensure_ascii=False)
_COMPACT_JSON: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))
_KEY_TYPES: Final = "str, bytes, int, float, bool, None, or a tuple of these"


def packed(function: Callable[..., Any]) -> bytes:
    """Pickle a function for `Program.function`. Raises InvalidValue on failure.

    Importable functions are pickled by reference. Others are pickled by value, with their source
    for tracebacks.
    """
    if not callable(function):
        raise InvalidValue("function", function, "is not callable")
    try:
        return _pickled(function)
    except Exception as error:
        raise InvalidValue(
            "function", getattr(function, "__name__", function), f"cannot be pickled: {error}"
        ) from error


def unpacked(data: bytes) -> Callable[..., Any]:
    """Load a pickled function. Errors from importing its modules propagate."""
    from frameworks.runtime import migrate, sources

    found, texts = migrate.loads(data)
    sources.register_sources(texts)
    called: Callable[..., Any] = found
    return called


def _pickled(function: Callable[..., Any]) -> bytes:
    from frameworks.runtime import sources

    whole = io.BytesIO()
    pickler = sources.Pickler(whole)
    pickler.dump((function, sources.SourceTexts(pickler.files)))
    return whole.getvalue()


def count(group: str, name: str, amount: int = 1) -> None:
    """Increment a job counter from inside a mapper, combiner or reducer.

    Args:
        group: The counter group. Must not contain commas.
        name: The counter name.
        amount: The value to add.
    """
    sys.stderr.write(f"reporter:counter:{group},{name},{amount}\n")


def set_status(text: str) -> None:
    """Set the running task's status message, shown by `mesos-py mapreduce status`."""
    sys.stderr.write(f"reporter:status:{text}\n".replace("\n", " ").rstrip() + "\n")


# --- Between functions ---------------------------------------------------------------------------


def encoded_key(key: Key) -> bytes:
    """Encode a key canonically, without tabs or newlines. Raises InvalidValue."""
    if type(key) is str:
        return _coded_text(key, "key")
    if type(key) is bytes:
        return _text_bytes(_BYTES + _escaped(_as_text(key)), "key")
    return _text_bytes(_JSON + _json(_canonical_key(key, key)), "key")


def decoded_key(data: bytes) -> Key:
    """Decode the result of `encoded_key`. Raises InvalidValue for malformed data."""
    return _decoded(data, "key")


def encoded_value(value: Value) -> bytes:
    """Encode a value without tabs or newlines. Raises InvalidValue if it cannot be pickled."""
    if type(value) is str:
        return _coded_text(value, "value")
    if type(value) is bytes:
        return _text_bytes(_BYTES + _escaped(_as_text(value)), "value")
    if type(value) is int:
        return b"\\=%d" % value
    try:
        return _text_bytes(_JSON + _json(_plain(value)), "value")
    except _NotPlain:
        return _PICKLE.encode() + base64.b64encode(_pickled_value(value))


def decoded_value(data: bytes) -> Value:
    """Decode the result of `encoded_value`. Raises InvalidValue for malformed data."""
    return _decoded(data, "value")


# --- Plain text for commands and job output ------------------------------------------------------


def text_line(key: Key, value: Value) -> bytes:
    """Format a record as a newline-terminated line of plain text. Raises InvalidValue."""
    if key is None:
        return _format_value(value) + b"\n"
    if value is None:
        return _format_key(key) + b"\n"
    return _format_key(key) + b"\t" + _format_value(value) + b"\n"


def _format_key(key: Key) -> bytes:
    return _format(key if type(key) in (str, bytes) else _canonical_key(key, key), "key").replace(
        b"\t", b"\\t"
    )


def _format_value(value: Value) -> bytes:
    if value is None:
        return b""
    return _format(value, "value")


def _format(value: object, what: str) -> bytes:
    if type(value) is str:
        data = _text_bytes(value, what)
    elif type(value) is bytes:
        data = value
    elif type(value) is int:
        return b"%d" % value
    else:
        try:
            data = _text_bytes(_OUTPUT_JSON.encode(_to_display(value)), what)
        except TypeError:
            raise InvalidValue(
                what, value, f"a {_class(value)} cannot be written as text"
            ) from None
    return data.replace(b"\n", b"\\n") if b"\n" in data else data


def _to_display(value: object) -> object:
    """Convert a value for plain JSON output: tuples to lists and bytes to strings."""
    if type(value) is bytes:
        return _as_text(value)
    if isinstance(value, tuple | list):
        return [_to_display(part) for part in value]
    if isinstance(value, dict):
        return {
            name if isinstance(name, str) else str(name): _to_display(part)
            for name, part in value.items()
        }
    return value


# --- Helpers -------------------------------------------------------------------------------------


class _NotPlain(Exception):
    """Exception raised for a value that cannot round-trip through JSON."""


def _canonical_key(key: Key, whole: Key) -> object:
    """Convert a key to a JSON-compatible form that is identical for equal keys."""
    kind = type(key)
    if kind is str or key is None:
        return key
    if kind is bool or kind is int:
        return int(key)
    if kind is float:
        if math.isnan(key):
            raise InvalidValue(
                "key", whole, "NaN cannot be a key because it is not equal to itself"
            )
        return int(key) if key.is_integer() else key
    if kind is bytes:
        return {"b": base64.b64encode(key).decode()}
    if kind is tuple:
        return [_canonical_key(part, whole) for part in key]
    raise InvalidValue("key", whole, f"is or contains a {_class(key)}; a key must be {_KEY_TYPES}")


def _plain(value: Value) -> object:
    kind = type(value)
    if kind in (str, int, float, bool) or value is None:
        return value
    if kind is bytes:
        return {"b": base64.b64encode(value).decode()}
    if kind is tuple:
        return [_plain(part) for part in value]
    if kind is list:
        return {"l": [_plain(part) for part in value]}
    if kind is dict:
        return {"d": [[_plain(name), _plain(part)] for name, part in value.items()]}
    raise _NotPlain


def _from_plain(value: Any) -> Value:
    if isinstance(value, list):
        return tuple(_from_plain(part) for part in value)
    if isinstance(value, dict):
        ((kind, inner),) = value.items()
        if kind == "b":
            return base64.b64decode(inner)
        if kind == "l":
            return [_from_plain(part) for part in inner]
        return {_from_plain(name): _from_plain(part) for name, part in inner}
    return value


def _json(value: object) -> str:
    return _COMPACT_JSON.encode(value)


def _decoded(data: bytes, what: str) -> Any:
    if b"\\" not in data:
        return data.decode("utf-8", "surrogateescape")
    if data[:2] == b"\\=" and data[2:].isdigit():
        # Fast path for counts, the most common values.
        return int(data[2:])
    text = data.decode("utf-8", "surrogateescape")
    try:
        if text.startswith(_JSON):
            return _from_plain(json.loads(text[2:]))
        if text.startswith(_BYTES):
            return _unescaped(text[2:]).encode("utf-8", "surrogateescape")
        if text.startswith(_PICKLE):
            return _unpickled_value(base64.b64decode(text[2:], validate=True))
    except ValueError as error:
        raise InvalidValue(what, data, f"was not written by a function: {error}") from None
    return _unescaped(text)


def _pickled_value(value: Value) -> bytes:
    import cloudpickle

    try:
        data: bytes = cloudpickle.dumps(value)
    except Exception as error:
        raise InvalidValue(
            "value", value, f"a {_class(value)} cannot be pickled: {error}"
        ) from error
    return data


def _unpickled_value(data: bytes) -> Value:
    from frameworks.runtime import migrate

    return migrate.loads(data)


def _coded_text(text: str, what: str) -> bytes:
    data = _text_bytes(text, what)
    if b"\\" in data or b"\t" in data or b"\n" in data:
        return _text_bytes(text.translate(_TABLE), what)
    return data


def _escaped(text: str) -> str:
    return text.translate(_TABLE)


def _unescaped(text: str) -> str:
    # Split on escaped backslashes first, so that they cannot start another escape.
    return "\\".join(part.replace("\\t", "\t").replace("\\n", "\n") for part in text.split("\\\\"))


def _as_text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


def _text_bytes(text: str, what: str) -> bytes:
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError as error:
        raise InvalidValue(
            what, text, f"cannot be written as UTF-8: {shown(text[error.start : error.end])}"
        ) from None


def _class(value: object) -> str:
    return type(value).__qualname__
