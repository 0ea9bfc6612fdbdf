"""Service addresses across hosts, with real daemons in network namespaces."""

import socket
import subprocess
import sys

import pytest

from bench.processes import processes
from bench.services.site import Site, enter
from bench.services.stack import PROGRAMS, Stack
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "nft", "nsenter")

QUICK = {"update": {"stable_for": "1s"}}
SERVER = f"exec {sys.executable} -m http.server"
WEB = {"name": "web", "type": "service", "command": f"{SERVER} $PORT", "health": {"tcp": True}}
WEB |= {"ports": [{"name": "http"}], **QUICK}
FETCH = "import http.client as h, sys; c = h.HTTPConnection(sys.argv[1]); c.request('GET', '/')"


@pytest.fixture
def site():
    with processes() as running:
        yield Site(running)


def answers(host, address):
    with host.inside(socket.socket) as sock:
        sock.settimeout(2)
        return not sock.connect_ex(address)


def nft(host, *words):
    return subprocess.check_output([*enter(host), "nft", *words], text=True)


@pytest.mark.extended
@pytest.mark.skipif(not all(each.exists() for each in PROGRAMS), reason="no Redis or Celery")
def test_celery_example_loses_no_connection_and_outlives_a_crash_of_redis(site):
    stack = Stack(site, **QUICK)

    with stack.traffic() as releases:
        stack.release("2")
        stack.drain()
    assert set(releases) == {"1", "2"}

    before = stack.clients_of_redis()
    stack.crash_redis()
    assert stack.clients_of_redis() == before


def test_address_outlives_a_flush_the_agent_and_the_master_until_the_cleanup(site):
    server, client = site.add_agent(), site.add_agent()
    site.apply(WEB | {"require": {"hostname": server.address}})
    address = site.address_of("web")
    until(lambda: answers(client, address))

    nft(client, "flush", "ruleset")
    until(lambda: answers(client, address))

    site.running.stop(site.master)
    site.running.kill(site.agents[client])
    assert answers(client, address)

    work_dir = site.running.directory / client.name
    cleanup = "agent", "--recover", "cleanup", "--master", site.address, "--work-dir", work_dir
    subprocess.run([*enter(client), *site.running.command, *cleanup], check=True)
    site.running.stop(site.agents[server])
    assert nft(client, "list", "ruleset") == nft(server, "list", "ruleset") == ""


def test_bridged_service_answers_bridged_and_host_clients_on_every_agent(site):
    hosts = [site.add_agent("--isolation", "network") for _ in range(2)]
    inner = {"command": f"{SERVER} 8000", "ports": [{"name": "http", "container": 8000}]}
    site.apply(WEB | inner | {"require": {"hostname": hosts[0].address}})
    client = {"type": "batch", "command": f'{sys.executable} -c "{FETCH}" $WEB'}
    client["templates"] = [{"env": "WEB", "text": '{{ endpoint("web") }}'}]
    clients = [
        client
        | {
            "name": f"{network}-{host.name}",
            "network": network,
            "require": {"hostname": host.address},
        }
        for host in hosts
        for network in ("host", "bridge")
    ]

    site.apply(*clients)

    assert {site.status(each["name"])["state"] for each in clients} == {"succeeded"}
    ip, _ = site.address_of("web")
    # The only instance calls itself, at its container port.
    site.cli("job", "exec", "web", "--", sys.executable, "-c", FETCH, f"{ip}:8000")


@pytest.mark.extended
def test_bridged_service_answers_again_after_a_flush_on_its_host(site):
    server, client = site.add_agent("--isolation", "network"), site.add_agent()
    inner = {"command": f"{SERVER} 8000", "ports": [{"name": "http", "container": 8000}]}
    site.apply(WEB | inner | {"require": {"hostname": server.address}})
    address = site.address_of("web")
    until(lambda: answers(client, address))

    nft(server, "flush", "ruleset")

    until(lambda: answers(client, address) and answers(server, address))
