"""TCP keepalive. `ClusterExecutor` sends this module to workers, which have no libraries."""

from __future__ import annotations

import socket
from typing import Final

# On macOS, TCP_KEEPIDLE is named TCP_KEEPALIVE.
_KEEPALIVE: Final = {"TCP_KEEPIDLE": 30, "TCP_KEEPALIVE": 30, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 9}


def keep_alive(connection: socket.socket) -> None:
    """Enable TCP keepalive, to close an idle connection two minutes after the peer host dies.

    Unlike a heartbeat, this tolerates a peer that is merely busy or paused.
    """
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _KEEPALIVE.items():
        if hasattr(socket, name):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
