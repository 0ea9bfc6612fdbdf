"""Leader redirects and the other HTTP responses of a non-leading master."""

from __future__ import annotations

import contextlib
import json
from collections.abc import AsyncIterator

import pytest

from master.api.http.server import MasterHttpServer
from master.api.server import LeaderState
from mesos_py.base.address import Address, MasterAddress
from mesos_py.http.server import Limits
from mesos_py.security.guard import Guard, Realm
from mesos_py.version import VERSION
from tests.kit.http.raw_http import Connection, connected

PATH = "/api/v1/scheduler"
OWN = Address("10.0.0.1", 5060)


def other() -> MasterAddress:
    found = MasterAddress("10.0.0.2", 5060)
    found.http = Address("two", 5050)
    return found


@contextlib.asynccontextmanager
async def front(leader: Address | None, guard: Guard | None = None) -> AsyncIterator[Connection]:
    leading = LeaderState()
    leading.own, leading.own_http = OWN, Address("one", 5050)
    leading.detected = leader
    made = MasterHttpServer(leading, Limits(), guard)
    await made.server.start("127.0.0.1", 0)
    try:
        async with connected(made.server.port) as client:
            yield client
    finally:
        await made.server.close()


@pytest.mark.parametrize("method", ["POST", "GET"])
@pytest.mark.parametrize("path", [PATH, f"/master{PATH}", f"{PATH}?x=%20y", f"{PATH}/z"])
async def test_non_leader_redirects_before_validating_the_request(method: str, path: str) -> None:
    async with front(other()) as client:
        head, body = await client.ask(method, path, body=b"rubbish")
    assert (head.status, body) == (307, b"")
    assert head.headers["location"] == f"//two:5050{path}"


@pytest.mark.parametrize(
    ("leader", "says"),
    [
        (None, b"No leader elected\n"),
        (OWN, b"this master is not ready to lead yet\n"),
        # A leader whose HTTP address is unknown.
        (Address("10.0.0.2", 5060), b"this master is not ready to lead yet\n"),
    ],
)
async def test_requests_get_503_without_a_ready_leader(leader: Address | None, says: bytes) -> None:
    async with front(leader) as client:
        assert (await client.ask("POST", PATH, body=b""))[0].status == 503
        head, body = await client.ask("GET", PATH)
    assert (head.status, body) == (503, says)


@pytest.mark.parametrize("path", ["/redirect", "/master/redirect"])
async def test_redirect_endpoint_points_to_the_leaders_root(path: str) -> None:
    async with front(other()) as client:
        head, body = await client.ask("GET", path)
    assert (head.status, head.headers["location"], body) == (307, "//two:5050", b"")


async def test_redirect_endpoint_gets_503_without_a_leader_and_404_with_a_subpath() -> None:
    async with front(None) as client:
        assert (await client.ask("GET", "/redirect"))[0].status == 503
        assert (await client.ask("GET", "/redirect/x"))[0].status == 404


async def test_non_leader_serves_health_and_version_itself() -> None:
    async with front(other()) as client:
        head, body = await client.ask("GET", "/health")
        assert (head.status, body) == (200, b"")
        head, body = await client.ask("GET", "/version")
    assert head.headers["content-type"] == "application/json"
    reported = json.loads(body)
    assert [int(part) for part in reported["version"].split(".")] >= [1, 0, 0]
    assert reported["mesos_py_version"] == VERSION
    assert {"build_date", "build_time", "build_user"} <= set(reported)


async def test_authentication_is_checked_before_the_leader_redirect() -> None:
    credentials = '{"credentials": [{"principal": "p", "secret": "s"}]}'
    guard = Guard(None, {Realm.HTTP_FRAMEWORKS}, credentials, "mesos-master")
    async with front(other(), guard) as client:
        head, _ = await client.ask("POST", PATH, body=b"")
        assert head.status == 401
        assert head.headers["www-authenticate"] == 'Basic realm="mesos-master-scheduler"'
        # Public endpoints stay public.
        assert (await client.ask("GET", "/health"))[0].status == 200
