"""The relay process, which copies bytes between pairs of sockets. Only the master starts it.

Standard input is a socket to the master, on which each message is the number of a stream. With two
sockets attached, the message starts that stream, and otherwise it cuts the stream. The process
sends the number back when the stream has ended. It opens no connections and reads no keys.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import struct
import sys
from typing import Final

from mesos_py.base.syscalls import TCP_NOTSENT_LOWAT
from mesos_py.model.streams import RELAY_READY

NUMBER: Final = struct.Struct(">Q")
REQUIRE_TLS: Final = "--require-tls"
# The most that the process holds for one direction of a stream whose reader has stalled.
CHUNK_BYTES: Final = 120 * 1024
_TLS_HANDSHAKE: Final = b"\x16"
_NICENESS: Final = 10


async def _copy(source: socket.socket, target: socket.socket, prefix: bytes = b"") -> None:
    """Copy until the source ends. Raise OSError if it fails or does not start with `prefix`."""
    loop = asyncio.get_running_loop()
    while data := await loop.sock_recv(source, CHUNK_BYTES):
        if not data.startswith(prefix):
            raise ConnectionError
        try:
            await loop.sock_sendall(target, data)
        except OSError:
            return  # The other direction still delivers the target's last reply.
        prefix = data = b""
        # Neither call yields to the other streams while both peers keep up.
        await asyncio.sleep(0)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


async def _carry(sockets: list[socket.socket], prefix: bytes) -> None:
    if len(sockets) != 2:
        return  # This process has no file descriptors left.
    client, server = sockets
    try:
        for each in sockets:
            each.setblocking(False)
            # Otherwise the kernel would queue megabytes for a stalled reader.
            each.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, CHUNK_BYTES)
        # The agent is nearby, so a small window costs no speed.
        server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, CHUNK_BYTES)
        client.send(RELAY_READY)
        async with asyncio.TaskGroup() as both:
            both.create_task(_copy(client, server, prefix))
            both.create_task(_copy(server, client))
    except* OSError:
        pass


async def _serve(control: socket.socket, prefix: bytes) -> None:
    loop = asyncio.get_running_loop()
    streams: dict[bytes, asyncio.Task[None]] = {}
    ended: asyncio.Queue[bytes] = asyncio.Queue()

    def read() -> None:
        try:
            number, descriptors, _, _ = socket.recv_fds(control, NUMBER.size, 2)
        except ConnectionError:
            number = b""
        if not number:
            os._exit(0)
        if number in streams:
            streams[number].cancel()
            return
        sockets = [socket.socket(fileno=each) for each in descriptors]

        def finish(_: object) -> None:
            del streams[number]
            for each in sockets:
                each.close()
            ended.put_nowait(number)

        streams[number] = loop.create_task(_carry(sockets, prefix))
        streams[number].add_done_callback(finish)

    control.setblocking(False)
    loop.add_reader(control, read)
    with contextlib.suppress(ConnectionError):
        while True:
            await loop.sock_sendall(control, await ended.get())


def main() -> None:
    """Relay until the master exits."""
    # A service manager may signal every process, which must not look like a crash to the master.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    # Scheduling comes before bulk copies when the host's cores are busy.
    os.nice(_NICENESS)
    # A relayed connection must not pass for a local one that --tls-allow-plaintext admits.
    prefix = _TLS_HANDSHAKE if REQUIRE_TLS in sys.argv else b""
    asyncio.run(_serve(socket.socket(fileno=0), prefix))


if __name__ == "__main__":
    main()
