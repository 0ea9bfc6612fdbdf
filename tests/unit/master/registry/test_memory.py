"""The registry in memory."""

import pytest

from master.registry.memory import MemoryState, MemoryStorage
from tests.kit.master.storage_contract import StorageContract


class TestMemory(StorageContract):
    @pytest.fixture
    def opening(self):
        shelf = MemoryState()
        return lambda: MemoryStorage(shelf)


async def test_in_memory_registries_without_shared_state_are_independent():
    first, second = MemoryStorage(), MemoryStorage()
    await first.claim()
    await first.write([{"agent/1": b"a"}])
    assert (await second.claim()).records == {}
