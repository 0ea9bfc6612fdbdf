"""Name conflicts between repeated requests to create a Docker container."""

from unittest.mock import AsyncMock, Mock

import pytest

from agent.containers.docker import startup
from agent.containers.docker.engine import EngineRejected, EngineUnreachable


@pytest.fixture
def create(tmp_path, monkeypatch):
    monkeypatch.setattr("agent.containers.docker.retries.RETRY_S", 0.0)

    def run(*inspections):
        conflicts = [EngineRejected(409, "name in use") for _ in inspections]
        engine = AsyncMock()
        engine.create.side_effect = [EngineUnreachable("timed out"), *conflicts]
        engine.inspect.side_effect = inspections
        starter = startup.ContainerStarter(engine, Mock(), str(tmp_path), "", Mock())
        container = Mock(signal=None, **{"kill_requested.is_set.return_value": False})
        return starter.create(container, Mock(config={"labels": {}}))

    return run


async def test_docker_create_reuses_a_container_that_was_still_being_created(create):
    assert await create(None, Mock(is_new=True, labels={}, docker_id="d1")) == "d1"


async def test_docker_create_fails_if_the_conflicting_container_never_appears(create):
    with pytest.raises(EngineRejected, match="name in use"):
        await create(*[None] * (startup.MAX_NAME_CONFLICTS + 1))
