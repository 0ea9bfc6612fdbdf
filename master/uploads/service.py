"""Authorize calls to the upload store, and run the store's I/O outside the event loop."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import IO, Final, TypeVar

from master.uploads.store import LEASE_S, UploadStore
from mesos_py.base.address import Address
from mesos_py.errors import InvalidValue, Refused
from mesos_py.model.task_output import reuse_response_buffers
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.security.defaults import check_user
from mesos_py.v1 import transfer_pb2 as pb

T = TypeVar("T")

# All downloads share this much buffer memory, so that a launch on thousands of agents does not
# exhaust the master's memory.
_BUFFER_BYTES: Final = 8 << 20
_MIN_READ_BYTES: Final = 16 << 10
_MAX_READ_BYTES: Final = 512 << 10
_MAX_USER: Final = 255


class UploadService:
    """The handler of the upload RPCs. Use it from one event loop, and then call `close`."""

    def __init__(self, store: UploadStore) -> None:
        self._store = store
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="uploads")
        self._expiry: asyncio.TimerHandle | None = None
        self._readers = 0
        # A function that returns the other masters' addresses, or raises Unavailable. None without
        # ZooKeeper.
        self.find_peers: Callable[[], Awaitable[list[Address]]] | None = None
        # Called with the user and digest when an agent asks for an upload that is not complete.
        self.on_missing: Callable[[str, str], None] = lambda user, digest: None
        if not store.is_empty():
            self._expire()

    async def is_empty(self) -> bool:
        return await self._in_thread(self._store.is_empty)

    async def pin(self, needed: list[tuple[str, str]], read_s: float) -> None:
        """Run `UploadStore.pin` on the store's thread."""
        await self._in_thread(partial(self._store.pin, needed, read_s))

    async def has(self, user: str, digest: str) -> bool:
        return await self._in_thread(partial(self._store.has, user, digest))

    async def names(self) -> list[str]:
        return await self._in_thread(self._store.names)

    async def received(self, user: str, digest: str) -> int:
        return await self._in_thread(partial(self._store.received, user, digest))

    async def open(self, wanted: list[tuple[str, str]]) -> dict[tuple[str, str], IO[bytes]]:
        """Run `UploadStore.open` on the store's thread."""
        return await self._in_thread(partial(self._store.open, wanted))

    async def store(self, request: pb.PutUploadRequest, caller: Caller = UNRESTRICTED) -> int:
        """Store a chunk from an already authorized caller. Return the bytes received so far."""
        if self._expiry is None:
            self._expire()
        put = partial(self._store.put, request, time.monotonic())
        received, completed = await self._in_thread(put)
        if completed:
            caller.record("upload", user=request.user, digest=request.digest, size=request.size)
        return received

    async def put(self, request: pb.PutUploadRequest, caller: Caller) -> pb.PutUploadResponse:
        """Store part of an upload. Raises MesosPyError."""
        if len(check_user("user", request.user)) > _MAX_USER:
            raise InvalidValue("user", request.user, f"has more than {_MAX_USER} characters")
        caller.require(Action.RUN_TASKS, request.user)
        response = pb.PutUploadResponse(max_bytes=self._store.limits.upload_max_size_bytes)
        if not response.max_bytes:
            raise Refused("uploads are disabled on this master (--upload-max-size 0)")
        response.durable = request.durable and self._store.is_durable
        if request.digest or request.data:
            response.received = await self.store(request, caller)
        elif request.durable and self.find_peers is not None:
            response.elected = True
            response.peers.extend(map(str, await self.find_peers()))
        return response

    async def get(
        self, request: pb.GetUploadRequest, caller: Caller
    ) -> AsyncGenerator[pb.UploadChunk]:
        """Stream an upload to an agent. Raises MesosPyError."""
        caller.require(Action.REGISTER_AGENTS)
        caller.hold(Action.REGISTER_AGENTS)
        if not await self.has(request.user, request.digest):
            self.on_missing(request.user, request.digest)
        async with contextlib.aclosing(self.read(request)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def read_chunk(self, request: pb.GetUploadRequest, caller: Caller) -> pb.UploadChunk:
        """Return one chunk of an upload to a client. Raises MesosPyError.

        The right to run tasks as the upload's user is enough, because such a task could fetch the
        upload too.
        """
        caller.require(Action.RUN_TASKS, check_user("user", request.user))
        async with contextlib.aclosing(self.read(request)) as chunks:
            return await anext(chunks)

    async def read(self, request: pb.GetUploadRequest) -> AsyncGenerator[pb.UploadChunk]:
        """Stream an upload to a caller that is already authorized. Raises MesosPyError."""
        offset = request.offset
        self._readers += 1
        try:
            while True:
                length = min(max(_BUFFER_BYTES // self._readers, _MIN_READ_BYTES), _MAX_READ_BYTES)
                read = partial(self._store.read, request.user, request.digest, offset, length)
                yield (chunk := await self._in_thread(read))
                offset += length
                if offset >= chunk.size or len(chunk.data) < length:
                    return
        except OSError as error:
            raise Refused(f"the master cannot read the upload: {error.strerror}") from None
        finally:
            self._readers -= 1

    def close(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
        self._thread.shutdown(cancel_futures=True)
        self._store.close()

    def _expire(self) -> None:
        reuse_response_buffers()
        self._thread.submit(self._store.expire, time.monotonic())
        self._expiry = asyncio.get_running_loop().call_later(LEASE_S, self._expire)

    def _in_thread(self, work: Callable[[], T]) -> asyncio.Future[T]:
        return asyncio.get_running_loop().run_in_executor(self._thread, work)
