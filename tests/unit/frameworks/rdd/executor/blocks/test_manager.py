"""Races while blocks move: no operation closes another block's descriptor."""

from __future__ import annotations

import asyncio
import os
import pickle
from typing import Any

import pytest

from frameworks.rdd.driver.backend import BroadcastHeader
from frameworks.rdd.executor import packets
from frameworks.rdd.executor.blocks import broadcast
from frameworks.rdd.executor.blocks.manager import BlockManager
from frameworks.rdd.executor.blocks.store import Block
from frameworks.rdd.executor.settings import Settings
from frameworks.rdd.executor.worker_messages import Reserve
from frameworks.rdd.protocol.messages import Forget
from mesos_py.errors import Unavailable

BLOCK = ("rdd", 1, 0)


class Driver:
    """A fake Uplink that reports two executors holding every block."""

    def __init__(self) -> None:
        self.messages: list = []

    def send(self, message) -> None:
        self.messages.append(message)

    async def locate(self, wanted, has=()) -> dict:
        return dict.fromkeys(wanted, ("one", "two"))


class Peers:
    """Fake peers that serve `content`."""

    def __init__(self, content: bytes) -> None:
        self.content = content

    async def fetch_from_any(self, addresses, block, on_data) -> int:
        # The first peer's transfer breaks off.
        on_data(b"longer than that of the second", 0)
        on_data(self.content, 0)
        return len(self.content)


def keeper_in(directory, content: bytes = b"") -> BlockManager:
    settings = Settings("e", "d:1", str(directory), 1, 100, "here", "127.0.0.1")
    uplink: Any = Driver()
    peers: Any = Peers(content)
    return BlockManager(settings, uplink, peers)


def in_memory(data: bytes, **how) -> Block:
    fd = packets.memory_file("test")
    packets.write_all(fd, data, 0)
    return Block(BLOCK, len(data), fd, **how)


def test_block_recreated_while_its_old_copy_spills_to_disk_stays_in_memory(tmp_path, monkeypatch):
    to_thread = asyncio.to_thread

    async def later_in_thread(*call):
        # A quick thread could otherwise finish before the test has recreated the block.
        await asyncio.sleep(0)
        return await to_thread(*call)

    monkeypatch.setattr(asyncio, "to_thread", later_in_thread)

    async def scenario() -> None:
        keeper = keeper_in(tmp_path)
        old = in_memory(b"o" * 90, spill=True)
        keeper.store.put(old)
        making = asyncio.create_task(keeper.reserve(1, Reserve(("rdd", 2, 0), 50)))
        # This starts the spill.
        await asyncio.sleep(0)
        assert old.moving
        keeper.forget(Forget(rdds=(1,)))
        new = in_memory(b"n" * 10)
        assert keeper.store.put(new)
        assert await making
        assert new.in_memory
        assert keeper.store.memory_bytes == 10
        assert keeper.store.disk_bytes == 0
        assert packets.read_all(new.fd, 10) == b"n" * 10
        assert list((tmp_path / "blocks").iterdir()) == []
        keeper.close()

    asyncio.run(scenario())


def test_block_fetched_from_a_peer_has_no_leftover_bytes(tmp_path):
    async def scenario() -> None:
        fd = await keeper_in(tmp_path, b"short").get(BLOCK)
        assert os.fstat(fd).st_size == 5
        os.close(fd)

    asyncio.run(scenario())


def test_broadcast_destroyed_during_its_fetch_raises_unavailable(tmp_path):
    async def scenario() -> None:
        uplink: Any = Driver()
        peers: Any = Peers(pickle.dumps(BroadcastHeader(0, 0)))
        broadcasts = broadcast.Broadcasts("d:1", uplink, peers)
        getting = asyncio.create_task(broadcasts.get(1))
        await asyncio.sleep(0)
        # This runs after the callback that wakes the waiter, but before the waiter resumes.
        broadcasts._tasks[1].add_done_callback(lambda _: broadcasts.forget(1))
        with pytest.raises(Unavailable, match="destroyed"):
            await getting
        await broadcasts.close()

    asyncio.run(scenario())
