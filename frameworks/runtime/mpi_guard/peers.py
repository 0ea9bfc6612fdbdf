"""Decide whether a connection comes from the job."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import pwd
import socket
from collections.abc import Iterable

from mesos_py.host.socket_owners import peer_uid


class Peers:
    """The hosts of a job, and its accounts on this host, which include the caller's and root.

    Each name is an IP address, a network, `@` and a host name, a user name or a user ID.
    """

    def __init__(self, names: Iterable[str]) -> None:
        self._uids = {0, os.geteuid()}
        self._networks = []
        for name in (each for given in names for each in _resolved(given)):
            try:
                self._networks.append(ipaddress.ip_network(name, strict=False))
            except ValueError:
                # The job's account need not exist on the client.
                with contextlib.suppress(KeyError):
                    self._uids.add(int(name) if name.isdecimal() else pwd.getpwnam(name).pw_uid)

    def stranger(self, connection: socket.socket) -> str:
        """Describe the peer if it does not belong to the job, or return "". Raises OSError."""
        peer = connection.getpeername()
        address = ipaddress.ip_address(peer[0].removeprefix("::ffff:"))
        if address.is_loopback or _source_towards(connection) == peer[0]:
            # An address of this host says nothing about the account, even if the job has it.
            uid = peer_uid(peer, connection.getsockname())
            if uid is None:
                return "a closed socket on this host"
            return "" if uid in self._uids else f"user {uid} on this host"
        return "" if any(address in each for each in self._networks) else str(address)


def _resolved(name: str) -> list[str]:
    """Return the addresses of `@HOST`, or any other name as it is."""
    if not name.startswith("@"):
        return [name]
    try:
        return [str(entry[4][0]) for entry in socket.getaddrinfo(name[1:], None)]
    except OSError:
        # The host's connections are then refused, with a message that names its address.
        return []


def _source_towards(connection: socket.socket) -> str:
    """Return this host's address on the route to the peer, which for a local peer is its own."""
    with socket.socket(connection.family, socket.SOCK_DGRAM) as probe:
        probe.connect(connection.getpeername())
        return str(probe.getsockname()[0])
