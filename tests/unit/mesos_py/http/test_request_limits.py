"""What the HTTP server reads, and from whom: sizes, compression, nesting and host names."""

import asyncio
import contextlib
import gzip
import tracemalloc
import zlib

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.http import access, jsonpb
from mesos_py.http.server import HttpServer, Limits, Routes, text
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.v1 import operator_pb2 as op
from tests.kit.http.raw_http import connected, request

MB = 1024 * 1024
SECRETS = '{"credentials": [{"principal": "ann", "secret": "s"}]}'
LOGIN = {"Authorization": "Basic YW5uOnM="}
BROWSER = {"Accept-Language": "en"}


@contextlib.asynccontextmanager
async def serving(guard=None):
    routes = Routes("master")
    server = HttpServer(routes, Limits(body_bytes=2 * MB), guard)

    async def echo(given):
        return text(200, (await server.body(given)).decode())

    routes.add("/echo", echo, access=access.READ)
    server.receive_messages(lambda _: asyncio.sleep(0), lambda pid, _: pid.name == "known")
    await server.start("127.0.0.1", 0)
    try:
        async with connected(server.port) as client:
            yield client
    finally:
        await server.close()


@pytest.mark.parametrize(
    ("encoding", "body", "status"),
    [
        ("gzip", gzip.compress(b"abc", mtime=0), 200),
        ("Deflate", zlib.compress(b"abc"), 200),
        ("deflate", zlib.compress(b"abc", wbits=-15), 200),
        ("UTF-8", b"abc", 200),
        ("gzip", gzip.compress(b"abc", mtime=0)[:-1], 400),
        ("gzip", gzip.compress(b"abc", mtime=0) + b"x", 400),
        ("br", b"abc", 400),
    ],
)
async def test_request_body_is_decompressed_or_rejected_by_its_content_encoding(
    encoding, body, status
):
    async with serving() as client:
        head, answer = await client.ask("POST", "/echo", {"Content-Encoding": encoding}, body)
    assert (head.status, answer == b"abc") == (status, status == 200)


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "login", "status", "peak_mb"),
    [("/echo", LOGIN, 413, 6), ("/echo", {}, 401, 1), ("/unknown", {}, 404, 1)],
)
async def test_a_gzip_bomb_is_not_expanded_beyond_the_limit(path, login, status, peak_mb):
    bomb = gzip.compress(bytes(24 * MB))
    async with serving(Guard(None, [Realm.READ], SECRETS)) as client:
        tracemalloc.start()
        try:
            head, _ = await client.ask("POST", path, {"Content-Encoding": "gzip", **login}, bomb)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
    assert head.status == status
    assert peak < peak_mb * MB


@pytest.mark.parametrize(
    ("path", "more"),
    [
        ("/echo", ""),
        ("/echo", "Expect: 100-continue\r\n"),
        ("/master/mesos.X", "Libprocess-From: known@127.0.0.1:1\r\n"),
    ],
)
async def test_an_oversized_body_is_rejected_from_its_content_length(path, more):
    async with serving() as client:
        head = f"POST {path} HTTP/1.1\r\nHost: m\r\n{more}Content-Length: {1 << 30}\r\n\r\n"
        await client.send(head.encode())
        assert (await client.head()).status == 413


@pytest.mark.parametrize(("sender", "status"), [("known", 202), ("stranger", 413)])
async def test_only_trusted_senders_may_send_large_v0_messages(sender, status):
    headers = {"Libprocess-From": f"{sender}@127.0.0.1:1"}
    data = request("POST", "/master/mesos.X", headers, bytes(MB))
    async with serving() as client:
        await client.send(data if status == 202 else data[:-MB])
        assert (await client.head()).status == status


@pytest.mark.parametrize(("opening", "closing"), [("[", "]"), ('{"a":', "}")])
def test_request_nesting_limit_applies_to_unknown_fields(opening, closing):
    def load(depth):
        body = f'{{"type": "GET_HEALTH", "extra": {opening * depth}1{closing * depth}}}'
        return jsonpb.loads(op.Call, body.encode())

    assert load(63).type == op.Call.GET_HEALTH
    with pytest.raises(InvalidValue, match="'extra': is nested deeper than 64"):
        load(64)


@pytest.mark.parametrize(
    ("host", "headers", "status"),
    [
        ("evil.example:5050", BROWSER, 403),
        ("evil.example", {"Origin": "http://evil.example"}, 403),
        ("evil.example", {"Sec-Fetch-Site": "same-origin"}, 403),
        ("evil.example", {"User-Agent": "Mozilla/5.0"}, 403),
        ("127.0.0.1.evil.example", BROWSER, 403),
        ("localhost.evil.example", BROWSER, 403),
        ("any.example", {"User-Agent": "curl/8"}, 200),
        ("any.example", {"Accept-Language": "*", "Sec-Fetch-Mode": "cors"}, 200),
        ("any.example", {"User-Agent": "Mozilla/5.0 WindowsPowerShell/5.1"}, 200),
        ("Proxy.example.:443", BROWSER, 200),
        ("localhost:5050", BROWSER, 200),
        ("master", BROWSER, 200),
        ("10.0.0.1:5050", BROWSER, 200),
        ("[::ffff:10.0.0.1]:5050", BROWSER, 200),
    ],
)
async def test_unauthenticated_browser_request_requires_an_allowed_host_header(
    host, headers, status
):
    async with serving(Guard(SecurityFlags(http_allowed_hosts=("proxy.example",)))) as client:
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        await client.send(f"GET /echo HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n".encode())
        head = await client.head()
        assert head.status == status
        assert (b"--http-allowed-hosts" in await client.body(head)) == (status == 403)


@pytest.mark.parametrize(
    "guard",
    [Guard(None, [Realm.READ], SECRETS), Guard(SecurityFlags(http_allowed_hosts=("*",)))],
)
async def test_any_host_header_is_accepted_with_a_login_or_a_wildcard_allowed_host(guard):
    async with serving(guard) as client:
        data = request("GET", "/echo", BROWSER | LOGIN)
        await client.send(data.replace(b"Host: test", b"Host: any.example"))
        assert (await client.head()).status == 200
