"""Carry a TCP connection in a WebSocket. An empty message ends one direction."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from typing import TYPE_CHECKING, Final

import aiohttp

if TYPE_CHECKING:
    from aiohttp import web

type WebSocket = "web.WebSocketResponse | aiohttp.ClientWebSocketResponse"

READ_BYTES: Final = 120 * 1024
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)


async def carry(link: WebSocket, connection: socket.socket) -> None:
    """Copy in both directions until both have ended or the WebSocket breaks.

    If the WebSocket breaks, closing `connection` resets it, so that the program at its other end
    cannot take a partial transfer for a complete one.
    """
    loop = asyncio.get_running_loop()
    sending = asyncio.create_task(_send(link, connection))
    is_complete = False
    try:
        with contextlib.suppress(OSError):
            while (message := await link.receive()).type is aiohttp.WSMsgType.BINARY:
                if message.data:
                    await loop.sock_sendall(connection, message.data)
                    continue
                is_complete = True
                connection.shutdown(socket.SHUT_WR)
                if sending.done():
                    break
            return
        # The program has stopped reading, but its last reply may still be on the way.
        await sending
    finally:
        sending.cancel()
        await asyncio.wait([sending])
        if not is_complete:
            reset_on_close(connection)


def reset_on_close(connection: socket.socket) -> None:
    """Make the peer see an error instead of the end of the data."""
    with contextlib.suppress(OSError):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)


async def _send(link: WebSocket, connection: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    try:
        while data := await loop.sock_recv(connection, READ_BYTES):
            await link.send_bytes(data)
            # Neither call yields to the event loop while both peers keep up.
            await asyncio.sleep(0)
        await link.send_bytes(b"")
    except OSError:
        await link.close()
