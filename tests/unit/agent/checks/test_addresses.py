"""Probes of servers that listen on the agent's address, or that redirect."""

import asyncio
import os
import socket
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from agent.checks.addresses import Addresses
from agent.checks.prober import Prober
from agent.core.state.effects import StartProbe
from mesos_py.builders.tasks import health_http
from mesos_py.model.check_specs import HttpProbe, TcpProbe, health_plan

HOST = "127.0.0.2"


async def outcome(probe):
    ended = asyncio.Queue()
    events = SimpleNamespace(
        probe_ended=lambda *result: ended.put_nowait(result[-1]), flush_container_events=list
    )
    prober = Prober(None, lambda _: os.getpid(), events)
    prober.start(StartProbe("c", "health", 1, probe, 60.0))
    return await ended.get()


async def handle(request):
    if "to" in request.query:
        return web.Response(status=302, headers={"Location": request.query["to"]})
    return web.Response(status=401 if request.path == "/login" else 200)


@pytest.fixture
async def port():
    # The bound socket keeps other tests from listening on this port of 127.0.0.1.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        async with RawTestServer(handle, host=HOST, port=closed.getsockname()[1]) as server:
            yield server.port


@pytest.mark.parametrize("kind", [HttpProbe, TcpProbe])
async def test_probe_tries_the_agents_address_only_on_request(port, kind):
    assert (await outcome(kind(port, agent_host=HOST))).good
    assert (await outcome(kind(port))).good is False


async def test_redirect_is_followed_unless_it_is_accepted(port):
    followed = await outcome(HttpProbe(port, "/?to=/login", agent_host=HOST))
    assert followed.text.endswith("returned 401 after a redirect to /login")
    probe = HttpProbe(port, "/?to=/login", follow_redirects=False, agent_host=HOST)
    assert (await outcome(probe)).value == 302


@pytest.mark.parametrize("scheme", ["http:", ""])
async def test_redirect_to_another_host_passes_without_a_request(port, scheme):
    async with RawTestServer(handle, host="127.0.0.3") as other:
        path = f"/?to={scheme}//127.0.0.3:{other.port}/login"
        result = await outcome(HttpProbe(port, path, agent_host=HOST))
    assert (result.good, result.value) == (True, 302)


async def test_name_yields_only_the_addresses_of_this_machine(monkeypatch):
    answers = [(0, 0, 0, "", (each, 0)) for each in ("192.0.2.1", "192.0.2.2")]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: answers)
    monkeypatch.setattr("agent.checks.addresses._interface_addresses", lambda: ["192.0.2.2"])
    assert await Addresses().find("node1", ()) == ["192.0.2.2"]


async def test_host_header_is_sent_also_after_a_redirect():
    seen = []

    async def record(request):
        seen.append(request.headers["Host"])
        return await handle(request)

    async with RawTestServer(record) as server:
        check = health_http(server.port, "/?to=/next")
        check.host_header = "shop.test:8443"
        assert (await outcome(health_plan("health", check).probe)).good

    assert seen == ["shop.test:8443"] * 2
