"""The proxy that forwards the addresses of services on agents without root."""

import asyncio
import socket
import threading

import pytest

from agent.services.proxy import Proxy
from mesos_py.model.service_addresses import proxy_ip, proxy_port
from mesos_py.v1.services_pb2 import Service
from tests.kit.forwarding import IP, PORT, ForwardingContract, ask, instance, table

ADDRESS = proxy_ip(IP), proxy_port(PORT)


@pytest.fixture
def forward():
    loop = asyncio.new_event_loop()
    (thread := threading.Thread(target=loop.run_forever)).start()

    def call(function, *arguments):
        async def work():
            result = function(*arguments)
            for _ in range(3):  # Cancelled listeners close in the next iterations.
                await asyncio.sleep(0)
            return result

        return asyncio.run_coroutine_threadsafe(work(), loop).result()

    proxy = call(Proxy)
    yield lambda services: call(proxy.apply, services, {})
    asyncio.run_coroutine_threadsafe(proxy.close(), loop).result()
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


class TestProxy(ForwardingContract):
    address = ADDRESS


def test_dead_instance_is_skipped(forward):
    with instance(b"a") as a, socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        forward(table(a, Service.Instance(host="127.0.0.1", port=deaf.getsockname()[1])))
        assert {ask(ADDRESS) for _ in range(20)} == {b"a"}


def test_occupied_address_is_reported_and_taken_once_it_is_free(forward):
    with instance(b"a") as a:
        with socket.socket() as other:
            other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            other.bind(ADDRESS)
            other.listen()
            assert "Address already in use" in forward(table(a))[IP]
        assert forward(table(a)) == {}
        assert ask(ADDRESS) == b"a"
