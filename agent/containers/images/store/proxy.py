"""A client of skopeo's image proxy, which fetches single blobs whatever their media type.

Requests and replies are JSON packets on a socket. A blob arrives through a pipe that accompanies
the reply. `FinishPipe` closes the pipe and reports whether the blob matched its digest.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import os
import socket
from collections.abc import AsyncIterator, Callable
from typing import Any, Final

from agent.containers.images.store.concurrency import in_thread, together
from agent.containers.images.store.core.logins import Login
from agent.containers.images.store.core.manifests import Blob
from agent.containers.images.store.core.references import Reference
from agent.containers.images.store.tools import Tools, error_summary, kill
from agent.os_level.sandbox import closing
from mesos_py.errors import Unavailable

_MAX_PACKET_BYTES: Final = 2**18
_PIPE_BYTES: Final = 2**20
_FIRST_WITH_POLICY: Final = (0, 2, 6)


@contextlib.asynccontextmanager
async def open_image(
    tools: Tools, reference: Reference, login: Login | None
) -> AsyncIterator[Proxy]:
    """Start a proxy for an image that the host's signature policy allows. Raises Unavailable."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        async with tools.proxy(reference, login, theirs.fileno()) as process:
            theirs.close()
            proxy = Proxy(ours, process, login)
            if await proxy.open(reference) < _FIRST_WITH_POLICY:
                await tools.check_policy(reference, login)
            yield proxy


class Proxy:
    """A connection to one image's repository. Cancelling a call ends the connection."""

    def __init__(
        self, channel: socket.socket, process: asyncio.subprocess.Process, login: Login | None
    ) -> None:
        self._channel = channel
        self._process = process
        self._login = login
        self._image = 0
        self._calling = asyncio.Lock()

    async def open(self, reference: Reference) -> tuple[int, ...]:
        """Open the image, and return the protocol's version."""
        version = (await self._call("Initialize"))["value"]
        if not version.startswith("0.2."):
            raise Unavailable(f"skopeo's image proxy has the unsupported protocol {version}")
        self._image = (await self._call("OpenImage", f"docker://{reference}"))["value"]
        return tuple(map(int, version.split(".")))

    async def fetch(self, blob: Blob, write: Callable[[bytes], None]) -> None:
        """Download a blob, and pass each chunk to `write` in a worker thread.

        Discard the written data if this method raises.
        """
        reply = await self._call("GetBlob", self._image, blob.digest, blob.size)
        with closing(reply["fds"][0]) as pipe:
            finish = self._call("FinishPipe", reply["pipeid"])
            await together(finish, in_thread(_drain, pipe, write))

    async def _call(self, method: str, *arguments: object) -> dict[str, Any]:
        try:
            async with self._calling:
                self._channel.send(json.dumps({"method": method, "args": arguments}).encode())
                await self._readable()
                data, fds, _, _ = socket.recv_fds(self._channel, _MAX_PACKET_BYTES, 1)
        except ConnectionError:
            data = b""
        except asyncio.CancelledError:
            # Killing the proxy closes its pipes, which unblocks the threads that read them.
            kill(self._process)
            raise
        if not data:
            raise Unavailable("skopeo's image proxy exited unexpectedly")
        reply: dict[str, Any] = json.loads(data)
        if not reply["success"]:
            reason = error_summary(reply["error"].encode(), self._login)
            raise Unavailable(f"skopeo failed: {reason}")
        return reply | {"fds": fds}

    async def _readable(self) -> None:
        loop, ready = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._channel, ready.set)
        try:
            await ready.wait()
        finally:
            loop.remove_reader(self._channel)


def _drain(pipe: int, write: Callable[[bytes], None]) -> None:
    os.set_blocking(pipe, True)
    with contextlib.suppress(OSError):  # The pipe size affects only throughput.
        fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
    while chunk := os.read(pipe, _PIPE_BYTES):
        write(chunk)
