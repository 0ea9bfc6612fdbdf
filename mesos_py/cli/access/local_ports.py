"""Listen on loopback for the calling user only, because a login host has other users."""

from __future__ import annotations

import os
import socket
import sys
from typing import Any, Final

from mesos_py.errors import PortInUse
from mesos_py.security.own_account import client_uid, trusted_uids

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


def is_own(peer: Any, local: Any) -> bool:
    """Return whether a connection comes from this user or root. Only Linux can tell."""
    return sys.platform != "linux" or client_uid(peer, local) in trusted_uids()
