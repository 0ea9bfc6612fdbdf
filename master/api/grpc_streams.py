"""The grpcio transport for scheduler and agent streams.

A reader task passes incoming batches to the stream handler, while the RPC task writes the link's
queue. Both use explicit reads and writes of pre-encoded bytes, because async generators of messages
cost a third more.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Final, TypeAlias

import grpc
import grpc.aio

from master.api.runtime.links import Link, Links
from master.api.runtime.shell import Shell
from mesos_py.base.clock import Now
from mesos_py.errors import NotLeader, Unavailable
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, scheduler_pb2

log = logs.get("master.streams")

MAX_BATCH_ITEMS: Final = 5_000
MAX_BATCH_BYTES: Final = 4 * 1024 * 1024

Context: TypeAlias = grpc.aio.ServicerContext[Any, Any]
OnCall: TypeAlias = Callable[[int, Any, Now], None]
OnEnd: TypeAlias = Callable[[int, Now], None]
Serve: TypeAlias = Callable[[object, Context], Coroutine[Any, Any, None]]


class Stream:
    """The transport-independent handler for one kind of stream: scheduler or agent."""

    def __init__(
        self,
        name: str,
        shell: Shell,
        links: Links,
        on_call: OnCall,
        on_end: OnEnd,
        parse: Callable[[bytes], Any],
    ) -> None:
        self.name = name
        self.shell = shell
        self.links = links
        # Decodes a serialized batch of calls.
        self.parse = parse
        self._on_call = on_call
        self._on_end = on_end
        # Serialized fields appended to each outgoing batch.
        self.tail = b""
        self._on_call_step = f"{name} call"
        self._on_end_step = f"{name} disconnect"

    async def serve(self, _requests: object, context: Context) -> None:
        """Serve one peer until either side ends the stream."""
        handler = asyncio.current_task()
        assert handler is not None
        links, certainty = self.links, self.shell.certainty
        self.shell.turns.hurry()
        link = links.open(context.peer(), handler.cancel)
        reader = asyncio.create_task(self._read(context, link))
        try:
            async for events in link.queue.batches(MAX_BATCH_ITEMS, MAX_BATCH_BYTES):
                # Queued events must not be sent after the leader lease has expired.
                if not certainty.certain() and not await certainty.wait():
                    break
                await context.write(b"".join(events) + self.tail)
            ended = links.ended
            if ended is None and certainty.over.is_set():
                ended = NotLeader(None)
            if ended is not None:
                await rpc.abort(context, ended)
        except Unavailable as error:
            await rpc.abort(context, error)
        finally:
            reader.cancel()
            self.links.forget(link)
            shell = self.shell
            # The core must not run after the term has ended.
            if not certainty.over.is_set():
                self.left(link.number)
                shell.rearm()

    async def _read(self, context: Context, link: Link) -> None:
        turns, certainty = self.shell.turns, self.shell.certainty
        try:
            while (message := await context.read()) is not grpc.aio.EOF:
                if not certainty.certain() and not await certainty.wait():
                    return
                if turns.free():
                    done = self._take(link, message)
                else:
                    done = await turns.take(partial(self._take, link, message))
                if not done:
                    link.queue.close("a call failed; see the master's log")
                    return
        except Exception:
            # Malformed message or abrupt disconnect.
            log.warning("stream broken", link=link.number, peer=link.peer, kind=self.name)
        link.queue.close("the peer ended the stream", drain=False)

    def _take(self, link: Link, message: Any) -> bool:
        """Hand the calls of one batch to the core.  False if one could not be carried out."""
        shell = self.shell
        if not shell.certainty.certain():
            # The lease expired while the batch was queued. The peer sees a lost connection.
            link.queue.close("this master cannot confirm its leadership")
            return False
        done = self.hand_in(link.number, message)
        shell.rearm()
        return done

    def hand_in(self, link: int, message: Any) -> bool:
        """Pass a batch of calls to the core. Return False if one of them raised."""
        return self.shell.guarded(self._on_call_step, self._hand_in, link, message)

    def hand_in_one(self, link: int, call: Any) -> bool:
        """Pass a single call to the core. Return False if it raised."""
        return self.shell.guarded(self._on_call_step, self._on_call, link, call, self.shell.now())

    def left(self, link: int) -> None:
        """Tell the core that the stream is no more."""
        self.shell.guarded(self._on_end_step, self._on_end, link, self.shell.now())

    def _hand_in(self, link: int, message: Any) -> None:
        now = self.shell.now()
        on_call = self._on_call
        for call in message.calls:
            on_call(link, call, now)


class Streams:
    """The scheduler and agent stream handlers of one leader term."""

    def __init__(self, shell: Shell, links: Links, epoch: int) -> None:
        core = shell.core
        self.schedulers = Stream(
            "framework",
            shell,
            links,
            core.framework_call,
            core.framework_disconnected,
            scheduler_pb2.Calls.FromString,
        )
        self.agents = Stream(
            "agent",
            shell,
            links,
            core.agent_call,
            core.agent_disconnected,
            agent_pb2.Calls.FromString,
        )
        self.set_epoch(epoch)

    def set_epoch(self, epoch: int) -> None:
        """Set the leader epoch that is attached to every batch sent to agents."""
        self.agents.tail = agent_pb2.Events(epoch=epoch).SerializeToString()


def add_streams(server: grpc.aio.Server, soon: Callable[[], Awaitable[Streams]]) -> None:
    """Register SchedulerService and AgentService on `server`.

    `soon` returns the handlers of the current or imminent term, or raises NotLeader.
    """

    async def schedulers(requests: object, context: Context) -> None:
        await (await _leading(soon, context)).schedulers.serve(requests, context)

    async def agents(requests: object, context: Context) -> None:
        await (await _leading(soon, context)).agents.serve(requests, context)

    _add(server, scheduler_pb2, "SchedulerService", "Subscribe", schedulers)
    _add(server, agent_pb2, "AgentService", "Connect", agents)


async def _leading(soon: Callable[[], Awaitable[Streams]], context: Context) -> Streams:
    try:
        return await soon()
    except NotLeader as error:
        await rpc.abort(context, error)


def _add(server: grpc.aio.Server, module: Any, service: str, method: str, serve: Serve) -> None:
    # The generated registration function would serialize responses, which are already bytes.
    name = module.DESCRIPTOR.services_by_name[service].full_name
    handler: grpc.RpcMethodHandler[Any, Any] = grpc.stream_stream_rpc_method_handler(
        serve, request_deserializer=module.Calls.FromString
    )
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler(name, {method: handler}),)
    )
