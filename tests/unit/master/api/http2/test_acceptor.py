"""Listening sockets of the built-in HTTP/2 server."""

import asyncio
import socket

import pytest

from master.api.http2 import acceptor
from master.api.http2.connection import peer_of
from mesos_py.errors import InvalidValue
from tests.kit.local import LIMIT_S


class Greeter(asyncio.Protocol):
    def connection_made(self, transport):
        transport.write(peer_of(transport).encode())
        transport.close()


async def greet(accepted):
    await asyncio.get_running_loop().connect_accepted_socket(Greeter, accepted)


async def greeting(host, port):
    reader, writer = await asyncio.open_connection(host, port)
    try:
        async with asyncio.timeout(LIMIT_S):
            return (await reader.read()).decode()
    finally:
        writer.close()
        await writer.wait_closed()


@pytest.mark.parametrize("ip", ["127.0.0.1", "0.0.0.0"])
async def test_ipv4_clients_are_reported_with_their_ipv4_address(ip):
    bound = acceptor.listen(ip, 0)
    accepting = acceptor.Acceptor(bound, greet)
    accepting.start()
    try:
        assert (await greeting("127.0.0.1", bound.getsockname()[1])).startswith("127.0.0.1:")
    finally:
        await accepting.close()


def test_the_ipv4_wildcard_also_accepts_ipv6_where_the_host_has_it():
    with acceptor.listen("0.0.0.0", 0) as bound:
        assert (bound.family == socket.AF_INET6) == socket.has_dualstack_ipv6()


def test_an_address_of_another_host_cannot_be_bound():
    with pytest.raises(InvalidValue, match=r"192\.0\.2\.1.*cannot be bound"):
        acceptor.listen("192.0.2.1", 0)


async def test_clients_are_refused_while_few_descriptors_are_left(monkeypatch):
    monkeypatch.setattr(acceptor, "RETRY_S", 0)
    bound = acceptor.listen("127.0.0.1", 0)
    accepting, port = acceptor.Acceptor(bound, greet), bound.getsockname()[1]
    accepting.start()
    try:
        with monkeypatch.context() as patch:
            patch.setattr(acceptor.resource, "getrlimit", lambda _: (4, 4))
            assert await greeting("127.0.0.1", port) == ""
        assert await greeting("127.0.0.1", port)
    finally:
        await accepting.close()
