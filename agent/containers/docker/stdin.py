"""Write to the stdin of Docker containers through dockerd's attach API.

dockerd closes a container's stdin when the connection is lost, such as when the agent exits. Marker
files tell a restarted agent which containers may have received only part of their input.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.containers.docker.engine import Engine, EngineError
from agent.containers.docker.records import Container
from agent.containers.docker.request import CreateRequest
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse

STDIN_CUT: Final = "its stdin was cut off by a restart of the agent"


@dataclass(slots=True)
class _Attachment:
    docker_id: str
    terminal: asyncio.StreamReader | None
    writer: asyncio.StreamWriter
    received: int = 0
    ended: bool = False
    size: tuple[int, int] = (0, 0)


class Attachments:
    """The open connections to containers' stdin, by container id."""

    def __init__(self, engine: Engine, work_dir: str) -> None:
        self._engine = engine
        self._markers = Path(work_dir, "docker", "stdin")
        self._attached: dict[str, _Attachment] = {}

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._attached

    async def attach(self, container: Container, request: CreateRequest) -> None:
        """Attach to a created container if it takes input. Raises EngineError or OSError."""
        if not request.config.get("stdin_open"):
            return
        self._markers.mkdir(0o700, exist_ok=True)
        (self._markers / container.container_id).touch()
        tty = bool(request.config.get("tty"))
        reader, writer = await self._engine.attach(container.docker_id, output=tty)
        attachment = _Attachment(container.docker_id, reader if tty else None, writer)
        self._attached[container.container_id] = attachment

    def terminal(self, container_id: str) -> asyncio.StreamReader | None:
        """Return the output of the container's terminal, if one is attached."""
        return self._attached[container_id].terminal if container_id in self else None

    def was_cut(self, container_id: str) -> bool:
        """Return whether the container's stdin was cut short because the agent exited."""
        return (self._markers / container_id).exists()

    async def write(self, container_id: str, request: InputRequest) -> InputResponse:
        attachment, size = self._attached[container_id], (request.rows, request.columns)
        if attachment.terminal is not None and any(size) and size != attachment.size:
            with contextlib.suppress(EngineError):
                await self._engine.resize(attachment.docker_id, *size)
                attachment.size = size
        writer, skip = attachment.writer, attachment.received - request.offset
        closed = attachment.ended or writer.is_closing()
        if not closed and skip >= 0 and not writer.transport.get_write_buffer_size():
            if data := request.data[skip:]:
                writer.write(data)
                attachment.received += len(data)
            elif request.end and attachment.terminal is None:
                writer.write_eof()
                closed = attachment.ended = True
                self._unmark(container_id)
        return InputResponse(received=attachment.received, closed=closed)

    def forget(self, container_id: str) -> None:
        self._unmark(container_id)
        if (attachment := self._attached.pop(container_id, None)) is not None:
            attachment.writer.transport.abort()

    def close(self) -> None:
        while self._attached:
            self._attached.popitem()[1].writer.transport.abort()

    def _unmark(self, container_id: str) -> None:
        with contextlib.suppress(OSError):
            (self._markers / container_id).unlink()
