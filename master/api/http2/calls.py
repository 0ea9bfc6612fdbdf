"""Calls with a single request, served by handlers written for grpc.aio."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, NoReturn, Protocol

import grpc

from master.api.http2 import frames, status
from mesos_py.telemetry import logs

log = logs.get("master.front")


class Client(Protocol):
    """The address and verified certificate of a connection's peer."""

    peer: str
    certificate: bytes | None


class CallStream(Protocol):
    """The stream interface that a gRPC call uses. `Stream` and `RemoteStream` implement it."""

    answered: bool
    done: bool
    max_message_bytes: int

    @property
    def connection(self) -> Client: ...

    @property
    def ready(self) -> bool: ...

    def wait(self) -> None: ...

    def send(self, message: bytes) -> None: ...

    def finish(self, trailer: bytes) -> None: ...

    def reset(self) -> None: ...


class _Aborted(Exception):
    def __init__(self, trailer: bytes) -> None:
        super().__init__()
        self.trailer = trailer


class Context:
    """The subset of `grpc.aio.ServicerContext` that the master's services use."""

    __slots__ = ("_authorization", "_certificate", "_peer")

    def __init__(self, peer: str, authorization: str | None, certificate: bytes | None) -> None:
        self._peer = peer
        self._authorization = authorization
        self._certificate = certificate

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return () if self._authorization is None else (("authorization", self._authorization),)

    def auth_context(self) -> dict[str, list[bytes]]:
        return {} if self._certificate is None else {"x509_pem_cert": [self._certificate]}

    def peer(self) -> str:
        return self._peer

    async def abort(
        self,
        code: grpc.StatusCode,
        details: str = "",
        trailing_metadata: tuple[tuple[str, str | bytes], ...] = (),
    ) -> NoReturn:
        number: int = code.value[0]
        raise _Aborted(frames.trailer(number, details, trailing_metadata))


class UnaryCall:
    """An RPC with a single request and a unary or streaming response."""

    __slots__ = ("_context", "_handler", "_request", "_spawn", "_stream", "_task", "_writable")

    def __init__(
        self, stream: CallStream, handler: Any, context: Context, spawn: Callable[[Any], Any]
    ) -> None:
        self._stream = stream
        self._handler = handler
        self._context = context
        self._spawn = spawn
        self._request: bytes | None = None
        self._task: asyncio.Task[None] | None = None
        self._writable = asyncio.Event()

    def received(self, message: bytes) -> bool:
        if self._request is not None:
            self._stream.finish(frames.trailer(status.INTERNAL, "more than one request"))
            self.gone()
            return True
        self._request = message
        return True

    def half_closed(self) -> None:
        if self._request is None:
            self._stream.finish(frames.trailer(status.INTERNAL, "no request"))
        elif self._task is None:
            self._task = self._spawn(self._run(self._request))

    def gone(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def writable(self) -> None:
        self._writable.set()

    async def _run(self, request: bytes) -> None:
        try:
            await self._respond(request)
            trailer = frames.OK
        except _Aborted as aborted:
            self._stream.answered = True
            trailer = aborted.trailer
        except asyncio.CancelledError:
            # The handler may have been cancelled because its caller's login was revoked.
            self._stream.reset()
            raise
        except Exception as error:
            log.exception("call failed", peer=self._stream.connection.peer)
            trailer = frames.trailer(status.UNKNOWN, f"Unexpected {type(error).__name__}")
        self._stream.finish(trailer)

    async def _respond(self, raw: bytes) -> None:
        handler, context = self._handler, self._context
        try:
            request = handler.request_deserializer(raw)
        except Exception:
            self._stream.finish(frames.trailer(status.INTERNAL, "malformed request"))
            return
        if handler.response_streaming:
            async for response in handler.unary_stream(request, context):
                await self._write(handler.response_serializer(response))
        else:
            await self._write(
                handler.response_serializer(await handler.unary_unary(request, context))
            )

    async def _write(self, message: bytes) -> None:
        stream = self._stream
        while not stream.ready:
            if stream.done:
                raise asyncio.CancelledError
            self._writable.clear()
            stream.wait()
            await self._writable.wait()
        stream.send(message)
