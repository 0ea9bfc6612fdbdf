"""Listen on loopback, for `forward` and `console`."""

from __future__ import annotations

import os
import socket
from typing import Final

from mesos_py.errors import PortInUse

LOOPBACK: Final = "127.0.0.1"


def listen(port: int, *, or_any: bool = False) -> socket.socket:
    """Listen on a port, or with `or_any` on a free one if that is taken. Raises PortInUse."""
    try:
        listening = socket.create_server((LOOPBACK, port))
    except OSError as error:
        if or_any:
            return listen(0)
        reason = os.strerror(error.errno or 0)
        raise PortInUse(f"local port {port} cannot be bound: {reason}", port=port) from None
    listening.setblocking(False)
    return listening
