"""An image store outside an agent, and a registry that misbehaves.

`python -m tests.kit.agent.image_store WORK_DIR IMAGE...` pulls images and prints the outcomes.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from agent.containers.images.mounts import in_new_namespace
from agent.containers.images.rootfs import mount_root
from agent.containers.images.store.manager import Image, ImageStore
from agent.flags import ENV_PREFIX, AgentFlags
from agent.sharing.requester import Requester
from mesos_py.config import flags
from mesos_py.errors import MesosPyError
from mesos_py.telemetry.metrics import Metrics
from tests.kit.registry import Registry


class Store(ImageStore):
    """A store with the given command-line options, as an asynchronous context manager."""

    def __init__(self, work_dir: Path, pins: dict[str, str] | None = None, **options: str) -> None:
        defaults = {
            "master": "127.0.0.1:1",
            "work_dir": str(work_dir),
            "docker_registry": "127.0.0.1:1",
            # Tests must not depend on how full the machine's disk is.
            "image_gc_config": '{"image_disk_headroom": 0}',
        }
        loaded = flags.load(AgentFlags, ENV_PREFIX, command_line=defaults | options)
        self.metrics, self.root, self._survivors = Metrics(), work_dir / "images", pins or {}
        super().__init__(vars(loaded), str(work_dir), self.metrics)

    async def __aenter__(self) -> Store:
        await self.start(self._survivors)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
        assert list((self.root / "tmp").iterdir()) == []

    async def get(
        self, name: str, credentials: bytes | None = None, *, cached: bool = True, by: str = "c"
    ) -> Image:
        return await self.acquire(by, name, credentials=credentials, cached=cached)

    async def inspect(self, image: Image, look: Callable[[Path], Any]) -> Any:
        """Return what `look` finds in the root directory that a container would get."""
        bundle, found = Path(tempfile.mkdtemp(dir=self.root.parent)), []

        def work() -> None:
            mount_root(bundle, image)
            found.append(look(bundle / "rootfs"))

        (await in_new_namespace(work)).close()
        return found[0]

    async def files(self, image: Image) -> dict[str, str]:
        """Return the text of each file that a container would see."""

        def read(root: Path) -> dict[str, str]:
            paths = (each for each in root.rglob("*") if not each.is_dir())
            return {str(each.relative_to(root)): each.read_text() for each in paths}

        return await self.inspect(image, read)

    def layers(self) -> set[Path]:
        return set((self.root / "layers").iterdir())

    def digests(self) -> set[str]:
        return {f"sha256:{each.name}" for each in (self.root / "sha256").iterdir()}

    def pulls(self, result: str) -> float:
        return self.metrics.snapshot()[f'image_pulls_total{{result="{result}"}}']


class Launch:
    """A tenant's request for an image, with the waits that it has reported."""

    def __init__(self, store: Store, tenant: str, name: str) -> None:
        self.waits: list[str] = []
        self._reported = asyncio.Event()
        requester = Requester(tenant, self._report)
        self.image = asyncio.create_task(
            store.acquire(tenant + name, name, credentials=None, cached=True, requester=requester)
        )

    def _report(self, text: str) -> None:
        self.waits.append(text)
        self._reported.set()

    async def reports(self, text: str) -> Launch:
        while not any(text in each for each in self.waits):
            self._reported.clear()
            await self._reported.wait()
        return self


class FakeRegistry:
    """Serves one manifest under every name, and the blobs of `source` once `resume` is set."""

    def __init__(self, manifest: bytes, source: Registry) -> None:
        self.manifest, self.source, self.address = manifest, source, ""
        self.blob_requested, self.resume = asyncio.Event(), asyncio.Event()
        self.blob_requests = 0
        self.withheld: set[str] = set()
        self.handlers: list[asyncio.Task] = []

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError, asyncio.IncompleteReadError):
            if await reader.readexactly(4) != b"GET ":  # skopeo tries TLS first
                return
            path = (await reader.readuntil(b"\r\n\r\n")).split()[0].decode()
            status, body = 200, self.manifest
            if "/blobs/" in path:
                self.blob_requests += 1
                self.blob_requested.set()
                await self.resume.wait()
                if (digest := path.rpartition("/")[2]) in self.withheld:
                    status, body = 404, b""
                else:
                    body = self.source.blob_file(digest).read_bytes()
            head = (
                f"HTTP/1.0 {status} -\r\nContent-Length: {len(body)}\r\n"
                f"Content-Type: {json.loads(self.manifest)['mediaType']}\r\n\r\n"
            )
            writer.write(head.encode() + body)


@asynccontextmanager
async def fake_registry(
    manifest: bytes, source: Registry, *, stall: bool = False
) -> AsyncIterator[FakeRegistry]:
    fake = FakeRegistry(manifest, source)
    if not stall:
        fake.resume.set()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        fake.handlers.append(asyncio.create_task(fake.handle(reader, writer)))
        fake.handlers[-1].add_done_callback(lambda _: writer.close())

    async with await asyncio.start_server(accept, "127.0.0.1", 0) as server:
        fake.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        try:
            yield fake
        finally:
            for each in fake.handlers:
                each.cancel()
            await asyncio.gather(*fake.handlers, return_exceptions=True)


async def _main(work_dir: str, *names: str) -> None:
    async with Store(Path(work_dir), image_gc_config="{}") as store:
        for name in names:
            try:
                await store.get(name)
                store.release("c")
                sys.stdout.write(f"{len(store.digests())} stored\n")
            except MesosPyError as error:
                sys.stdout.write(f"{error}\n")


if __name__ == "__main__":
    asyncio.run(_main(*sys.argv[1:]))
