"""The client side of a bidirectional gRPC stream, used by schedulers, executors and agents."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import grpc
import grpc.aio

from mesos_py.errors import InternalError, MesosPyError
from mesos_py.transport import rpc
from mesos_py.transport.exchange import Conversation, closed_by

Calls = TypeVar("Calls")
Events = TypeVar("Events")


class RpcConversation(Conversation[Calls, Events]):
    """A `Conversation` over gRPC, with one reader task and one batching writer task."""

    def __init__(
        self,
        method: grpc.aio.StreamStreamMultiCallable[Calls, Events],
        peer: str,
        *,
        opening: Calls,
        take: Callable[[], Calls | None],
        receive: Callable[[Events], Awaitable[None]],
        answer_s: float,
        metadata: tuple[tuple[str, str], ...] = (),
    ) -> None:
        super().__init__(peer, opening=opening, take=take, receive=receive, answer_s=answer_s)
        self._method = partial(method, metadata=metadata) if metadata else method
        self._call: grpc.aio.StreamStreamCall[Calls, Events] | None = None

    async def run(self) -> MesosPyError | None:
        if self._closed:
            return self._abort_error
        self._call = self._method(wait_for_ready=False)
        writer = asyncio.create_task(self._write(self._call))
        self._start_liveness_checks()
        try:
            ended = await self._read(self._call)
        finally:
            self._mark_closed()
            # An unfinished call leaks its tasks unless it is cancelled.
            self._call.cancel()
            writer.cancel()
            await asyncio.gather(writer, return_exceptions=True)
        return ended

    def _break(self) -> None:
        if self._call is not None:
            self._call.cancel()

    async def _read(self, call: grpc.aio.StreamStreamCall[Calls, Events]) -> MesosPyError | None:
        peer_status = rpc.PeerStatus(call)
        try:
            # call.read() drops buffered messages once the status has arrived, including an ERROR
            # event that explains why the stream ended.
            async for batch in call:
                await self._deliver(batch)
        except grpc.aio.AioRpcError as error:
            # A failed write gives only a generic local error. Wait for the peer's real status, such
            # as a standby's redirect.
            status = await peer_status.wait() if error.details() == rpc.WRITE_FAILED else error
            if self._closed:
                return self._abort_error
            if status is None or status.code() is grpc.StatusCode.OK:
                return closed_by(self._peer)
            return rpc.from_rpc_error(status, self._peer)
        except asyncio.CancelledError:
            # Distinguish a cancelled gRPC call from cancellation of this task.
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            return self._abort_error if self._closed else closed_by(self._peer)
        if self._closed:
            return self._abort_error
        return None if self._finishing else closed_by(self._peer)

    async def _write(self, call: grpc.aio.StreamStreamCall[Calls, Events]) -> None:
        try:
            await call.write(self._opening)
            while True:
                await self._wake.wait()
                self._wake.clear()
                while (batch := self._take()) is not None:
                    await call.write(batch)
                if self._finishing:
                    await call.done_writing()
                    return
        except grpc.aio.AioRpcError, asyncio.InvalidStateError, asyncio.CancelledError:
            return  # the reader reports the cause
        except Exception as error:
            write_error = InternalError(f"cannot write to {self._peer}: {error!r}")
            write_error.__cause__ = error
            self.cut(write_error)


__all__ = ["RpcConversation"]
