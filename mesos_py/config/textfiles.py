"""Read text files that users write: configuration, credentials, schedules."""

from __future__ import annotations

import codecs
import json
import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from mesos_py.config.document_limits import (
    MAX_DEPTH,
    MAX_JSON_ITEMS,
    TOO_DEEP,
    json_excess,
    toml_excess,
)
from mesos_py.errors import InvalidValue

MAX_BYTES: Final = 16 * 2**20


def read_text(field: str, path: str | os.PathLike[str], *, max_bytes: int = MAX_BYTES) -> str:
    """Read a file or pipe of at most `max_bytes` and decode it with `decode_text`.

    Raises InvalidValue naming `field` and the path, never the content.
    """
    return decode_text(field, read_bytes(field, path, max_bytes=max_bytes), source=os.fspath(path))


def read_bytes(field: str, path: str | os.PathLike[str], *, max_bytes: int = MAX_BYTES) -> bytes:
    """Read a file or pipe like `read_text`, without decoding it."""
    name = os.fspath(path)
    try:
        with Path(name).open("rb") as file:
            data = file.read(max_bytes + 1)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise InvalidValue(field, name, f"cannot be read: {reason}") from error
    return _within(max_bytes, field, name, data)


def read_argument(field: str, argument: str, *, max_bytes: int = MAX_BYTES) -> bytes:
    """Read the file that a command-line argument names, or stdin for "-", like `read_bytes`."""
    if argument != "-":
        return read_bytes(field, argument, max_bytes=max_bytes)
    return _within(max_bytes, field, argument, sys.stdin.buffer.read(max_bytes + 1))


def _within(max_bytes: int, field: str, name: str, data: bytes) -> bytes:
    if len(data) > max_bytes:
        raise InvalidValue(field, name, f"is larger than {max_bytes} bytes")
    return data


def expand_file_uri(field: str, value: str) -> str:
    """Return the stripped content of the file if `value` is file://PATH, else `value`."""
    if not value.startswith("file://"):
        return value
    return read_text(field, value.removeprefix("file://")).strip()


def decode(data: bytes, errors: str = "strict") -> str:
    """Decode UTF-8, or the encoding that a byte order mark names. Raises UnicodeDecodeError.

    `errors` names the handler for invalid UTF-8. Invalid UTF-16 or UTF-32 is always an error.
    """
    encoding = json.detect_encoding(data)
    # Other results, such as "utf-16-le", are guesses from null bytes, which binary files have too.
    if encoding in ("utf-16", "utf-32"):
        return data.decode(encoding)
    return data.decode("utf-8-sig", errors)


def decode_text(field: str, data: bytes, *, source: str, errors: str = "strict") -> str:
    """Decode a file like `decode`, and convert line ends to LF. Raises InvalidValue."""
    try:
        text = decode(data, errors)
    except UnicodeDecodeError as error:
        # The decoder of UTF-8 counts from the end of the byte order mark.
        position = error.start + len(data) - len(error.object)
        reason = f"cannot be read: invalid {error.encoding.upper()} at byte {position}"
        raise InvalidValue(field, source, reason) from None
    if not text and data.removeprefix(codecs.BOM_UTF8):
        raise InvalidValue(field, source, "cannot be read: only a byte order mark")
    if "\0" in text:
        raise InvalidValue(field, source, "cannot be read: contains a null character")
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def parse_json(
    field: str, text: str, *, source: str | None = None, max_items: int = MAX_JSON_ITEMS
) -> Any:
    """Parse JSON within the limits of `document_limits`.

    Raises InvalidValue, which shows `source` (a file name) instead of the text if given.
    """
    return _parse(field, text, source, "JSON", json.loads, partial(json_excess, limit=max_items))


def parse_json_with_repeats(
    field: str, text: str, *, source: str | None = None, max_items: int = MAX_JSON_ITEMS
) -> tuple[Any, list[str]]:
    """Parse JSON like `parse_json`, and also return the keys that are duplicated in an object.

    The last value of a repeated key is kept.
    """
    repeated: dict[str, None] = {}

    def to_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for key, value in pairs:
            if key in found:
                repeated[key] = None
            found[key] = value
        return found

    loads = partial(json.loads, object_pairs_hook=to_dict)
    content = _parse(field, text, source, "JSON", loads, partial(json_excess, limit=max_items))
    return content, list(repeated)


def parse_strict_json(
    field: str, text: str, *, source: str, max_items: int = MAX_JSON_ITEMS
) -> Any:
    """Parse JSON like `parse_json`, but refuse a repeated key instead of dropping a value."""
    content, repeated = parse_json_with_repeats(field, text, source=source, max_items=max_items)
    if repeated:
        raise InvalidValue(field, source, f"has the key {repeated[0]!r} twice")
    return content


def parse_toml(
    field: str, text: str, *, source: str | None = None, parse_float: Callable[[str], Any] = float
) -> dict[str, Any]:
    """Parse TOML, with the same kind of limits and errors as `parse_json`."""
    import tomllib

    loads = partial(tomllib.loads, parse_float=parse_float)
    return dict(_parse(field, text, source, "TOML", loads, toml_excess))


def _parse(
    field: str,
    text: str,
    source: str | None,
    language: str,
    loads: Callable[[str], Any],
    excess: Callable[[str], str | None],
) -> Any:
    shown = text if source is None else source
    if reason := excess(text):
        raise InvalidValue(field, shown, reason)
    try:
        content = loads(text.removeprefix("\ufeff"))
        _check_depth(content)
    except RecursionError:
        raise InvalidValue(field, shown, TOO_DEEP) from None
    except ValueError as error:
        from mesos_py.config.syntax_hints import explain

        reason = f"is not valid {language}: {explain(text, error)}"
        raise InvalidValue(field, shown, reason) from None
    return content


def _check_depth(content: object, depth: int = 1) -> None:
    if isinstance(content, (dict, list)):
        if depth > MAX_DEPTH:
            raise RecursionError
        for item in content.values() if isinstance(content, dict) else content:
            _check_depth(item, depth + 1)
