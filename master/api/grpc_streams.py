"""The grpcio transport for scheduler and agent streams.

A reader task passes incoming batches to the stream handler, while the RPC task writes the link's
queue. Both use explicit reads and writes of pre-encoded bytes, because async generators of messages
cost a third more.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import grpc
import grpc.aio

from master.api.runtime.batch_encoding import MAX_BATCH_BYTES, MAX_BATCH_ITEMS
from master.api.runtime.link import Link
from master.api.stream_handler import StreamHandler, Streams
from mesos_py.base.address import readable_peer
from mesos_py.errors import NotLeader, Unavailable
from mesos_py.security.caller import Caller
from mesos_py.security.grpc_calls import require_caller, until_revoked
from mesos_py.security.guard import Guard, Realm
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, scheduler_pb2

type Context = grpc.aio.ServicerContext[Any, Any]
type Serve = Callable[[object, Context], Coroutine[Any, Any, None]]


def add_streams(
    server: grpc.aio.Server, wait_for_streams: Callable[[], Awaitable[Streams]], guard: Guard
) -> None:
    """Register SchedulerService and AgentService on `server`.

    `wait_for_streams` returns the handlers of the current or imminent term, or raises NotLeader.
    """

    async def schedulers(requests: object, context: Context) -> None:
        caller = await require_caller(guard, Realm.FRAMEWORKS, context)
        async with until_revoked(guard, caller, context):
            streams = await _require_streams(wait_for_streams, context)
            await _serve(streams.schedulers, context, caller)

    async def agents(requests: object, context: Context) -> None:
        caller = await require_caller(guard, Realm.AGENTS, context)
        async with until_revoked(guard, caller, context):
            streams = await _require_streams(wait_for_streams, context)
            await _serve(streams.agents, context, caller)

    _register(server, scheduler_pb2, "SchedulerService", "Subscribe", schedulers)
    _register(server, agent_pb2, "AgentService", "Connect", agents)


async def _require_streams(
    wait_for_streams: Callable[[], Awaitable[Streams]], context: Context
) -> Streams:
    try:
        return await wait_for_streams()
    except NotLeader as error:
        await rpc.abort(context, error)


def _register(
    server: grpc.aio.Server, module: Any, service: str, method: str, serve: Serve
) -> None:
    # The generated registration function would serialize responses, which are already bytes.
    name = module.DESCRIPTOR.services_by_name[service].full_name
    handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(
        serve, request_deserializer=module.Calls.FromString
    )
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler(name, {method: handler}),)
    )


async def _serve(handler: StreamHandler, context: Context, caller: Caller) -> None:
    """Serve one peer until either side ends the stream."""
    task = asyncio.current_task()
    assert task is not None
    lease = handler.shell.lease
    handler.shell.fair_queue.shorten_iterations()
    link = handler.links.open(readable_peer(context.peer()), task.cancel)
    handler.attach(link, caller)
    reader = asyncio.create_task(_read(handler, context, link))
    try:
        async for events in link.queue.batches(MAX_BATCH_ITEMS, MAX_BATCH_BYTES):
            # Queued events must not be sent after the leader lease has expired.
            if not lease.is_valid() and not await lease.wait():
                break
            await context.write(b"".join(events) + handler.tail)
        if (closing := handler.closing_error()) is not None:
            await rpc.abort(context, closing)
    except Unavailable as error:
        await rpc.abort(context, error)
    finally:
        reader.cancel()
        handler.disconnect(link, handler.shell.rearm)


async def _read(handler: StreamHandler, context: Context, link: Link) -> None:
    shell = handler.shell
    fair_queue, lease, rearm = shell.fair_queue, shell.lease, shell.rearm
    try:
        while (batch := await context.read()) is not grpc.aio.EOF:
            if not lease.is_valid() and not await lease.wait():
                return
            if fair_queue.can_run_now():
                succeeded = handler.handle_batch(link, batch, rearm)
            else:
                succeeded = await fair_queue.take(partial(handler.handle_batch, link, batch, rearm))
            if not succeeded:
                return
    except Exception:
        handler.handle_read_error(link)
    else:
        handler.handle_eof(link)
