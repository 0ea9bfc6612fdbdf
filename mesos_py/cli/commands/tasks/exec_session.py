"""Client for nested container sessions over the agent's HTTP API."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from dataclasses import dataclass
from typing import Final

import aiohttp

from mesos_py.base.address import Address
from mesos_py.errors import (
    Forbidden,
    InvalidValue,
    MesosPyError,
    Refused,
    TooLarge,
    Unauthenticated,
    Unavailable,
    shortened,
)
from mesos_py.http.media import RECORDIO, Media
from mesos_py.http.recordio import Reader, framed
from mesos_py.security.identity import Identity
from mesos_py.security.tls import tls_errors
from mesos_py.streams.relay import Detour
from mesos_py.streams.routes import http_client
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Call, ProcessIO, Response

PATH: Final = "/api/v1"
PIECE_BYTES: Final = 65_536
# Heartbeats keep an idle input stream open.
HEARTBEAT_S: Final = 30.0
# Ctrl-D, which signals end of file on a terminal.
_EOF_KEY: Final = b"\x04"
_MEDIA_TYPE: Final = Media.PROTOBUF
_REFUSALS: Final[dict[int, type[Refused]]] = {401: Unauthenticated, 403: Forbidden}
# A stream can outlast a login's certificate, so later calls must not reuse its connection.
_NO_REUSE: Final = {"Connection": "close"}
# Output callback: (is_stderr, data).
Write = Callable[[bool, bytes], object]


@dataclass(frozen=True)
class Asked:
    """A request to launch a command in a nested container."""

    # Id of the new container. Its parent must exist.
    container_id: pb.ContainerID
    command: pb.CommandInfo
    # Initial terminal size, or None to run without a terminal.
    terminal: pb.TTYInfo | None = None
    # See `LaunchNestedContainerSession.join_task`.
    joins_task: bool = False


class Input:
    """The input stream of a session, read from an optional file descriptor."""

    def __init__(self, fd: int | None, *, terminal: bool = False) -> None:
        self._fd = fd
        # Why the input could not be read, if so.
        self.failure: MesosPyError | None = None
        self._terminal = terminal
        self._wakeup = asyncio.Event()
        self._readable = False
        self._size: pb.TTYInfo | None = None

    def resize(self, size: pb.TTYInfo) -> None:
        """Queue a window size change for the command's terminal."""
        self._size = size
        self._wakeup.set()

    async def pieces(self) -> AsyncGenerator[ProcessIO]:
        """Yield stdin data, resize and heartbeat messages.

        With a terminal, the stream stays open after end of file to carry resizes.
        """
        if self._fd is None and not self._terminal:
            yield _stdin_message(b"")
        while self._fd is not None or self._terminal:
            if self._size is not None:
                size, self._size = self._size, None
                control = ProcessIO.Control(type=ProcessIO.Control.TTY_INFO, tty_info=size)
                yield ProcessIO(type=ProcessIO.CONTROL, control=control)
            elif self._readable:
                self._readable = False
                data = self._read()
                if data is not None:
                    yield _stdin_message(data or (_EOF_KEY if self._terminal else b""))
            elif not await self._wait_for_input():
                control = ProcessIO.Control(type=ProcessIO.Control.HEARTBEAT)
                control.heartbeat.interval.nanoseconds = int(HEARTBEAT_S * 1e9)
                yield ProcessIO(type=ProcessIO.CONTROL, control=control)

    def _read(self) -> bytes | None:
        """Read available input. Return b"" at end of file, or None if the read would block.

        Raises MesosPyError, which ends the session, so that the command does not see an early end.
        """
        assert self._fd is not None
        try:
            data = os.read(self._fd, PIECE_BYTES)
        except BlockingIOError:
            return None
        except OSError as error:
            if not self._terminal and not os.isatty(self._fd):
                self.failure = MesosPyError(f"cannot read stdin: {error.strerror}")
                raise self.failure from None
            data = b""  # The terminal was closed.
        if not data:
            self._fd = None
        return data

    async def _wait_for_input(self) -> bool:
        """Wait for input or a resize. Return False if a heartbeat is due first."""
        fd = self._fd
        loop = asyncio.get_running_loop()
        self._wakeup.clear()
        if fd is not None:
            try:
                loop.add_reader(fd, self._on_readable)
            except OSError:
                # epoll rejects regular files, and kqueue /dev/null. Both are always readable.
                self._on_readable()
                return True
        try:
            async with asyncio.timeout(HEARTBEAT_S):
                await self._wakeup.wait()
        except TimeoutError:
            return False
        finally:
            if fd is not None:
                loop.remove_reader(fd)
        return True

    def _on_readable(self) -> None:
        self._readable = True
        self._wakeup.set()


def _stdin_message(data: bytes) -> ProcessIO:
    return ProcessIO(type=ProcessIO.DATA, data=ProcessIO.Data(type=ProcessIO.Data.STDIN, data=data))


@contextlib.asynccontextmanager
async def talking(
    address: Address,
    timeout_s: float,
    identity: Identity | None = None,
    detour: Detour | None = None,
) -> AsyncIterator[Agent]:
    """Open an HTTP client for an agent. `timeout_s` limits the wait for each response to start."""
    identity = identity or Identity()
    async with http_client(identity, timeout_s, detour, "agent") as http:
        yield Agent(http, address, timeout_s, identity.scheme)


class Agent:
    """An HTTP client for the session calls of the agent's operator API."""

    def __init__(
        self, http: aiohttp.ClientSession, address: Address, timeout_s: float, scheme: str = "http"
    ) -> None:
        self._scheme = scheme
        self._http = http
        self._address = address
        self._timeout_s = timeout_s

    async def run(self, asked: Asked, given: Input, write: Write) -> int | None:
        """Run the command and return its wait(2) status, or None if the status is unknown.

        Cancelling this coroutine terminates the command. Raises Unavailable, Refused or any
        exception from `write`.
        """
        call = Call(type=Call.LAUNCH_NESTED_CONTAINER_SESSION)
        launch = call.launch_nested_container_session
        launch.container_id.CopyFrom(asked.container_id)
        launch.command.CopyFrom(asked.command)
        if asked.joins_task:
            launch.join_task = True
        if asked.terminal is not None:
            launch.container.type = pb.ContainerInfo.MESOS
            launch.container.tty_info.CopyFrom(asked.terminal)
        headers = {"Accept": RECORDIO, "Message-Accept": _MEDIA_TYPE.value, **_NO_REUSE}
        response = await self._open_stream(call, headers)
        try:
            reading = asyncio.create_task(self._copy_output(response, write))
            writing = asyncio.create_task(self._copy_input(asked.container_id, given))
            both = {reading, writing}
            try:
                await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
                if not reading.done():
                    await writing
                await reading
            finally:
                for each in both:
                    each.cancel()
                await asyncio.gather(*both, return_exceptions=True)
        finally:
            response.close()
        return await self._wait_for_exit(asked.container_id)

    async def _wait_for_exit(self, container_id: pb.ContainerID) -> int | None:
        call = Call(type=Call.WAIT_NESTED_CONTAINER)
        call.wait_nested_container.container_id.CopyFrom(container_id)
        try:
            async with asyncio.timeout(self._timeout_s):
                async with await self._post(call, {"Accept": _MEDIA_TYPE.value}) as response:
                    # The container was removed along with its task.
                    if response.status == 404:
                        return None
                    await self._expect_status(200, response)
                    ended = _MEDIA_TYPE.loads(Response, await response.read()).wait_nested_container
        except (aiohttp.ClientError, TimeoutError) as error:
            raise self._unavailable(error) from error
        return ended.exit_status if ended.HasField("exit_status") else None

    async def _copy_output(self, response: aiohttp.ClientResponse, write: Write) -> None:
        reader = Reader()
        while True:
            try:
                data = await response.content.readany()
                pieces = [
                    _MEDIA_TYPE.loads(ProcessIO, each, "record") for each in reader.feed(data)
                ]
            except aiohttp.ClientError as error:
                raise self._unavailable(error) from error
            except (InvalidValue, TooLarge) as error:
                text = f"agent {self._address}: invalid response: {error}"
                raise Unavailable(text, address=str(self._address)) from error
            for each in pieces:
                if each.type == ProcessIO.DATA:
                    write(each.data.type == ProcessIO.Data.STDERR, each.data.data)
            if not data:
                return

    async def _copy_input(self, container_id: pb.ContainerID, given: Input) -> None:
        """Stream input until it ends or the command exits. Raises Refused."""
        headers = {"Content-Type": RECORDIO, "Message-Content-Type": _MEDIA_TYPE.value, **_NO_REUSE}
        records = _records(container_id, given)
        # This connection breaks when the command exits. The output stream reports real failures.
        with contextlib.suppress(aiohttp.ClientError, ConnectionError):
            async with self._http.post(self._url, data=records, headers=headers) as response:
                # The command may exit before its input is attached.
                if response.status != 404:
                    await self._expect_status(200, response)
        # aiohttp reports an error in the request's body as a broken connection.
        if given.failure is not None:
            raise given.failure

    async def _open_stream(self, call: Call, headers: dict[str, str]) -> aiohttp.ClientResponse:
        try:
            async with asyncio.timeout(self._timeout_s):
                response = await self._post(call, headers)
                try:
                    await self._expect_status(200, response)
                except BaseException:
                    response.close()
                    raise
                return response
        except (aiohttp.ClientError, TimeoutError) as error:
            raise self._unavailable(error) from error

    async def _post(self, call: Call, headers: dict[str, str]) -> aiohttp.ClientResponse:
        given = {"Content-Type": _MEDIA_TYPE.value, **headers}
        return await self._http.post(self._url, data=_MEDIA_TYPE.dumps(call), headers=given)

    async def _expect_status(self, status: int, response: aiohttp.ClientResponse) -> None:
        if response.status != status:
            detail = shortened(" ".join((await response.text(errors="replace")).split()))
            text = (
                f"agent {self._address} rejected the request: {detail or response.reason} "
                f"({response.status})"
            )
            kind = _REFUSALS.get(response.status, Refused)
            raise kind(text, address=str(self._address), status=response.status)

    def _unavailable(self, error: Exception) -> Unavailable:
        if isinstance(error, TimeoutError):
            detail = f"did not respond within {self._timeout_s:g} s"
        elif (reason := tls_errors.explain(str(error))) is not None:
            detail = f"cannot be reached: {reason}"
        elif isinstance(error, aiohttp.ClientPayloadError):
            detail = (
                "dropped the connection before the command exited; either the agent or the relay "
                "stopped, or your credential or permission was revoked"
            )
        else:
            detail = f"dropped the connection: {error}"
        return Unavailable(f"agent {self._address} {detail}", address=str(self._address))

    @property
    def _url(self) -> str:
        return f"{self._scheme}://{self._address}{PATH}"


async def _records(container_id: pb.ContainerID, given: Input) -> AsyncGenerator[bytes]:
    call = Call(type=Call.ATTACH_CONTAINER_INPUT)
    call.attach_container_input.type = Call.AttachContainerInput.CONTAINER_ID
    call.attach_container_input.container_id.CopyFrom(container_id)
    yield framed(_MEDIA_TYPE.dumps(call))
    async with contextlib.aclosing(given.pieces()) as pieces:
        async for piece in pieces:
            call = Call(type=Call.ATTACH_CONTAINER_INPUT)
            call.attach_container_input.type = Call.AttachContainerInput.PROCESS_IO
            call.attach_container_input.process_io.CopyFrom(piece)
            yield framed(_MEDIA_TYPE.dumps(call))


__all__ = ["Agent", "Asked", "Input", "talking"]
