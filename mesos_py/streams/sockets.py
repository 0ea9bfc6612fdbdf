"""TCP connections for long-lived interactive streams."""

from __future__ import annotations

import asyncio
import os
import socket

import aiohappyeyeballs

from mesos_py.security import own_account
from mesos_py.streams.keepalive import keep_alive


async def dial(host: str, port: int, *, check_owner: bool = False) -> socket.socket:
    """Return a non-blocking connection with keepalive. Raises OSError.

    Set `check_owner` for a daemon that will not prove its identity with TLS.
    """
    loop = asyncio.get_running_loop()
    try:
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except UnicodeError:
        raise OSError(f"{host!r} is not a valid host name") from None
    connection = await aiohappyeyeballs.start_connection(found, happy_eyeballs_delay=0.1)
    try:
        if check_owner:
            own_account.check_connection(connection)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        keep_alive(connection)
    except OSError:
        connection.close()
        raise
    return connection


def reason_of(error: OSError) -> str:
    """Say why a connection failed. asyncio's own text has only the address."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if error.errno and str(error.strerror).startswith(("Connect call", "Multiple exceptions")):
        return os.strerror(error.errno)
    return error.strerror or str(error) or "the connection was closed"
