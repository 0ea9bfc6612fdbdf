"""The nftables table that forwards the addresses of services."""

import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Address

import pytest

from agent.services.kernel import Kernel
from frameworks.jobs.core.spec.network import MAX_PORTS
from frameworks.jobs.core.state.addresses import MAX_INSTANCES
from mesos_py.v1.services_pb2 import Service
from tests.kit import networks
from tests.kit.forwarding import IP, PORT, ForwardingContract, ask, instance, table

pytestmark = pytest.mark.needs("root", "nft")

HOSTS = {each: IPv4Address(each) for each in ("127.0.0.1", networks.ADDRESS, networks.NEIGHBOUR)}
ADDRESS = IP, PORT


def run(command):
    return subprocess.check_output(command.split(), text=True)


@pytest.fixture
def machine():
    with networks.machine() as made:
        yield made


@pytest.fixture
def join(machine, tmp_path):
    """Return a function that starts an agent's forwarding, and returns its `apply` and `leave`."""
    with ThreadPoolExecutor(1) as thread:

        def start(name):
            kernel = Kernel(tmp_path / name)
            thread.submit(kernel.join, "cluster").result()
            return (
                lambda services: thread.submit(kernel.apply, services, HOSTS).result(),
                lambda: thread.submit(kernel.leave).result(),
            )

        yield start


@pytest.fixture
def forward(join):
    return join("agent")[0]


class TestKernel(ForwardingContract):
    address = ADDRESS


def test_host_without_a_default_route_reaches_another_host(machine, forward):
    with instance(b"far", host=networks.NEIGHBOUR, where=machine.outside) as far:
        forward(table(far))
        assert ask(ADDRESS) == b"far"


@pytest.mark.parametrize("host", ["127.0.0.1", networks.ADDRESS])
def test_udp_server_on_the_clients_host_sees_that_host_and_can_reply(forward, host):
    server, client = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
    with server, client:
        server.bind(("", 31000))
        server.settimeout(60)
        client.settimeout(60)
        forward(table(Service.Instance(host=host, port=31000), protocol="udp"))

        client.sendto(b"?", ADDRESS)
        _, source = server.recvfrom(1)
        server.sendto(b"!", source)

        assert (source[0], client.recvfrom(1)) == (host, (b"!", ADDRESS))


def test_listener_on_the_service_port_never_gets_the_connections(forward):
    with socket.create_server(("", PORT)), instance(b"a") as a:
        forward(table(a))
        assert ask(ADDRESS) == b"a"
        forward(table())
        with pytest.raises(ConnectionRefusedError):
            ask(ADDRESS)


def test_neighbour_cannot_use_the_host_as_a_gateway_to_services(machine, forward):
    machine.outside(lambda: run(f"ip route add default via {networks.ADDRESS}"))
    with instance(b"far", host=networks.NEIGHBOUR, where=machine.outside) as far:
        forward(table(far))
        with pytest.raises(ConnectionRefusedError):
            machine.outside(lambda: ask(ADDRESS))


def test_no_connection_is_lost_while_rules_change_and_the_agent_restarts(join, forward):
    with instance(b"a") as a, instance(b"b") as b, ThreadPoolExecutor(1) as pool:
        forward(table(a))
        asking = pool.submit(lambda: {ask(ADDRESS) for _ in range(2000)})
        while not asking.done():
            restarted, _ = join("agent")
            for each in (a, b, a), (b, a), (b,):
                restarted(table(*each))
        assert asking.result() == {b"a", b"b"}


def test_restarted_agent_removes_a_service_that_was_deleted_meanwhile(join, forward):
    with instance(b"a") as a:
        forward(table(a))
    assert IP in run("nft list ruleset")

    join("agent")[0]({})

    assert IP not in run("nft list ruleset")


def test_table_and_route_stay_until_the_last_agent_of_the_host_leaves(join):
    routes = run("ip -4 route show table all")
    (forward, first_leaves), (_, second_leaves) = join("first"), join("second")
    with instance(b"a") as a:
        forward(table(a))
        first_leaves()
        assert ask(ADDRESS) == b"a"

    second_leaves()

    assert (run("nft list ruleset"), run("ip -4 route show table all")) == ("", routes)


def test_service_with_the_most_ports_and_instances_is_forwarded(forward):
    with instance(b"a") as a:
        services = table()
        for number in range(65536 - MAX_PORTS, 65536):
            services[IP].ports.add(protocol="tcp", number=number, instances=[a] * MAX_INSTANCES)
        forward(services)
        assert ask((IP, 65535)) == b"a"
