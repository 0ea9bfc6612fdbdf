"""The health route while a master starts."""

import asyncio

from master.api.http import server
from master.api.server import LeaderState
from mesos_py.http.server import Limits


async def test_health_endpoint_waits_until_the_master_has_started(monkeypatch):
    monkeypatch.setattr(server, "_MAX_HEALTH_WAIT_S", None)
    http = server.MasterHttpServer(LeaderState(), Limits())
    http.starting = asyncio.get_running_loop().create_future()
    response = asyncio.create_task(http._health(None))
    for _ in range(5):
        await asyncio.sleep(0)
    assert not response.done()
    http.starting.set_result(None)
    assert (await response).status == 200
