"""Keep a cluster without security to one Unix account.

Without TLS, the only proof of who is at the other end of a connection is the owner of its socket.
Both ends therefore accept only their own account and root. A daemon checks its clients, because
they can run commands. A client checks the daemon, because any account can take a free port, and
would then receive a client's secrets or give an agent commands.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import sys
from collections.abc import Iterator, Sequence
from typing import Any, Final

from mesos_py.base.address import Address
from mesos_py.base.dialing import dial
from mesos_py.errors import Forbidden
from mesos_py.host import socket_owners
from mesos_py.host.socket_owners import Ip

# With the value 1, a process connects to any account's listener. `--insecure` sets it.
INSECURE_VARIABLE: Final = "MESOS_PY_INSECURE"


class UntrustedListener(OSError):
    """A connection was not used, because the listener may belong to another account."""

    def __init__(self, reason: str) -> None:
        super().__init__(errno.EACCES, reason)

    def __str__(self) -> str:
        return str(self.strerror)


def trusted_uids() -> set[int]:
    """Return root and the account that started this process, which under sudo is sudo's caller."""
    own, caller = os.geteuid(), os.environ.get("SUDO_UID", "")
    return {0, int(caller) if own == 0 and caller.isdecimal() else own}


def account_name(uid: int) -> str:
    """Return the name of an account, or its number if it has no name."""
    import pwd  # Windows lacks it.

    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


# --- Servers -------------------------------------------------------------------------------------


def client_uid(peer: Sequence[Any] | None, local: Sequence[Any] | None) -> int | None:
    """Return the account behind an accepted connection, or None if it cannot be told."""
    with contextlib.suppress(OSError):
        if peer and local:
            return socket_owners.peer_uid(peer, local)
    return None


def is_own(peer: Sequence[Any] | None, local: Sequence[Any] | None) -> bool:
    """Return whether an accepted connection comes from a trusted account. Only Linux can tell."""
    return sys.platform != "linux" or client_uid(peer, local) in trusted_uids()


def refusal() -> Forbidden:
    """Return the error for a client that is not one of `trusted_uids`."""
    accounts = " and ".join(account_name(uid) for uid in sorted(trusted_uids(), reverse=True))
    return Forbidden(
        f"this daemon runs without security, so it serves only {accounts} on its own host. "
        "To share a cluster, create it with `mesos-py setup` or give its daemons --security-dir"
    )


# --- Clients -------------------------------------------------------------------------------------


def checks_listeners() -> bool:
    """Return whether this process checks whom it connects to. Only Linux can tell."""
    return sys.platform == "linux" and os.environ.get(INSECURE_VARIABLE) != "1"


def check_connection(connection: Any) -> None:
    """Raise OSError if a new connection without TLS leads to another account's loopback port."""
    peer = connection.getpeername()
    if not checks_listeners() or not (ip := socket_owners.parse_ip(peer[0])).is_loopback:
        return
    # Until the server accepts the connection, only its listener has an owner. Afterwards, the
    # listener may have been replaced. This order of the two lookups leaves no gap between them.
    with _explained():
        listener = socket_owners.listener_uid(ip, peer[1])
        accepted = socket_owners.peer_uid(peer, connection.getsockname())
    _require_trusted(listener if accepted is None else accepted)


def dial_without_tls(host: str | bytes | None, port: int, timeout_s: float) -> socket.socket:
    """Connect like `dial`, and apply `check_connection`. Raises OSError."""
    connection = dial(host, port, timeout_s)
    try:
        check_connection(connection)
    except OSError:
        connection.close()
        raise
    return connection


def check_listener(ip: Ip, port: int) -> None:
    """Raise OSError unless a trusted account listens on a loopback address.

    This is for gRPC, which does not reveal its sockets. A port without a listener fails too,
    because another account could start to listen between the check and the connection.
    """
    with _explained():
        uid = socket_owners.listener_uid(ip, port)
    _require_trusted(uid)


def refuse_other_host() -> None:
    """Raise OSError for the master of an agent that serves one account, if it is not local."""
    raise UntrustedListener(
        "it is not at a loopback address, so anyone on the network could pose as it. Turn on "
        "security with --security-dir, or accept that with --insecure"
    )


def resolve(address: Address) -> Ip | None:
    """Return the one IP address at which to reach a server that may be on loopback. Blocks.

    A check holds for one address only, but `localhost` has two, and each can have another owner.
    Returns None if the host has no loopback address.
    """
    # As in gRPC, localhost means both loopback addresses, whatever /etc/hosts says.
    host = None if address.host == "localhost" else address.host.encode()
    try:
        found = socket.getaddrinfo(host, address.port, type=socket.SOCK_STREAM)
    except OSError:
        return None
    ips = sorted((_destination(str(each[4][0])) for each in found), key=lambda ip: ip.version)
    if not any(ip.is_loopback for ip in ips):
        return None
    if len(ips) > 1:
        with contextlib.suppress(OSError):
            for ip in ips:
                if ip.is_loopback and socket_owners.listener_uid(ip, address.port) is not None:
                    return ip
    return next((ip for ip in ips if not ip.is_loopback), ips[0])


def _destination(text: str) -> Ip:
    """Parse an address to connect to. Linux takes a wildcard address to mean loopback."""
    ip = socket_owners.parse_ip(text)
    return socket_owners.parse_ip("127.0.0.1" if ip.version == 4 else "::1") if not int(ip) else ip


def _require_trusted(uid: int | None) -> None:
    if uid is None:
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
    if uid not in trusted_uids():
        raise UntrustedListener(
            f"the port belongs to the account {account_name(uid)}, so nothing was sent. If that is "
            "a secure cluster, run `mesos-py login` or set MESOS_PY_IDENTITY. If it runs with "
            f"--insecure and you trust the account, set {INSECURE_VARIABLE}=1"
        )


@contextlib.contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UntrustedListener(
            f"the port's owner cannot be checked: {error.strerror}. To connect without the check, "
            f"set {INSECURE_VARIABLE}=1"
        ) from None
