"""The standard gRPC health service, grpc.health.v1.Health. It needs no authentication."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Final

import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor

# These types have the same wire format as HealthCheckRequest and HealthCheckResponse. Defining the
# real messages here would conflict with grpcio-health-checking in the same process.
from google.protobuf.wrappers_pb2 import Int32Value as Response
from google.protobuf.wrappers_pb2 import StringValue as Request

from mesos_py.errors import Forbidden, Unauthenticated
from mesos_py.security.guard import Guard, Realm, grpc_authorization
from mesos_py.transport import rpc

SERVICE: Final = "grpc.health.v1.Health"
_SERVING, _NOT_SERVING, _SERVICE_UNKNOWN = 1, 2, 3
_STOP_TIMEOUT_S: Final = 2.0
_CODECS: Final = (Request.FromString, Response.SerializeToString)

type Context = grpc.aio.ServicerContext[Any, Any]


class Health:
    """A health service that reports a server and its services as SERVING until `stop`."""

    def __init__(self, *services: ServiceDescriptor) -> None:
        # The empty name stands for the whole server.
        self._names = {"", SERVICE, *(each.full_name for each in services)}
        self._stopped = asyncio.Event()
        self._watches: set[asyncio.Task[Any]] = set()

    async def stop(self) -> None:
        """Report NOT_SERVING, and end the Watch streams so that they do not delay shutdown."""
        self._stopped.set()
        # Wait for the Watch handlers. Otherwise grpcio could stop first, cancel them and log each
        # cancellation.
        if self._watches:
            await asyncio.wait(self._watches, timeout=_STOP_TIMEOUT_S)

    def handlers(self) -> dict[str, Any]:
        """Return the method handlers. The server that uses them must limit the request size."""
        return {
            "Check": grpc.unary_unary_rpc_method_handler(self._check, *_CODECS),
            "Watch": grpc.unary_stream_rpc_method_handler(self._watch, *_CODECS),
        }

    def add_to(self, server: grpc.aio.Server, guard: Guard) -> None:
        """Register the service with a grpcio server.

        grpcio cannot limit the request size of a single method, so an anonymous client could send a
        huge request. If the server requires authentication, anonymous requests are not read. The
        service name is then unknown, so the reply gives the health of the whole server.
        """

        async def request_of(context: Context) -> Request:
            try:
                guard.admit_grpc(context)
            except Forbidden as error:
                await rpc.abort(context, error)
            request = await context.read() if _is_trusted(guard, context) else None
            return request if isinstance(request, Request) else Request()

        async def check(_: object, context: Context) -> Response:
            return await self._check(await request_of(context), context)

        async def watch(_: object, context: Context) -> AsyncIterator[Response]:
            async for response in self._watch(await request_of(context), context):
                yield response

        handlers: dict[str, Any] = {
            "Check": grpc.stream_unary_rpc_method_handler(check, *_CODECS),
            "Watch": grpc.stream_stream_rpc_method_handler(watch, *_CODECS),
        }
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(SERVICE, handlers)])

    async def _check(self, request: Request, context: Context) -> Response:
        if request.value not in self._names:
            text = f"service: {request.value[:200]!r}: is not served here"
            await context.abort(grpc.StatusCode.NOT_FOUND, text)
        return Response(value=_NOT_SERVING if self._stopped.is_set() else _SERVING)

    async def _watch(self, request: Request, context: Context) -> AsyncIterator[Response]:
        if (task := asyncio.current_task()) is not None:
            self._watches.add(task)
            task.add_done_callback(self._watches.discard)
        if request.value not in self._names:
            yield Response(value=_SERVICE_UNKNOWN)
            await self._stopped.wait()
            return
        if not self._stopped.is_set():
            yield Response(value=_SERVING)
            await self._stopped.wait()
        yield Response(value=_NOT_SERVING)


def _is_trusted(guard: Guard, context: Context) -> bool:
    if Realm.OPERATOR not in guard.realms:
        return True
    # Skip authentication if there are no credentials, so that anonymous health probes are not
    # logged as failed logins.
    if grpc_authorization(context) is None and not context.auth_context().get("x509_pem_cert"):
        return False
    try:
        guard.grpc_caller(Realm.OPERATOR, context)
    except Unauthenticated:
        return False
    return True
