"""Who may use the MapReduce tracker's port and the RDD driver's private status page."""

import json
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest
from aiohttp.test_utils import TestClient, TestServer

from frameworks.mapreduce.tracker.access import TrackerAccess
from frameworks.mapreduce.tracker.service import Service
from frameworks.rdd.ui.server import StatusServer
from mesos_py.errors import Unavailable
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.tokens import digest_of
from tests.kit.denials import denying
from tests.kit.http.raw_http import connected

pytestmark = pytest.mark.long


async def test_tracker_admits_listed_principals_and_others_only_to_its_metrics(tmp_path):
    tokens = [{"principal": name, "sha256": digest_of(name).hex()} for name in ("ann", "eve")]
    (tmp_path / "tokens.json").write_text(json.dumps({"tokens": tokens}))
    access = TrackerAccess(SecurityFlags(tokens=tmp_path / "tokens.json"), ["ann"])
    service = Service(Mock(info={}, metrics=lambda: b""), access)

    async def status(principal, path, **headers):
        headers["Authorization"] = f"Bearer {principal}"
        async with client.get(path, headers=headers) as response:
            return response.status

    async with TestClient(TestServer(service.app(), host="127.0.0.1")) as client:
        assert [await status(name, "/v1/tracker") for name in ("ann", "eve")] == [200, 403]
        assert await status("ann", "/v1/tracker", Origin="http://other.example") == 403
        assert await status("eve", "/metrics") == 200
        access.guard.policy.authorizer = denying(Action.GET_ENDPOINTS, on=[METRICS])
        assert await status("eve", "/metrics") == 403
    service.close()


async def test_private_status_page_needs_the_token_in_its_url():
    server = StatusServer("title", "127.0.0.1", 0, private=True)
    server.start(Mock(side_effect=Unavailable("not started")))
    try:
        url = urlsplit(server.url)
        async with connected(url.port) as client:
            assert (await client.ask("GET", f"{url.path}/api"))[0].status == 503
            assert (await client.ask("GET", f"/{'0' * 32}/api"))[0].status == 403
    finally:
        server.stop()
