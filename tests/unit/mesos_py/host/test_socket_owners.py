"""The owners of real sockets on loopback."""

import os
import socket

import pytest

from mesos_py.host.socket_owners import listener_uid, listeners, parse_ip, peer_uid

OWN = os.geteuid()


def server_on(ip, lacking):
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    if family == socket.AF_INET6 and not socket.has_dualstack_ipv6():
        lacking("IPv6")
    return socket.create_server((ip, 0), family=family, dualstack_ipv6=ip.startswith("::f"))


@pytest.mark.parametrize("ip", ["127.0.0.1", "127.50.0.7", "::1", "::ffff:127.0.0.1"])
def test_end_of_a_connection_has_an_owner_only_while_a_process_holds_it(ip, lacking):
    with server_on(ip, lacking) as server:
        with socket.create_connection(server.getsockname()[:2]) as client:
            client_end, server_end = client.getsockname(), client.getpeername()
            assert peer_uid(client_end, server_end) == OWN
            assert peer_uid(server_end, client_end) is None
            accepted, _ = server.accept()
            assert peer_uid(server_end, client_end) == OWN
        with accepted:
            # The kernel reports a closed socket as root's.
            assert peer_uid(client_end, server_end) is None


def test_local_listener_on_the_port_of_a_remote_peer_is_not_taken_for_the_peer():
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert peer_uid(server.getsockname(), ("127.0.0.1", 5060)) is None


@pytest.mark.parametrize("ip", ["127.0.0.1", "::1", "::ffff:127.0.0.1"])
def test_listener_is_found_by_its_address_and_in_the_listing(ip, lacking):
    with server_on(ip, lacking) as server:
        port, inode = server.getsockname()[1], os.fstat(server.fileno()).st_ino
        assert listener_uid(parse_ip(ip), port) == OWN
        assert listener_uid(parse_ip("127.9.9.9"), port) is None
        assert (parse_ip(ip), port, True, OWN, inode) in listeners()
    assert inode not in [each.inode for each in listeners()]
