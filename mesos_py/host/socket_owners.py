"""Find the Unix users behind the TCP sockets of this network namespace. Linux only.

The kernel's sock_diag interface finds one socket by its addresses in a hash table, so a lookup
takes the same few microseconds however many sockets are open. pyroute2 offers only full listings,
and takes too long to import for a command. All functions raise OSError if sock_diag is unusable.
"""

from __future__ import annotations

import errno
import functools
import ipaddress
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

type Ip = ipaddress.IPv4Address | ipaddress.IPv6Address

# linux/netlink.h, sock_diag.h and inet_diag.h
_NETLINK_SOCK_DIAG: Final = 4
_ERROR, _DONE, _BY_FAMILY = 2, 3, 20
_REQUEST, _DUMP = 0x1, 0x300
_LISTEN: Final = 10
_NO_COOKIE: Final = 0xFFFFFFFF
_HEADER: Final = struct.Struct("=IHHII")
_QUERY: Final = struct.Struct("=BBxxI4s16s16sIII")
_ANSWER: Final = struct.Struct("=BB2x2s2x16s16x12x12xII")
# A lookup must name the interface to also find the sockets that are bound to it.
_LOOPBACK_INTERFACE: Final = 1
_REPLY_BYTES: Final = 64 * 1024


class TcpSocket(NamedTuple):
    """A socket and its local address. If no process holds it, `inode` is 0 and `uid` is void."""

    ip: Ip
    port: int
    is_listening: bool
    uid: int
    inode: int


def parse_ip(text: str) -> Ip:
    """Parse an address, and unwrap an IPv4 address in IPv6 form. Raises ValueError."""
    return _unmapped(ipaddress.ip_address(text))


def peer_uid(peer: Sequence[Any], local: Sequence[Any]) -> int | None:
    """Return the owner of the other end of a connection, given both socket addresses.

    Returns None if no process holds that end: it is on another host, has been closed, or still
    waits for `accept`.
    """
    found = _find(parse_ip(peer[0]), peer[1], parse_ip(local[0]), local[1])
    # Without such a connection, the kernel returns a listener on the peer's port instead.
    return found.uid if found is not None and found.inode and not found.is_listening else None


def listener_uid(ip: Ip, port: int) -> int | None:
    """Return the owner of the socket that would accept a connection to a local address, if any."""
    found = _find(ip, port, ip, 0)
    if found is None:
        require_support()
    return None if found is None else found.uid


def listeners() -> list[TcpSocket]:
    """Return all listening sockets. The cost does not depend on the number of connections."""
    queries = (_query(family, 1 << _LISTEN) for family in (socket.AF_INET, socket.AF_INET6))
    return [each for query in queries for each in _ask(query, _DUMP)]


@functools.cache
def require_support() -> None:
    """Raise OSError if the kernel lacks tcp_diag, which otherwise looks like a missing socket."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        ip, port = parse_ip("127.0.0.1"), probe.getsockname()[1]
        if _find(ip, port, ip, 0) is None:
            raise OSError(errno.ENOTSUP, "the kernel lacks the tcp_diag module")


def _find(ip: Ip, port: int, remote_ip: Ip, remote_port: int) -> TcpSocket | None:
    family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
    ports = struct.pack("!HH", port, remote_port)
    found = list(_ask(_query(family, 0xFFFFFFFF, ports, ip.packed, remote_ip.packed), 0))
    return found[0] if found else None


def _query(
    family: int, states: int, ports: bytes = b"", ip: bytes = b"", remote_ip: bytes = b""
) -> bytes:
    selector = ports, ip, remote_ip, _LOOPBACK_INTERFACE, _NO_COOKIE, _NO_COOKIE
    return _QUERY.pack(family, socket.IPPROTO_TCP, states, *selector)


def _ask(query: bytes, flags: int) -> Iterator[TcpSocket]:
    """Send a query and yield its answers. The kernel answers within the calls, so none waits."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        size = _HEADER.size + len(query)
        kernel.send(_HEADER.pack(size, _BY_FAMILY, _REQUEST | flags, 0, 0) + query)
        while True:
            reply, start = kernel.recv(_REPLY_BYTES), 0
            while start < len(reply):
                size, kind, *_ = _HEADER.unpack_from(reply, start)
                body = start + _HEADER.size
                if kind in (_ERROR, _DONE):
                    code = -struct.unpack_from("=i", reply, body)[0]
                    if code not in (0, errno.ENOENT):
                        raise OSError(code, os.strerror(code))
                    return
                yield _parse(reply, body)
                start += size
            if not flags & _DUMP:
                return


def _parse(reply: bytes, start: int) -> TcpSocket:
    family, state, port, packed, uid, inode = _ANSWER.unpack_from(reply, start)
    ip = ipaddress.ip_address(packed[:4] if family == socket.AF_INET else packed)
    return TcpSocket(_unmapped(ip), int.from_bytes(port), state == _LISTEN, uid, inode)


def _unmapped(ip: Ip) -> Ip:
    return getattr(ip, "ipv4_mapped", None) or ip
