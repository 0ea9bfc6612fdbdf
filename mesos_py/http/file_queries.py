"""Query parsing and responses for `/files/browse`, `/files/read` and `/files/download`."""

from __future__ import annotations

import os
import re
from typing import Final

from aiohttp import web

from mesos_py.errors import InvalidValue

# Sixteen memory pages per response, as in Mesos.
MAX_READ_BYTES: Final = 16 * 4096

_NUMBER: Final = re.compile(r"-?[0-9]{1,18}", re.ASCII)


def path_of(request: web.Request) -> str:
    """Return the `path` query parameter, or raise InvalidValue if it is missing."""
    path = request.query.get("path", "")
    if not path:
        raise InvalidValue("path", path, "is missing: path=VALUE")
    return path


def number_of(request: web.Request, name: str) -> int | None:
    """Parse an integer query parameter, returning None if absent or -1. Raises InvalidValue."""
    text = request.query.get(name)
    if text is None:
        return None
    if not _NUMBER.fullmatch(text):
        raise InvalidValue(name, text, "is not an integer")
    number = int(text)
    if number < -1:
        raise InvalidValue(name, text, "must not be negative")
    return None if number == -1 else number


def part_of(fd: int, size: int, offset: int | None, length: int | None) -> bytes:
    """Read up to `length` bytes at `offset`, or nothing if `offset` is None. Raises OSError."""
    if offset is None or offset >= size:
        return b""
    limit = MAX_READ_BYTES if length is None else min(length, MAX_READ_BYTES)
    return os.pread(fd, limit, offset)


def shape_of(size: int, offset: int | None, data: bytes) -> dict[str, object]:
    """Build the `/files/read` response. Without an offset, it reports the file size instead."""
    # JSON cannot carry bytes, so binary content is converted lossily.
    return {
        "data": data.decode("utf-8", "replace"),
        "offset": size if offset is None else offset,
    }


__all__ = ["MAX_READ_BYTES", "number_of", "part_of", "path_of", "shape_of"]
