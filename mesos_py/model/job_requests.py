"""The JSON encoding of jobs API requests, replies and errors."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from mesos_py import errors
from mesos_py.http.error_responses import status_of
from mesos_py.v1.jobs_pb2 import Request, Response

PREFIX: Final = "/jobs/v1"
# The label that holds the name of the task's job.
JOB_LABEL: Final = "mesos_py.job"
MAX_BODY_BYTES: Final = 1024 * 1024
# The query parameter that makes a request a long poll.
AFTER: Final = "after"
LONG_POLL_S: Final = 30.0

_CLASSES: Final = {
    each.code: each
    for each in vars(errors).values()
    if isinstance(each, type) and issubclass(each, errors.MesosPyError) and "code" in vars(each)
}


def make_request(
    method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
) -> Request:
    """Build a request for a path below PREFIX. Raises InvalidValue."""
    try:
        data = b"" if body is None else json.dumps(body, separators=(",", ":")).encode()
    except (TypeError, ValueError) as error:
        raise errors.InvalidValue("body", "", f"cannot be sent as JSON: {error}") from None
    return raw_request(method, PREFIX + path, query or {}, data)


def raw_request(method: str, path: str, query: Mapping[str, str], body: bytes) -> Request:
    """Build a request for a full path. Raises InvalidValue."""
    for field, text in (("path", path), *(("query", f"{k}={v}") for k, v in query.items())):
        try:
            text.encode()
        except UnicodeEncodeError:
            raise errors.InvalidValue(field, text, "is not valid UTF-8") from None
    return Request(method=method, path=path, query=query, body=body)


def json_response(content: object, status: int = 200) -> Response:
    """Encode a reply."""
    return Response(status=status, body=json.dumps(content, separators=(",", ":")).encode())


def error_response(error: errors.MesosPyError) -> Response:
    """Encode an error so that `content_of` raises it again."""
    content: dict[str, object] = {"code": error.code, "message": error.message}
    for name in _arguments(type(error)):
        content[name] = getattr(error, name)
    if isinstance(error, errors.InvalidValue):
        content["value"] = _plain(error.value)
    return json_response(content, status_of(error))


def content_of(response: Response) -> Any:
    """Decode a reply, or raise the MesosPyError that it holds."""
    content = json.loads(response.body)
    if response.status < 400:
        return content
    kind = _CLASSES.get(content["code"], errors.MesosPyError)
    error = kind(*(content[name] for name in _arguments(kind) or ("message",)))
    # Use the server's message unchanged. The exception's constructor could format it differently,
    # by quoting a value that the server converted to a string.
    error.message, error.args = content["message"], (content["message"],)
    raise error


def _arguments(kind: type[errors.MesosPyError]) -> tuple[str, ...]:
    if issubclass(kind, errors.InvalidValue):
        return "field", "value", "reason"
    return ("kind", "name", "reason") if issubclass(kind, errors.NotFound) else ()


def _plain(value: object) -> object:
    """Return `value` if it has a short JSON encoding, or else an abbreviated string form."""
    try:
        if len(json.dumps(value, allow_nan=False)) <= 200:
            return value
    except (TypeError, ValueError):
        pass
    return errors.shortened(value, 200)
