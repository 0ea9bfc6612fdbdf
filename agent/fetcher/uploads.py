"""Download the files that a client has uploaded to the leading master.

This runs in the agent, because the fetcher subprocess must not have the agent's credentials.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncGenerator, Callable
from typing import Final

import grpc.aio

from agent.fetcher.archives import write_all
from mesos_py.election import Detector
from mesos_py.errors import NotFound, NotLeader, Refused, Unavailable
from mesos_py.model.task_output import reuse_response_buffers
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1.transfer_pb2 import GetUploadRequest, UploadChunk

RETRY_S: Final = 0.5

# Makes one GetUpload call. Raises MesosPyError.
type UploadSource = Callable[[GetUploadRequest], AsyncGenerator[UploadChunk]]


async def from_leader(
    detector: Detector, identity: Identity, request: GetUploadRequest
) -> AsyncGenerator[UploadChunk]:
    """Stream an upload from the leader, on a separate connection so that pings are not delayed."""
    from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub

    reuse_response_buffers()
    address = await detector.leader()
    async with rpc.open_channel(address, identity) as channel:
        call = OperatorServiceStub(channel).GetUpload(request, metadata=identity.metadata())
        try:
            async for chunk in call:
                yield chunk
        except grpc.aio.AioRpcError as error:
            raise rpc.from_rpc_error(error, address) from None


async def download(
    source: UploadSource,
    request: GetUploadRequest,
    fd: int,
    stall_s: float,
    announced: Callable[[int], None],
) -> None:
    """Write an upload to `fd`, resuming after a failover. Raises MesosPyError or OSError.

    After a failover, the client must send the upload again to the new leader. This function waits
    for that transfer, and fails after `stall_s` without progress. `announced` is called with the
    upload's total size before each write.
    """
    loop = asyncio.get_running_loop()
    until_s, received = loop.time() + stall_s, 0
    while True:
        problem = "its client has stopped sending it"
        try:
            async with contextlib.aclosing(source(request)) as chunks:
                async for chunk in chunks:
                    announced(chunk.size)
                    if (data := chunk.data) or chunk.received != received:
                        until_s, received = loop.time() + stall_s, chunk.received
                    # Give the thread a duplicate of `fd`, because a cancelled caller closes `fd`
                    # while the thread may still be writing.
                    await asyncio.shield(loop.run_in_executor(None, _write, os.dup(fd), data))
                    request.offset += len(data)
                    if request.offset >= chunk.size:
                        return
        except NotFound:
            problem = f"the master does not have it for user {request.user!r}"
        except Unavailable, NotLeader:
            until_s = loop.time() + stall_s
        if loop.time() >= until_s:
            raise Refused(problem)
        await asyncio.sleep(RETRY_S)


def _write(fd: int, data: bytes) -> None:
    try:
        write_all(fd, data)
    finally:
        os.close(fd)
