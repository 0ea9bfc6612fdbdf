"""The behaviour of a service's address, to be tested on the kernel and on the proxy."""

import contextlib
import os
import socket
import socketserver
import threading
from collections import Counter

import pytest

from mesos_py.model.service_addresses import ip_for
from mesos_py.v1.services_pb2 import Service

# Parallel test processes must not share a proxy's address.
IP, PORT = ip_for(str(os.getpid())), 10000


class _Stream(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError):
            self.wfile.write(self.server.name + self.rfile.read())


class _Datagram(socketserver.DatagramRequestHandler):
    handle = _Stream.handle


@contextlib.contextmanager
def instance(name, protocol="tcp", host="127.0.0.1", where=lambda create: create()):
    """Run a server that answers with its name and the whole request."""
    kinds = {
        "tcp": (socketserver.ThreadingTCPServer, _Stream),
        "udp": (socketserver.UDPServer, _Datagram),
    }
    kind, handler = kinds[protocol]
    with where(lambda: kind((host, 0), handler)) as server:
        server.name = name
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield Service.Instance(host=host, port=server.server_address[1])
        finally:
            server.shutdown()


def table(*instances, protocol="tcp"):
    port = Service.Port(protocol=protocol, number=PORT, instances=instances)
    return {IP: Service(ip=IP, name="web", ports=[port] if instances else [])}


def finish(sock, data=b""):
    with sock, sock.makefile("rb") as file:
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
        return file.read()


def ask(address, data=b""):
    return finish(socket.create_connection(address, 60), data)


class ForwardingContract:
    """A subclass provides `address`, and the fixture `forward`, which applies a `table`."""

    def test_connections_are_spread_evenly(self, forward):
        with instance(b"a") as a, instance(b"b") as b, instance(b"c") as c:
            forward(table(a, b, c))
            counts = Counter(ask(self.address) for _ in range(600))

        # These bounds are seven standard deviations from the mean.
        assert [120 < counts[name] < 280 for name in (b"a", b"b", b"c")] == [True] * 3

    def test_large_request_and_half_close_arrive_whole(self, forward):
        data = bytes(range(256)) * 40_000
        with instance(b"a") as a:
            forward(table(a))
            assert ask(self.address, data) == b"a" + data

    def test_open_connection_stays_with_a_withdrawn_instance(self, forward):
        with instance(b"a") as a, instance(b"b") as b:
            forward(table(a))
            with socket.create_connection(self.address, 60) as early:
                assert ask(self.address) == b"a"
                forward(table(b))
                assert (ask(self.address), finish(early)) == (b"b", b"a")

    @pytest.mark.parametrize("later", [table(), {}], ids=["unready", "deleted"])
    def test_address_without_instances_refuses_connections_until_one_returns(self, forward, later):
        with instance(b"a") as a:
            forward(table(a))
            assert ask(self.address) == b"a"
            forward(later)
            with pytest.raises(ConnectionRefusedError):
                ask(self.address)
            forward(table(a))
            assert ask(self.address) == b"a"

    def test_udp_client_follows_a_replaced_instance(self, forward):
        client = socket.socket(type=socket.SOCK_DGRAM)
        with instance(b"a", "udp") as a, instance(b"b", "udp") as b, client:
            client.settimeout(60)
            for target, expected in (a, b"a?"), (b, b"b?"):
                forward(table(target, protocol="udp"))
                client.sendto(b"?", self.address)
                assert client.recvfrom(10) == (expected, self.address)
