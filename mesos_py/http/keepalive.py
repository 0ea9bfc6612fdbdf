"""TCP keepalive settings that detect clients whose machine has disappeared.

With Linux defaults, detection takes about 15 minutes if data is unacknowledged, and two hours on an
idle connection.
"""

from __future__ import annotations

import socket
from typing import Final

# Kernel maximum for TCP_KEEPIDLE and TCP_KEEPINTVL.
_MAX_PAUSE_S: Final = 32_767


def bound(listening: socket.socket, silence_s: float) -> None:
    """Make accepted connections fail once their peer is unresponsive for `silence_s` seconds.

    This covers unacknowledged data, a full receive window and unanswered keepalive probes, which
    can take up to 25% longer. On Linux, accepted sockets inherit these options.
    """
    pause_s = min(max(1, int(silence_s / 4)), _MAX_PAUSE_S)
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, pause_s)
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, pause_s)
    milliseconds = max(1, int(silence_s * 1000))
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, milliseconds)


__all__ = ["bound"]
