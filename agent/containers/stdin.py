"""Writing to the stdin of posix containers, through the sockets of their relay processes."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Collection
from pathlib import Path
from typing import Protocol

from agent.os_level.stdin_socket import MAX_DATA_BYTES, REPLY, REQUEST, short_address
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse


class StdinWriter(Protocol):
    """A containerizer's access to the stdin of its containers."""

    def __contains__(self, container_id: str) -> bool: ...

    async def write(self, container_id: str, request: InputRequest) -> InputResponse:
        """Write as much data as the container's stdin accepts. An OSError may be temporary."""
        ...


class StdinSockets:
    """The Unix sockets that feed containers' stdin, in a directory closed to other users."""

    def __init__(self, work_dir: str) -> None:
        self._directory = Path(work_dir, "stdin")
        self._containers: set[str] = set()

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._containers

    def recover(self, live: Collection[str]) -> None:
        """Adopt the sockets of the live containers, and delete the others."""
        self._containers = {each.name for each in self._directory.glob("*")}
        for container_id in self._containers.difference(live):
            self.forget(container_id)

    def prepare(self) -> None:
        """Create the directory for the stdin sockets. Raises OSError."""
        self._directory.mkdir(0o700, exist_ok=True)

    def reserve(self, container_id: str) -> str:
        """Return the path for a new container's socket."""
        self._containers.add(container_id)
        return str(self._directory / container_id)

    def forget(self, container_id: str) -> None:
        if container_id in self._containers:
            self._containers.remove(container_id)
            with contextlib.suppress(OSError):
                (self._directory / container_id).unlink()

    async def write(self, container_id: str, request: InputRequest) -> InputResponse:
        data, at = request.data, 0
        while True:
            last = len(data) - at <= MAX_DATA_BYTES
            size = request.rows, request.columns
            head = REQUEST.pack(request.offset + at, request.end and last, *size)
            response = await self._exchange(container_id, head + data[at : at + MAX_DATA_BYTES])
            at += MAX_DATA_BYTES
            if last or response.received < request.offset + at:
                return response

    async def _exchange(self, container_id: str, message: bytes) -> InputResponse:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as link:
            with short_address(str(self._directory / container_id)) as address:
                link.connect(address)
            link.send(message)
            reply = await asyncio.get_running_loop().sock_recv(link, REPLY.size)
        if len(reply) != REPLY.size:
            raise ConnectionResetError("the relay did not reply")
        received, closed = REPLY.unpack(reply)
        return InputResponse(received=received, closed=closed)
