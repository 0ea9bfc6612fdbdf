"""Framing and limits of libprocess messages on an HTTP port."""

import asyncio
import contextlib
import socket

import pytest

from agent.api.http import libprocess as agent
from mesos_py.errors import InvalidValue
from mesos_py.http import binary
from mesos_py.http.libprocess import framing, receiver
from mesos_py.http.server import HttpServer, Limits, Routes
from mesos_py.v1 import libprocess_pb2 as v0
from tests.kit.v0 import recorded_requests, request, response

PID = "scheduler-1@127.0.0.1:4000"
HEAD = f"POST /master/mesos.X HTTP/1.1\r\nLibprocess-From: {PID}\r\n".encode()
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n"


@contextlib.asynccontextmanager
async def serving(handler, process="master", **limits):
    server = HttpServer(Routes(process), Limits(**limits))
    server.receive_messages(handler)
    await server.start("127.0.0.1", 0)
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    try:
        yield server, reader, writer
    finally:
        writer.close()
        await server.close()


async def accept(_):
    pass


async def test_pipelined_messages_are_handled_after_the_sender_disconnects():
    received, requests = asyncio.Queue(), recorded_requests()

    async def slowly(message):
        for _ in range(5):
            await asyncio.sleep(0)
        received.put_nowait(message)

    async with serving(slowly) as (server, _, _), asyncio.timeout(30):
        with socket.create_connection(("127.0.0.1", server.port)) as sender:
            sender.sendall(b"".join(requests))
        for data in requests:
            message = await received.get()
            assert message.type.encode() in data
            assert message.body in data
            assert (message.source_ip, message.local.port) == ("127.0.0.1", server.port)


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (request(PID, "mesos.X", b"body"), 202),
        (request(PID, "mesos.X", b""), 202),
        (HEAD + b"Content-Length: 2\r\n\r\nab", 202),
        (HEAD.replace(b"Libprocess-From: ", b"User-Agent: libprocess/") + b"\r\n", 202),
        (b"POST /master/message HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n", 404),
    ],
)
async def test_requests_arriving_byte_by_byte_are_parsed(data, status):
    async with serving(accept) as (server, reader, writer):
        for byte in data:
            writer.write(bytes([byte]))
            await asyncio.sleep(0)
        assert (await response(reader))[0] == status
        assert server.answered == {status: 1}


@pytest.mark.parametrize(
    ("data", "status", "text"),
    [
        (b"POST /master/mesos.X HTTP/1.1\r\n\r\n", 400, "Libprocess-From: ''"),
        (b"POST /master/mesos.X/y HTTP/1.1\r\n\r\n", 400, "must be POST /RECEIVER/TYPE"),
        (HEAD + b"Content-Length: -1\r\n\r\n", 400, "Content-Length: '-1'"),
        (HEAD + b"Transfer-Encoding: gzip\r\n\r\n", 400, "Transfer-Encoding: 'gzip'"),
        (CHUNKED + b"-1\r\n", 400, "is not a chunk size"),
        (CHUNKED + b"1\r\nabc", 400, "is not the end of a chunk"),
        (HEAD + b"Content-Length: 11\r\n\r\n", 413, "limit of 10 bytes"),
        (CHUNKED + b"6\r\nabcdef\r\n6\r\n", 413, "limit of 10 bytes"),
        (HEAD + b"x" * 300, 413, "limit of 200 bytes"),
        (CHUNKED, 408, "not received within"),
    ],
)
async def test_malformed_libprocess_messages_end_the_connection(data, status, text):
    limits = {"body_bytes": 10, "header_bytes": 200, "body_s": 0 if status == 408 else 60}
    async with serving(accept, **limits) as (_, reader, writer):
        writer.write(data)
        got = await response(reader)
        assert got[0] == status
        assert text in got[1]
        assert await reader.read() == b""


@pytest.mark.parametrize(
    "text",
    [
        *("a@host:1", "a@1.2.3.4", "a@1.2.3.4:0", "a@1.2.3.4:65536", "a@1.2.3.400:1", "@1.2.3.4:1"),
        *("a/b@1.2.3.4:1", "..@1.2.3.4:1", "a b@1.2.3.4:1", "a?b@1.2.3.4:1", "a@1.2.3.4:1\n"),
    ],
)
def test_invalid_libprocess_pid_is_rejected(text):
    with pytest.raises(InvalidValue, match="must be NAME@IP:PORT"):
        framing.parse_pid("pid", text)


async def test_libprocess_connections_count_against_the_connection_limit():
    async with serving(accept, connections=1) as (server, reader, writer):
        writer.write(HEAD + b"\r\n")
        await response(reader)
        with socket.create_connection(("127.0.0.1", server.port)):
            assert await reader.read() == b""
        assert server.crowded_out == 1


async def test_agent_logs_one_error_per_rejected_v0_executor_up_to_a_limit(caplog, monkeypatch):
    monkeypatch.setattr(receiver, "LOG_INTERVAL_S", 1e6)
    monkeypatch.setattr(receiver, "MAX_LOGGED_ERRORS", 2)
    async with serving(agent.reject, "slave(1)") as (_, reader, writer):
        for name in "aabc":
            ids = {"framework_id": {"value": "f"}, "executor_id": {"value": name}}
            body = binary.dumps(v0.RegisterExecutorMessage(**ids))
            writer.write(request(PID, "mesos.internal.RegisterExecutorMessage", body, "slave(1)"))
            assert (await response(reader))[0] == 403
    assert [record.levelname for record in caplog.records] == ["ERROR", "ERROR"]
    assert "executor 'b' of framework 'f' uses the v0 (libmesos) executor driver" in caplog.text
