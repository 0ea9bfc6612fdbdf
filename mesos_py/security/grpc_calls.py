"""Authenticate the calls that a gRPC server handles."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from typing import Any

import grpc.aio

from mesos_py.base.address import Address
from mesos_py.errors import Forbidden, InvalidValue, MesosPyError, Refused, Unauthenticated
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard, Realm
from mesos_py.transport import rpc

type Context = grpc.aio.ServicerContext[Any, Any]
type Identify = Callable[[Context], object]


def bind_guarded(server: grpc.aio.Server, ip: str, port: int, guard: Guard) -> int:
    """Bind the server whose calls `guard` checks, and return its port. Raises like `rpc.bind`."""
    guard.grpc_address = Address(ip, rpc.bind(server, ip, port, guard.tls))
    return guard.grpc_address.port


async def require_caller(
    guard: Guard, realm: Realm, context: Context, *, for_jobs: bool = False
) -> Caller:
    """Authenticate the peer of a gRPC call, or abort the call with the error of `Guard.caller`."""
    try:
        return guard.grpc_caller(realm, context, for_jobs=for_jobs)
    except MesosPyError as error:
        await rpc.abort(context, error)


class LoginFirst(grpc.aio.ServerInterceptor):
    """An interceptor that authenticates a unary call before its request is read.

    grpcio buffers and decompresses a unary request before it runs the handler, but reads a streamed
    request only on demand. Both kinds look the same on the wire, so this interceptor handles unary
    requests as streams.
    """

    def __init__(self, identify: Identify, by_method: Mapping[str, Identify] | None = None) -> None:
        """Create the interceptor.

        Args:
            identify: A function that authenticates a call, or raises MesosPyError to reject it.
            by_method: Functions to use instead of `identify`, by gRPC method path.
        """
        self._identify = identify
        self._by_method = by_method or {}

    async def intercept_service(
        self, continuation: Callable[[Any], Awaitable[Any]], handler_call_details: Any
    ) -> Any:
        handler = await continuation(handler_call_details)
        if handler is None or handler.request_streaming:
            return handler
        identify = self._by_method.get(handler_call_details.method, self._identify)

        async def unary(_: object, context: Context) -> Any:
            return await handler.unary_unary(await self._request(identify, context), context)

        async def stream(_: object, context: Context) -> AsyncIterator[Any]:
            async for response in handler.unary_stream(
                await self._request(identify, context), context
            ):
                yield response

        codecs = handler.request_deserializer, handler.response_serializer
        if handler.response_streaming:
            return grpc.stream_stream_rpc_method_handler(stream, *codecs)
        return grpc.stream_unary_rpc_method_handler(unary, *codecs)

    async def _request(self, identify: Identify, context: Context) -> Any:
        try:
            identify(context)
        except MesosPyError as error:
            await rpc.abort(context, error)
        request = await context.read()
        if request is grpc.aio.EOF:
            await rpc.abort(context, InvalidValue("request", "", "is missing"))
        return request


@contextlib.contextmanager
def interrupted_if_revoked(guard: Guard, caller: Caller) -> Iterator[None]:
    """Interrupt the `with` block with Refused if the caller's access is revoked.

    This covers the caller's credentials, and the permissions recorded with `Caller.hold`. Merely
    cancelling the handler would leave the peer waiting, because grpcio would send no status.
    """
    task = asyncio.current_task()
    assert task is not None
    reasons: list[Refused] = []

    def interrupt(error: Refused) -> None:
        reasons.append(error)
        task.cancel()

    untrack = guard.track(caller, interrupt, caller.recheck)
    try:
        yield
    except asyncio.CancelledError:
        if not reasons:
            raise
        task.uncancel()
        raise reasons[0] from None
    finally:
        untrack()


@contextlib.asynccontextmanager
async def until_revoked(guard: Guard, caller: Caller, context: Context) -> AsyncIterator[None]:
    """Abort the gRPC call if the caller loses its credentials or permissions during the block."""
    try:
        with interrupted_if_revoked(guard, caller):
            yield
    except (Unauthenticated, Forbidden) as error:
        await rpc.abort(context, error)
