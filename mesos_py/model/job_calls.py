"""The JSON encoding of jobs API calls, for clients that do not import protobuf."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from mesos_py import errors

PREFIX: Final = "/jobs/v1"
# The label that holds the name of the task's job.
JOB_LABEL: Final = "mesos_py.job"
MAX_BODY_BYTES: Final = 1024 * 1024
# The most submissions that one request can cancel or signal.
MAX_BATCH: Final = 1000
# The query parameter that makes a request a long poll.
AFTER: Final = "after"
LONG_POLL_S: Final = 30.0

_CLASSES: Final = {
    each.code: each
    for each in vars(errors).values()
    if isinstance(each, type) and issubclass(each, errors.MesosPyError) and "code" in vars(each)
}


class Call(NamedTuple):
    method: str
    path: str
    query: Mapping[str, str]
    body: bytes


class Reply(NamedTuple):
    status: int
    body: bytes


def make_call(
    method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
) -> Call:
    """Build a call for a path below PREFIX. Raises InvalidValue."""
    try:
        data = b"" if body is None else json.dumps(body, separators=(",", ":")).encode()
    except (TypeError, ValueError) as error:
        raise errors.InvalidValue("body", "", f"cannot be sent as JSON: {error}") from None
    check_text(PREFIX + path, query or {})
    return Call(method, PREFIX + path, dict(query or {}), data)


def check_text(path: str, query: Mapping[str, str]) -> None:
    """Raise InvalidValue unless the path and the query can be encoded as UTF-8."""
    for field, text in (("path", path), *(("query", f"{k}={v}") for k, v in query.items())):
        try:
            text.encode()
        except UnicodeEncodeError:
            raise errors.InvalidValue(field, text, "is not valid UTF-8") from None


def content_of(response: Reply) -> Any:
    """Decode a reply, or raise the MesosPyError that it holds."""
    content = json.loads(response.body)
    if response.status < 400:
        return content
    raise error_of(content)


def error_content(error: errors.MesosPyError) -> dict[str, object]:
    """Encode an error as a JSON object."""
    content: dict[str, object] = {"code": error.code, "message": error.message}
    for name in _arguments(type(error)):
        content[name] = getattr(error, name)
    if isinstance(error, errors.InvalidValue):
        content["value"] = _plain(error.value)
    return content


def error_of(content: Mapping[str, Any]) -> errors.MesosPyError:
    """Rebuild an error from the result of `error_content`."""
    kind = _CLASSES.get(content["code"], errors.MesosPyError)
    error = kind(*(content[name] for name in _arguments(kind) or ("message",)))
    # Use the server's message unchanged. The exception's constructor could format it differently,
    # by quoting a value that the server converted to a string.
    error.message, error.args = content["message"], (content["message"],)
    return error


def _arguments(kind: type[errors.MesosPyError]) -> tuple[str, ...]:
    """Return the constructor arguments that a reply holds for an error class."""
    if issubclass(kind, errors.InvalidValue):
        return "field", "value", "reason"
    return ("kind", "name", "reason") if issubclass(kind, errors.NotFound) else ()


def _plain(value: object) -> object:
    """Return `value` if it has a short JSON encoding, or else an abbreviated string form."""
    try:
        if len(json.dumps(value, allow_nan=False)) <= 200:
            return value
    except TypeError, ValueError:
        pass
    return errors.shortened(value, 200)
