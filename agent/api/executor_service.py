"""The gRPC service that executors connect to over a Unix socket."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import stat
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final

import grpc
import grpc.aio

from agent.api.access.executors import ExecutorAuth
from agent.api.access.logins import bearer_token
from agent.api.executor_streams import Call, Event, ExecutorStreams, Stream, new_stream
from agent.core.state.effects import ExecutorKey
from mesos_py.base.address import readable_peer
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security.guard import grpc_authorization
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import executor_pb2
from mesos_py.v1.executor_pb2_grpc import (
    ExecutorServiceServicer,
    add_ExecutorServiceServicer_to_server,
)

log = logs.get("agent.executors")

# Size of sockaddr_un.sun_path, including the terminating null byte.
MAX_SOCKET_PATH: Final = 108
SOCKET_NAME: Final = "executors.sock"

Context = grpc.aio.ServicerContext[executor_pb2.Calls, executor_pb2.Events]


class ExecutorService(ExecutorServiceServicer):
    """Handler for the gRPC streams of executors."""

    def __init__(self, streams: ExecutorStreams, auth: ExecutorAuth) -> None:
        self._auth = auth
        self._streams = streams
        self._events = streams.events

    async def Subscribe(  # type: ignore[override]  # the aio form of a handler
        self, _requests: AsyncIterator[executor_pb2.Calls], context: Context
    ) -> None:
        try:
            self._auth.precheck(*_credentials(context))
        except MesosPyError as error:
            await _refuse(context, error.message)
            return
        first = await context.read()
        if _is_end(first) or not first.calls:
            return
        subscribe, *more = first.calls
        key = (subscribe.framework_id.value, subscribe.executor_id.value)
        stream = new_stream()
        refusal = self._subscribe(key, subscribe, stream, context)
        if refusal is not None:
            log.warning("executor refused", framework=key[0], executor=key[1], reason=refusal)
            await _refuse(context, refusal)
            return
        log.info("executor subscribed", framework=key[0], executor=key[1])
        self._handle_calls(key, more, stream)
        reading = asyncio.create_task(self._read(key, context, stream))
        try:
            async for batch in stream.batches():
                await context.write(executor_pb2.Events(events=batch))
        except MesosPyError as error:
            log.warning("executor stream aborted", framework=key[0], executor=key[1], error=error)
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)
            self._streams.lost(key, stream)

    def _subscribe(
        self, key: ExecutorKey, call: Call, stream: Stream, context: Context
    ) -> str | None:
        """Validate SUBSCRIBE and register the stream. Return the rejection reason, if any."""
        if call.type != Call.SUBSCRIBE:
            return "the first call of a stream must be SUBSCRIBE"
        try:
            self._auth.require(key, *_credentials(context))
            rpc.negotiate(call.subscribe.protocol_version)
        except MesosPyError as error:
            return error.message
        return self._streams.subscribed(key, call.subscribe, stream)

    async def _read(self, key: ExecutorKey, context: Context, stream: Outbox[Event]) -> None:
        try:
            while not _is_end(calls := await context.read()):
                self._handle_calls(key, calls.calls, stream)
        finally:
            stream.close("the executor closed its stream")

    def _handle_calls(self, key: ExecutorKey, calls: Any, stream: Outbox[Event]) -> None:
        for call in calls:
            if stream.closed is not None:
                break
            refusal = self._handle_call(key, call)
            if refusal is not None:
                log.warning("call refused", framework=key[0], executor=key[1], reason=refusal)
                stream.put(Event(type=Event.ERROR, error=Event.Error(message=refusal)))
                stream.close(refusal)
        self._events.flush_executor_events()

    def _handle_call(self, key: ExecutorKey, call: Call) -> str | None:
        if (call.framework_id.value, call.executor_id.value) != key:
            return f"call from executor {call.executor_id.value!r} does not match the subscription"
        if call.type == Call.UPDATE:
            return self._events.executor_update(key, call.update.status)
        if call.type == Call.MESSAGE:
            self._events.executor_message(key, call.message.data)
        elif call.type != Call.HEARTBEAT:
            return f"unknown call type {call.type}"
        return None


def _credentials(context: Context) -> tuple[str, str]:
    """Return the token and the address of a peer."""
    return bearer_token(grpc_authorization(context)), readable_peer(context.peer())


async def _refuse(context: Context, reason: str) -> None:
    error = Event(type=Event.ERROR, error=Event.Error(message=reason))
    await context.write(executor_pb2.Events(events=[error]))


def _is_end(message: object) -> bool:
    return message is grpc.aio.EOF


class ExecutorServer:
    """The executor gRPC server and its Unix socket.

    The socket is in the work directory, or in a temporary directory if that path would be too long.
    Raises InvalidValue if the temporary directory is unusable.
    """

    def __init__(self, work_dir: Path) -> None:
        self._work_dir = work_dir
        self._server: grpc.aio.Server | None = None
        self._temp_dir: Path | None = None
        self.path = self._choose_path()

    @property
    def endpoint(self) -> str:
        """The address passed to executors in MESOS_PY_EXECUTOR_ENDPOINT."""
        return f"unix:{self.path}"

    def _choose_path(self) -> Path:
        path = self._work_dir / SOCKET_NAME
        if len(bytes(path)) < MAX_SOCKET_PATH:
            return path
        # The path must be stable across restarts so that executors can reconnect.
        digest = hashlib.sha256(bytes(self._work_dir)).hexdigest()[:14]
        candidates = [Path(base, f"mesos-py-{digest}") for base in (tempfile.gettempdir(), "/tmp")]
        short = [each for each in candidates if len(bytes(each / SOCKET_NAME)) < MAX_SOCKET_PATH]
        directory = self._temp_dir = short[0]
        # Executors of other users need to reach the socket, but not to list the directory.
        try:
            directory.mkdir(mode=0o700, exist_ok=True)
            status = directory.lstat()
            if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid():
                raise InvalidValue(
                    "work-dir",
                    str(self._work_dir),
                    f"{directory} is not a directory owned by the agent",
                )
            directory.chmod(0o711)
        except OSError as error:
            text = f"cannot create socket directory {directory}: {error.strerror}"
            raise InvalidValue("work-dir", str(self._work_dir), text) from None
        return directory / SOCKET_NAME

    async def start(self, service: ExecutorService) -> None:
        # We hold the work directory lock, so any existing socket is stale.
        self.path.unlink(missing_ok=True)
        self._server = rpc.new_server()
        add_ExecutorServiceServicer_to_server(service, self._server)
        self._server.add_insecure_port(f"unix:{self.path}")
        await self._server.start()
        # Executors run as the users of their tasks.
        self.path.chmod(0o666)

    async def close(self) -> None:
        if self._server is not None:
            await self._server.stop(0.2)
        with contextlib.suppress(OSError):
            self.path.unlink(missing_ok=True)
        if self._temp_dir is not None:
            with contextlib.suppress(OSError):
                self._temp_dir.rmdir()
