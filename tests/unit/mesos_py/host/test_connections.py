"""Test connections, on loopback."""

import socket

import pytest

from mesos_py.host import connections
from mesos_py.v1.connectivity_pb2 import Attempt


@pytest.mark.parametrize(
    ("purpose", "listens", "error"),
    [
        (Attempt.EPHEMERAL_PORT, True, ""),
        (Attempt.EPHEMERAL_PORT, False, "connection refused"),
        (Attempt.TASK_PORT, False, ""),
    ],
)
async def test_closed_port_is_a_failure_unless_it_is_a_free_task_port(purpose, listens, error):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if listens:
            server.listen()
        attempt = Attempt(purpose=purpose, host="127.0.0.1", port=server.getsockname()[1])
        await connections.make([attempt])
    assert (attempt.ip, attempt.source_ip, attempt.error) == ("127.0.0.1", "127.0.0.1", error)


async def test_name_that_does_not_resolve_is_a_failure_without_an_address(monkeypatch):
    def fail(*_):
        raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    attempt = Attempt(purpose=Attempt.TASK_PORT, host="gpu2", port=32000)
    await connections.make([attempt])
    assert (attempt.ip, attempt.error) == ("", "the name does not resolve")
