"""A registry in memory that validates nothing, and can stall or fail single requests."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from typing import Any

from tests.kit.registry import ARCHITECTURE, INDEX, OCI, digest_of, layer

Descriptor = dict[str, Any]


@dataclass
class Gate:
    """Holds back the last byte of a response until `opened` is set."""

    reached: asyncio.Event = field(default_factory=asyncio.Event)
    opened: asyncio.Event = field(default_factory=asyncio.Event)


class MemoryRegistry:
    """Serves its content in every repository. All keys are tags or digests."""

    def __init__(self) -> None:
        self.address = ""
        self.algorithm = "sha256"
        self.content: dict[str, tuple[str, bytes]] = {}
        self.tags: dict[str, Descriptor] = {}
        self.gates: dict[str, Gate] = {}
        self.fail_once: set[str] = set()
        self.requests: Counter[str] = Counter()

    def add(self, data: bytes, kind: str = OCI[2]) -> Descriptor:
        self.content[self._digest(data)] = kind, data
        return {"mediaType": kind, "digest": self._digest(data), "size": len(data)}

    def push(
        self,
        tag: str,
        tars: Sequence[bytes],
        blobs: Sequence[Descriptor] = (),
        types: Sequence[str] = OCI,
        **config: object,
    ) -> str:
        """Publish an image with the diff IDs of `tars`, and return its name."""
        rootfs = {"type": "layers", "diff_ids": [self._digest(each) for each in tars]}
        settings = {"os": "linux", "architecture": ARCHITECTURE, "rootfs": rootfs, "config": config}
        described = self.add(json.dumps(settings).encode(), types[1])
        return self._tag(tag, types[0], config=described, layers=blobs or [*map(self.add, tars)])

    def push_stalled(self, tag: str, size: int = 0) -> tuple[str, Gate]:
        tar = layer({tag: bytes(size)})
        return self.push(tag, [tar]), self.gates.setdefault(digest_of(tar), Gate())

    def push_index(self, tag: str, *entries: Descriptor) -> str:
        return self._tag(tag, INDEX, manifests=entries)

    def _digest(self, data: bytes) -> str:
        return f"{self.algorithm}:{hashlib.new(self.algorithm, data).hexdigest()}"

    def _tag(self, tag: str, kind: str, **fields: object) -> str:
        data = json.dumps({"schemaVersion": 2, "mediaType": kind, **fields}).encode()
        self.content[tag] = self.content[digest_of(data)] = kind, data
        self.tags[tag] = self.add(data, kind)
        return f"{self.address}/app:{tag}"

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
            if await reader.readexactly(4) != b"GET ":  # skopeo tries TLS first
                return
            key = (await reader.readuntil(b"\r\n\r\n")).split()[0].decode().rpartition("/")[2]
            self.requests[key] += 1
            status = 200 if key in self.content or not key else 404
            kind, body = self.content.get(key, ("text/plain", b""))
            if key in self.fail_once:
                self.fail_once.remove(key)
                status, body = 503, b""
            head = f"HTTP/1.0 {status} -\r\nContent-Length: {len(body)}\r\nContent-Type: {kind}"
            writer.write(f"{head}\r\n\r\n".encode() + body[:-1])
            if gate := self.gates.get(key):
                gate.reached.set()
                await gate.opened.wait()
            writer.write(body[-1:])


@asynccontextmanager
async def memory_registry() -> AsyncIterator[MemoryRegistry]:
    registry, handlers = MemoryRegistry(), []

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handlers.append((asyncio.create_task(registry.handle(reader, writer)), writer))

    async with await asyncio.start_server(accept, "127.0.0.1", 0) as server:
        registry.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        try:
            yield registry
        finally:
            for task, writer in handlers:
                task.cancel()
                if writer.transport.get_write_buffer_size() or not writer.is_closing():
                    writer.transport.abort()
            await asyncio.gather(*(task for task, _ in handlers), return_exceptions=True)
