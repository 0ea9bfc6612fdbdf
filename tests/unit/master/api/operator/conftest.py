import pytest

from tests.kit.master.operator_service import Scene


@pytest.fixture
async def scene():
    made = Scene()
    yield made
    await made.channels.close()
    made.shell.stop()
    made.world.check()
