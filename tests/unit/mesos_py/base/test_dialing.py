"""Connections to a host with several addresses, over fake sockets."""

import math
import socket
from unittest.mock import Mock

import pytest

from mesos_py.base import dialing
from mesos_py.http import blocking


@pytest.fixture
def delays(monkeypatch):
    """The seconds until each address accepts, or None if the address refuses."""
    table = {}

    def connect(family, target, timeout_s):
        assert timeout_s < 100 or None in table.values(), "one address got the whole timeout"
        if table[target] is None:
            raise ConnectionRefusedError
        if table[target] > timeout_s:
            raise TimeoutError
        return Mock(peer=target, getpeername=lambda: ("192.0.2.1", 1))

    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: [(0, 0, 0, "", e) for e in table])
    monkeypatch.setattr(dialing, "_connect", connect)
    return table


@pytest.mark.parametrize(
    ("v6", "v4", "peer"),
    [(0, 0, "v6"), (math.inf, 0, "v4"), (math.inf, 3, "v4"), (3, math.inf, "v6"), (3, None, "v6")],
)
def test_http_connection_reaches_the_address_that_accepts(delays, v6, v4, peer):
    delays.update(v6=v6, v4=v4)
    connection = blocking.connection_to("master.test:1", 1000)
    connection.connect()
    assert connection.sock.peer == peer


def test_refusal_of_all_addresses_is_raised(delays):
    delays.update(v6=None, v4=None)
    with pytest.raises(ConnectionRefusedError):
        dialing.dial("master.test", 1, 1000)
