"""A request fuzzer for the HTTP endpoints of a daemon.

The endpoints come from `Routes.paths`. A test defines an `Endpoint` for each, and fails if one is
missing.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple, Self
from urllib.parse import quote

from mesos_py.http.media import Media
from mesos_py.http.recordio import framed
from tests.kit.http.raw_http import Connection, Head, opened, request
from tests.kit.master.fuzz import WORDS

Bodies = Callable[[random.Random], bytes]

METHODS: Final = ("GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "BREW")
JSON: Final = Media.JSON.value
FORM: Final = "application/x-www-form-urlencoded"
TYPES: Final = (
    *(JSON, Media.PROTOBUF.value, "application/recordio", FORM, "text/plain", ""),
    *(
        "application/json; charset=utf-8",
        "APPLICATION/JSON",
        "multipart/form-data; boundary=x",
        "x",
    ),
)
# Optional headers and their possible values.
HEADERS: Final = {
    "Accept": (*TYPES, "*/*", "application/*;q=0", "text/html, */*;q=0.1"),
    "Message-Accept": TYPES,
    "Message-Content-Type": TYPES,
    "Mesos-Stream-Id": ("", "x", "130ae4e3-6b13-4ef4-baa9-9f2e85c3e9af"),
    "Authorization": ("Basic", "Basic eDp5", "Basic ?", "Bearer x"),
    "Accept-Encoding": ("gzip", "gzip;q=0", "br, *"),
    "If-None-Match": ("*", '"x"', 'W/"x", y'),
    "If-Modified-Since": ("Thu, 01 Jan 1970 00:00:00 GMT", "x"),
    "Range": ("bytes=0-1", "bytes=-1", "bytes=9-1", "x=1"),
    "Content-Encoding": ("gzip", "identity", "x"),
    "Expect": ("100-continue", "x"),
}
# The query parameters that endpoints read, and one that none does.
NAMES: Final = (
    *("path", "offset", "length", "jsonp", "timeout", "container_id", "level", "duration"),
    *("framework_id", "task_id", "limit", "order", "format", "slave_id", "x"),
)
VALUES: Final = (
    *WORDS,
    *("-1", "1e9", "9" * 30, "NaN", "%", "/" * 300, "5secs", "-5secs", "f(", "asc", "json"),
)
# The acceptable statuses. 501 is acceptable only where docs/reference/http-api.md documents it.
ALLOWED: Final = frozenset(
    {200, 201, 202, 206, 302, 304, 307, 400, 401, 403, 404, 405, 406, 409, 413, 415, 416, 417, 501}
)
_DOCS: Final = Path(__file__).parents[3] / "docs/reference/http-api.md"


@dataclass(frozen=True)
class Endpoint:
    """A description of nearly valid requests for an endpoint."""

    methods: tuple[str, ...] = ("GET",)
    bodies: Bodies = field(default=lambda _: b"")
    kind: str = JSON
    # Query values that are meaningful to this endpoint.
    values: tuple[str, ...] = ()
    # The weight of its own methods relative to the others.
    often: int = 4


class FuzzRequest(NamedTuple):
    """A generated request."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes | None

    def data(self) -> bytes:
        return request(self.method, self.target, self.headers, self.body)


def damaged(rng: random.Random, body: bytes) -> bytes:
    """Return the body with a few bytes changed, removed or inserted, and possibly truncated."""
    found = bytearray(body)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(found) + 1)
        found[at : at + rng.randint(0, 2)] = rng.randbytes(rng.randint(0, 3))
    return bytes(found[: rng.randrange(len(found) + 1)] if rng.random() < 0.2 else found)


def requests(
    rng: random.Random, path: str, endpoint: Endpoint, rounds: int, pool: Sequence[Endpoint]
) -> Iterator[FuzzRequest]:
    """Generate requests for a path with every method. Some bodies come from `pool`."""
    for method in METHODS:
        for _ in range(rounds * endpoint.often if method in endpoint.methods else rounds):
            kind, body = _body(rng, method, endpoint, pool)
            headers = {"Content-Type": kind} if kind is not None else {}
            for name in rng.sample(sorted(HEADERS), rng.choice((0, 0, 0, 1, 2))):
                headers[name] = rng.choice(HEADERS[name])
            yield FuzzRequest(method, _target(rng, path, endpoint), headers, body)


def _body(
    rng: random.Random, method: str, endpoint: Endpoint, pool: Sequence[Endpoint]
) -> tuple[str | None, bytes | None]:
    """Choose a Content-Type and a body. None omits either."""
    if method in ("GET", "HEAD") and rng.random() < 0.7:
        return None, None
    source = endpoint if rng.random() < 0.8 else rng.choice(pool)
    kind = source.kind if rng.random() < 0.8 else rng.choice((*TYPES, None))
    body = source.bodies(rng)
    if kind == Media.PROTOBUF.value and rng.random() < 0.5:
        body = rng.randbytes(rng.randint(0, 40))
    if kind == "application/recordio" and rng.random() < 0.5:
        body = framed(body or b"x")
    return kind, damaged(rng, body) if rng.random() < 0.5 else body


def _target(rng: random.Random, path: str, endpoint: Endpoint) -> str:
    below = rng.choice(("", "", "", "", "/", "/x", "//", "/%00", "/..", "/%2e%2e/x", ";x"))
    values = (*VALUES, *endpoint.values * 4)
    pairs = [
        f"{rng.choice(NAMES)}={quote(rng.choice(values), errors='replace')}"
        for _ in range(rng.choice((0, 1, 1, 2, 3)))
    ]
    broken = rng.choice(("", "", "", "", "&", "%", "&=&", "#x", "&path=%ff", "?"))
    return f"{path}{below}?{'&'.join(pairs)}{broken}" if pairs or broken else f"{path}{below}"


class Client:
    """A client that reuses its connection while it can, and then reconnects."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._held: Connection | None = None

    async def ask(self, fuzz_request: FuzzRequest) -> tuple[Head, bytes]:
        """Send a request and return the response. The body of a stream is not read."""
        if self._held is None:
            self._held = await opened(self._port)
        head = await _head(self._held, fuzz_request)
        chunked = head.headers.get("transfer-encoding") == "chunked"
        empty = fuzz_request.method == "HEAD" or head.status == 304
        body = b"" if chunked or empty else await self._held.body(head)
        # A body that contradicts its headers may close the connection, now or later.
        if chunked or fuzz_request.body is not None or head.headers.get("connection") == "close":
            await self.close()
        return head, body

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection if it is open."""
        if self._held is not None:
            held, self._held = self._held, None
            await held.close()


async def _head(connection: Connection, fuzz_request: FuzzRequest) -> Head:
    """Send a request and return the response head, skipping a 100 Continue."""
    await connection.send(fuzz_request.data())
    try:
        head = await connection.head()
        return await connection.head() if head.status == 100 else head
    except EOFError as error:
        raise AssertionError(f"no response: {fuzz_request}") from error


def check(fuzz_request: FuzzRequest, head: Head, body: bytes) -> None:
    """Assert that the response is useful to a client."""
    # Marathon's API answers an invalid app with 422.
    is_invalid_app = head.status == 422 and fuzz_request.target.startswith("/v2/")
    assert head.status in ALLOWED or is_invalid_app, (fuzz_request, head, body)
    if head.status < 400 or fuzz_request.method == "HEAD":
        return
    # An error must state its subject and the problem.
    text = body.decode()
    if head.status == 400 and "server" in head.headers:
        # The HTTP parser rejected the request before any handler ran.
        assert "Invalid" in text, (fuzz_request, head, body)
        return
    if head.headers["content-type"].startswith(JSON):
        # The mesos-py file endpoints return machine-readable errors.
        text = f"{json.loads(text)['message']}\n"
    assert text.endswith("\n"), (fuzz_request, head, body)
    assert len(text) > 8, (fuzz_request, head, body)
    assert "Traceback" not in text, (fuzz_request, head, body)
    if head.status == 405:
        assert head.headers["allow"], (fuzz_request, head, body)
    if head.status == 501:
        _documented(fuzz_request, text)


def _documented(fuzz_request: FuzzRequest, text: str) -> None:
    """Assert that the docs mention the path or call type that is not implemented."""
    what = text.split(": ")[1].strip("'")
    name = f"`/{what.split('/')[1]}`" if what.startswith("/") else what
    if what.endswith("_RESOURCE_PROVIDER_CONFIG"):
        name = f"{what.partition('_')[0]}_"
    assert name in _DOCS.read_text(), (fuzz_request, text)


__all__ = [
    "FORM",
    "JSON",
    "METHODS",
    "Bodies",
    "Client",
    "Endpoint",
    "FuzzRequest",
    "check",
    "damaged",
    "requests",
]
