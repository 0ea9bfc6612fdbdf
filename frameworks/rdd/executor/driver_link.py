"""The executor's end of its link to the driver."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Callable, Sequence

import grpc.aio

from frameworks.rdd.protocol import transport, wire
from frameworks.rdd.protocol.block_channels import Channels
from frameworks.rdd.protocol.messages import (
    BlockId,
    FromDriver,
    FromExecutor,
    Hello,
    LocateBlocks,
    Locations,
)
from mesos_py.errors import Unavailable
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.transport import rpc


class DriverLink:
    """The gRPC stream to the driver. The executor exits when it ends."""

    def __init__(self, channel: grpc.aio.Channel, driver: str, secret: str) -> None:
        self._channel = channel
        self._driver = driver
        self._secret = secret
        self._queue: list[FromExecutor] = []
        self._wakeup = asyncio.Event()
        self._numbers = itertools.count(1)
        self._pending_requests: dict[int, asyncio.Future[Locations]] = {}

    def send(self, message: FromExecutor) -> None:
        self._queue.append(message)
        self._wakeup.set()

    async def locate(
        self, wanted: Sequence[BlockId], has: Sequence[BlockId] = ()
    ) -> dict[BlockId, tuple[str, ...]]:
        """Ask the driver for the addresses of the `wanted` blocks, and report the blocks in
        `has`.
        """
        number = next(self._numbers)
        self._pending_requests[number] = asyncio.get_running_loop().create_future()
        try:
            self.send(LocateBlocks(number, tuple(wanted), tuple(has)))
            return dict((await self._pending_requests[number]).addresses)
        finally:
            del self._pending_requests[number]

    async def run(self, hello: Hello, on_message: Callable[[FromDriver], None]) -> None:
        """Exchange messages until the driver closes the stream. Raises MesosPyError if it
        breaks.
        """
        self._queue.insert(0, hello)
        self._wakeup.set()
        method: grpc.aio.StreamStreamMultiCallable[bytes, bytes] = self._channel.stream_stream(
            f"/{wire.SERVICE}/{wire.CONNECT}", request_serializer=None, response_deserializer=None
        )
        call = method(metadata=wire.call_metadata(self._secret))
        pieces = rpc.messages(call, self._driver)
        writer = asyncio.create_task(self._write(call))
        try:
            await self._read(pieces, on_message)
        finally:
            writer.cancel()
            await asyncio.wait({writer})
            call.cancel()

    async def _read(
        self, pieces: AsyncIterator[bytes], on_message: Callable[[FromDriver], None]
    ) -> None:
        decoder = wire.FrameDecoder()
        async for piece in pieces:
            for message in decoder.add(piece):
                if isinstance(message, Locations):
                    future = self._pending_requests.get(message.number)
                    if future is not None and not future.done():
                        future.set_result(message)
                else:
                    on_message(message)

    async def _write(self, call: grpc.aio.StreamStreamCall[bytes, bytes]) -> None:
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            queue, self._queue = self._queue, []
            if not queue:
                continue
            for piece in wire.encode_frames(queue):
                if not await rpc.write(call, piece):
                    return


class BlockClient:
    """A client for the block services of the driver and other executors."""

    def __init__(self, secret: str, tls: JobCertificate | None = None) -> None:
        self._secret = secret
        self._channels = Channels(lambda address: transport.open_channel(address, tls))

    def channel(self, address: str) -> grpc.aio.Channel:
        """Return a channel to `address` that stays open until `close`."""
        return self._channels.pin(address)

    async def fetch(
        self, address: str, block: BlockId, on_data: Callable[[bytes, int], None]
    ) -> int:
        """Stream a block to the callback as (data, offset) and return the block's size.

        Raises NotFound or Unavailable, possibly after delivering some data.
        """
        size = 0
        async with self._channels.borrow(address) as channel:
            async for piece in wire.fetch(channel, self._secret, block, address):
                on_data(piece, size)
                size += len(piece)
        return size

    async def fetch_from_any(
        self, addresses: Sequence[str], block: BlockId, on_data: Callable[[bytes, int], None]
    ) -> int:
        """Fetch a block from the first address that serves it. Raises Unavailable if all fail."""
        reason = "no known location"
        for address in addresses:
            try:
                return await self.fetch(address, block, on_data)
            except Exception as error:
                reason = str(error)
        raise Unavailable(f"block {block}: {reason}")

    async def close(self) -> None:
        await self._channels.close()
