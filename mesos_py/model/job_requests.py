"""The requests, replies and errors of the jobs API as protobuf messages."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from mesos_py import errors
from mesos_py.http.error_responses import status_of
from mesos_py.model import job_calls
from mesos_py.v1.jobs_pb2 import Request, Response

PREFIX: Final = job_calls.PREFIX
JOB_LABEL: Final = job_calls.JOB_LABEL
MAX_BODY_BYTES: Final = job_calls.MAX_BODY_BYTES
AFTER: Final = job_calls.AFTER
LONG_POLL_S: Final = job_calls.LONG_POLL_S


def make_request(
    method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
) -> Request:
    """Build a request for a path below PREFIX. Raises InvalidValue."""
    return Request(**job_calls.make_call(method, path, query, body)._asdict())


def raw_request(method: str, path: str, query: Mapping[str, str], body: bytes) -> Request:
    """Build a request for a full path. Raises InvalidValue."""
    job_calls.check_text(path, query)
    return Request(method=method, path=path, query=query, body=body)


def json_response(content: object, status: int = 200) -> Response:
    """Encode a reply."""
    return Response(status=status, body=json.dumps(content, separators=(",", ":")).encode())


def error_response(error: errors.MesosPyError) -> Response:
    """Encode an error so that `content_of` raises it again."""
    return json_response(job_calls.error_content(error), status_of(error))


def content_of(response: Response) -> Any:
    """Decode a reply, or raise the MesosPyError that it holds."""
    return job_calls.content_of(job_calls.Reply(response.status, response.body))
