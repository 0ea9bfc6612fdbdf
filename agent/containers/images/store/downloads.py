"""Downloads of one image's blobs, with retries and an idle timeout."""

from __future__ import annotations

import asyncio
import contextlib
import io
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from agent.containers.images.store.concurrency import in_thread, together, watched
from agent.containers.images.store.core.logins import Login
from agent.containers.images.store.core.manifests import Blob
from agent.containers.images.store.core.references import Reference
from agent.containers.images.store.proxy import Proxy, open_image
from agent.containers.images.store.retries import with_retries
from agent.containers.images.store.tools import Tools
from mesos_py.errors import InvalidValue, Unavailable

_CONNECTIONS: Final = 6
_CHUNK_BYTES: Final = 2**20


class Downloads:
    """Fetches blobs. Methods raise MesosPyError, OSError, or TimeoutError if no data arrives."""

    def __init__(
        self, tools: Tools, source: Reference, login: Login | None, timeout_s: float
    ) -> None:
        self._open = partial(open_image, tools, source, login)
        self._timeout_s = timeout_s
        self._progress_at = 0.0
        self._stack = contextlib.AsyncExitStack()
        self._proxy: Proxy | None = None

    async def aclose(self) -> None:
        await self._stack.aclose()

    async def read(self, blob: Blob) -> bytes:
        """Download a small blob into memory."""
        buffer = io.BytesIO()
        await self._timed(lambda proxy: self._from_registry(proxy, blob, buffer))
        return buffer.getvalue()

    async def save(self, layers: Mapping[Path, Blob]) -> None:
        """Download layers to files."""
        pending = iter(layers.items())

        async def work(proxy: Proxy) -> None:
            for path, blob in pending:
                with await in_thread(_create, path) as file:
                    try:
                        await self._from_registry(proxy, blob, file)
                    except Unavailable:
                        if not blob.urls:
                            raise
                        await with_retries(partial(self._from_urls, blob, file))

        await self._timed(lambda proxy: together(*(work(proxy) for _ in range(_CONNECTIONS))))

    async def _timed(self, use: Callable[[Proxy], Awaitable[None]]) -> None:
        async def work() -> None:
            if self._proxy is None:
                enter = self._stack.enter_async_context
                self._proxy = await with_retries(lambda: enter(self._open()))
            await use(self._proxy)

        self._progress_at = time.monotonic()
        await watched(work(), self._watch_progress())

    async def _watch_progress(self) -> None:
        while True:
            if (left_s := self._progress_at + self._timeout_s - time.monotonic()) <= 0:
                raise TimeoutError
            await asyncio.sleep(left_s)

    async def _from_registry(self, proxy: Proxy, blob: Blob, file: BinaryIO) -> None:
        await with_retries(lambda: proxy.fetch(blob, self._writer(blob, file)))

    async def _from_urls(self, blob: Blob, file: BinaryIO) -> None:
        """Download a layer that is hosted outside the registry, without sending credentials.

        The layer's checksum is verified later, during unpacking.
        """
        import aiohttp  # slow to import, and seldom needed

        reason = ""
        # Do not set `trust_env`, which would send the credentials in root's .netrc.
        async with aiohttp.ClientSession(
            timeout=aiohttp.ClientTimeout(), auto_decompress=False, read_bufsize=_CHUNK_BYTES
        ) as session:
            for url in blob.urls:
                write = self._writer(blob, file)
                try:
                    async with session.get(url, headers={"Accept-Encoding": "identity"}) as reply:
                        if reply.ok:
                            async for chunk in reply.content.iter_chunked(_CHUNK_BYTES):
                                await in_thread(write, chunk)
                            return
                        reason = f"status {reply.status}"
                except (aiohttp.ClientError, ValueError) as error:
                    # Report only the error's type. Its message could leak a response from a server
                    # that the task itself cannot reach.
                    reason = type(error).__name__
        raise Unavailable(f"layer {blob.digest} is not in the registry or at its URLs: {reason}")

    def _writer(self, blob: Blob, file: BinaryIO) -> Callable[[bytes], None]:
        """Rewind `file` for a new download attempt, and return a function that writes chunks."""
        file.seek(0)

        def write(chunk: bytes) -> None:
            if file.tell() + len(chunk) > blob.size:
                raise InvalidValue("blob", blob.digest, f"exceeds its declared {blob.size} bytes")
            file.write(chunk)
            self._progress_at = time.monotonic()

        return write


def _create(path: Path) -> BinaryIO:
    return path.open("xb")
