"""How an agent applies the master's services, with a fake kernel and name server."""

import asyncio
import socket
from ipaddress import IPv4Address
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from agent.services import lookups, manager
from mesos_py.v1.services_pb2 import Service, Update
from tests.kit.forwarding import IP, table


def look_up(host):
    if host != "known":
        raise socket.gaierror
    return "127.0.0.7"


@pytest.fixture
def kernel(monkeypatch):
    fake = Mock()
    monkeypatch.setattr(manager, "_kernel", lambda _: fake)
    monkeypatch.setattr(manager, "has_capability", lambda _: True)
    monkeypatch.setattr(socket, "gethostbyname", look_up)
    monkeypatch.setattr(lookups, "_PATIENCE_S", 60)
    return fake


@pytest.fixture
async def send(tmp_path, kernel):
    """Return a function that sends a service, and returns what templates learn afterwards."""
    state = SimpleNamespace(settings=SimpleNamespace(work_dir=str(tmp_path)), containers={})
    services = manager.Services(state, "auto")
    running = asyncio.create_task(services.run())

    def update(*instances):
        services.on_update(Update(services=table(*instances).values(), complete=True))
        return services.for_templates()

    yield update
    running.cancel()
    await asyncio.wait([running])
    await services.close(keep_rules=False)


async def test_host_name_goes_before_the_agents_ip_address_if_it_resolves(send, kernel):
    await send(*(Service.Instance(host=each, agent_ip="127.0.0.9") for each in ("known", "other")))

    hosts = kernel.apply.call_args.args[1]
    assert hosts == {"known": IPv4Address("127.0.0.7"), "other": IPv4Address("127.0.0.9")}


async def test_service_without_an_ipv4_host_is_reported_to_templates(send):
    found = await send(Service.Instance(host="other", agent_ip="::1"))

    assert found["unserved"] == {IP: "host 'other' has no IPv4 address"}


async def test_kernel_without_nftables_makes_the_agent_use_the_proxy(send, kernel):
    kernel.join.side_effect = OSError("not supported")

    assert await send() == {"forwarding": "proxy", "unserved": {}}


async def test_later_kernel_failure_keeps_the_addresses_and_is_retried(send, kernel):
    kernel.apply.side_effect = [OSError("no memory"), None]

    assert await send() == {"forwarding": "kernel", "unserved": {IP: "no memory"}}
    assert await send() == {"forwarding": "kernel", "unserved": {}}


@pytest.mark.parametrize("earlier", ["kernel", "proxy"])
async def test_changed_flag_waits_for_a_start_without_tasks(send, kernel, tmp_path, earlier):
    kernel.join.side_effect = OSError if earlier == "proxy" else None
    await send()
    settings = SimpleNamespace(work_dir=str(tmp_path))

    states = (SimpleNamespace(settings=settings, containers=each) for each in ({"c": None}, {}))

    assert [manager.Services(each, "off").mode for each in states] == [earlier, ""]
