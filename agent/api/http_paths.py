"""Parsing of `/files` URLs into sandbox locations."""

from __future__ import annotations

from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from agent.os_level import sandbox
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue

PREFIX: Final = "/files/"
LATEST: Final = sandbox.LATEST
_MAX_PATH: Final = 8192


class Location(NamedTuple):
    """A path in a sandbox. `run` is a container id or LATEST; `parts` are path components."""

    framework_id: str
    executor_id: str
    run: str
    parts: tuple[str, ...]


def parse_location(raw_path: str) -> Location:
    """Parse a percent-encoded path of the form /files/FRAMEWORK/EXECUTOR/RUN[/NAME...].

    Components are decoded separately, so %2f never acts as a separator. A trailing slash is
    ignored. Raises InvalidValue if the path is malformed or could escape the sandbox.
    """
    if len(raw_path) > _MAX_PATH:
        raise InvalidValue("path", raw_path, f"must have at most {_MAX_PATH} characters")
    if not raw_path.startswith(PREFIX):
        raise InvalidValue("path", raw_path, f"must begin with {PREFIX}")
    names = raw_path.removeprefix(PREFIX).split("/")
    if names[-1] == "":
        names.pop()
    try:
        decoded = [sandbox.check_part(_decoded(name)) for name in names]
    except ValueError:
        raise InvalidValue(
            "path", raw_path, "must not have empty parts, '.', '..' or null characters"
        ) from None
    if len(decoded) < 3:
        raise InvalidValue("path", raw_path, f"must be {PREFIX}FRAMEWORK/EXECUTOR/RUN/...")
    framework_id, executor_id, run, *parts = decoded
    check_id("framework_id", framework_id)
    check_id("executor_id", executor_id)
    check_id("run", run)
    return Location(framework_id, executor_id, run, tuple(parts))


def _decoded(name: str) -> str:
    # Preserve bytes that are not UTF-8, as os.fsdecode does.
    return unquote_to_bytes(name).decode("utf-8", "surrogateescape")


def parse_offset(text: str | None) -> int:
    """Parse a byte offset, which counts from the end if negative. Raises InvalidValue."""
    if text is None:
        return 0
    digits = text.removeprefix("-")
    if not digits.isascii() or not digits.isdigit() or len(digits) > 18:
        raise InvalidValue("offset", text, "is not an integer")
    return int(text)
