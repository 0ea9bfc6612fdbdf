import pytest

from tests.kit.agent.image_store import Store
from tests.kit.agent.memory_registry import memory_registry
from tests.kit.registry import Registry


@pytest.fixture(scope="module")
def registry():
    with Registry() as running:
        yield running


@pytest.fixture(scope="module")
def private():
    with Registry({"alice": "alice-password", "bob": "bob-password"}) as running:
        yield running


@pytest.fixture
async def store(tmp_path):
    async with Store(tmp_path) as started:
        yield started


@pytest.fixture
async def memory():
    async with memory_registry() as running:
        yield running
