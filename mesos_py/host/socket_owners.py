"""Find the Unix user behind a TCP connection from this host."""

from __future__ import annotations

import ipaddress
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

# The inode of a socket that its owner has closed. Such a socket may show uid 0.
_CLOSED: Final = "0"


def peer_uid(peer: Sequence[Any], local: Sequence[Any]) -> int | None:
    """Return the owner of the peer's socket, or None if it is not in this network namespace.

    The arguments are the socket addresses of an accepted connection. Blocks.
    """
    for table, size in (("tcp", 4), ("tcp6", 16)):
        wanted = [_format(peer, size), _format(local, size)]
        try:
            with Path("/proc/net", table).open() as rows:
                for row in rows:
                    fields = row.split()
                    if fields[1:3] == wanted and fields[9] != _CLOSED:
                        return int(fields[7])
        except OSError:
            continue  # IPv6 is disabled.
    return None


def _format(address: Sequence[Any], size: int) -> str:
    """Format an address as in /proc/net/tcp, or return "" if it does not fit in `size` bytes."""
    ip = ipaddress.ip_address(address[0])
    packed = (getattr(ip, "ipv4_mapped", None) or ip).packed
    if len(packed) > size:
        return ""
    if len(packed) < size:
        packed = b"\0" * 10 + b"\xff\xff" + packed
    words = "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", packed))
    return f"{words}:{address[1]:04X}"
