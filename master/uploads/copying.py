"""Copy the uploads of stored jobs from the other masters."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final

import grpc.aio

from master.uploads.service import UploadService
from mesos_py.base.address import Address
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.security.guard import Guard
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.v1.backup_pb2_grpc import RegistryServiceStub
from mesos_py.v1.transfer_pb2 import GetUploadRequest, PutUploadRequest

log = logs.get("master.uploads")

# A master that sends nothing for this long is skipped.
STALL_S: Final = 10.0


class Copier:
    """A copier that fetches uploads from other masters, with at most one transfer per upload.

    Use it from one event loop, and then call `close`.
    """

    def __init__(self, uploads: UploadService, guard: Guard) -> None:
        self._uploads = uploads
        self._guard = guard
        self._copying: dict[tuple[str, str], asyncio.Task[None]] = {}
        # The uploads whose failure has been logged.
        self._failed: set[tuple[str, str]] = set()

    async def copy_missing(self, needed: Iterable[tuple[str, str]]) -> None:
        """Copy the uploads, given as (user, digest), that this master lacks. Logs failures."""
        missing = [each for each in needed if not await self._uploads.has(*each)]
        self._failed.intersection_update(missing)
        for each in missing:
            await asyncio.shield(self.start(*each))

    def start(self, user: str, digest: str) -> asyncio.Task[None]:
        """Start copying an upload, or return the task that is already copying it."""
        key = user, digest
        if key not in self._copying:
            self._copying[key] = asyncio.create_task(self._copy(user, digest))
            self._copying[key].add_done_callback(lambda _: self._copying.pop(key))
        return self._copying[key]

    async def close(self) -> None:
        for task in self._copying.values():
            task.cancel()
        await asyncio.gather(*self._copying.values(), return_exceptions=True)

    async def _copy(self, user: str, digest: str) -> None:
        problems = []
        try:
            peers = await self._uploads.find_peers() if self._uploads.find_peers else []
        except MesosPyError as error:
            peers, problems = [], [error.message]
        for peer in peers:
            try:
                await self._copy_from(peer, user, digest)
            except MesosPyError as error:
                problems.append(f"{peer}: {error.message}")
            else:
                log.info("copied a job's upload", user=user, digest=digest, source=str(peer))
                return
        if (user, digest) not in self._failed:
            self._failed.add((user, digest))
            why = "; ".join(problems) or "no other master is running"
            log.warning("cannot copy a job's upload", user=user, digest=digest, why=why)

    async def _copy_from(self, peer: Address, user: str, digest: str) -> None:
        """Copy an upload from another master, resuming any partial copy.

        The upload store verifies the digest. Raises MesosPyError.
        """
        identity, offset = self._guard.identity, await self._uploads.received(user, digest)
        request = GetUploadRequest(user=user, digest=digest, offset=offset)
        async with rpc.open_channel(peer, identity) as channel:
            call = RegistryServiceStub(channel).CopyUpload(request, metadata=identity.metadata())
            chunks = aiter(call)
            while not await self._uploads.has(user, digest):
                try:
                    async with asyncio.timeout(STALL_S):
                        chunk = await anext(chunks, None)
                except grpc.aio.AioRpcError as error:
                    raise rpc.from_rpc_error(error, peer) from None
                except TimeoutError:
                    raise Unavailable(f"no data for {STALL_S:g} s") from None
                if chunk is None or not chunk.data:
                    raise Unavailable("its copy is incomplete")
                part = PutUploadRequest(user=user, digest=digest, size=chunk.size, durable=True)
                part.offset, part.data = offset, chunk.data
                await self._uploads.store(part)
                offset += len(chunk.data)
