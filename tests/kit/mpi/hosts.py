"""A cluster whose master, agents and client are separate hosts with several interfaces.

Each host also has an interface with the same address everywhere, like Docker's bridge. A process
that advertises that address is unreachable.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from pyroute2 import IPRoute

from tests.kit.chaos.daemons import HostDaemon
from tests.kit.chaos.hosts import Host, Network
from tests.kit.chaos.wires import Drop, Wires, both_ways
from tests.kit.cluster import Cluster
from tests.kit.listeners import assert_dropped, ports_of
from tests.kit.mpi.jobs import guards_below
from tests.kit.networks import set_up

EVERYWHERE: Final = "172.17.0.1"
# Detect a partition within seconds.
_MASTER: Final = {
    "agent_ping_interval": "1s",
    "max_agent_ping_timeouts": "4",
    "agent_reregister_timeout": "1s",
    "first_offer_timeout": "2s",
    "port": "5050",
}


class MpiHosts(Cluster):
    """A network, a master and the host `head`, where jobs start. Create it with `mpi_hosts`."""

    def __init__(self, directory: Path, network: Network, *, named_by_address: bool) -> None:
        super().__init__(directory)
        self._named_by_address = named_by_address
        self.network = network
        self.wires = Wires(network)
        self.head = self._host("head")
        self.master = HostDaemon("master", self._host("master"), directory, dict(_MASTER))
        self.masters = [self.master]

    @property
    def address(self) -> str:
        return f"{self.network.hosts['master'].address}:5050"

    def agent(self, name: str, resources: str = "", **flags: str) -> HostDaemon:
        host = self._host(name)
        hostname = host.address if self._named_by_address else name
        own = {"master": self.address, "hostname": hostname, "resources": resources}
        own |= {"tasks_on_exit": "end", **flags}
        agent = HostDaemon("agent", host, self.directory, own)
        self.agents.append(agent)
        return agent

    def cut(self, name: str) -> list[Drop]:
        """Return the rules that partition a host from all others."""
        hosts = self.network.hosts
        others = hosts.keys() - {name}
        return [drop for other in others for drop in both_ways(hosts[name], hosts[other])]

    def idle(self) -> list[str]:
        """Return the connected agents that have nothing allocated."""
        rows = json.loads(self.head.inside(lambda: self.cli("agents", "--json")).out)
        free = [row for row in rows if row["state"] == "connected" and not row["allocated"]]
        return sorted(row["hostname"] for row in free)

    def assert_guards_refuse_a_stranger(self, client_pid: int, *, count: int) -> None:
        """Connect to each guard of a job from the master's host, which runs no part of the job."""
        guards = guards_below(client_pid, *(each.process.pid for each in self.agents))
        assert len(guards) == count
        hosts = self.network.hosts
        by_namespace = {os.fstat(each.namespace).st_ino: each.address for each in hosts.values()}
        for guard in guards:
            address = by_namespace[Path(f"/proc/{guard.pid}/ns/net").stat().st_ino]
            exposed = [port for ip, port in ports_of(guard) if ip != "127.0.0.1"]
            assert exposed
            for port in exposed:
                hosts["master"].inside(partial(assert_dropped, address, port))

    def _host(self, name: str) -> Host:
        host = self.network.host(name)
        host.inside(_add_docker_interface)
        return host


def _add_docker_interface() -> None:
    with IPRoute() as route:
        route.link("add", ifname="docker0", kind="veth", peer={"ifname": "inside0"})
        route.link("set", index=route.link_lookup(ifname="inside0")[0], state="up")
    set_up("docker0", EVERYWHERE, 16)


@contextmanager
def mpi_hosts(
    directory: Path, *agents: str, resources: str, named_by_address: bool = False
) -> Iterator[MpiHosts]:
    """Start a cluster with these agents. Raise PermissionError if unprivileged.

    No host can resolve the agents' host names, unless they are `named_by_address`.
    """
    with ExitStack() as stack:
        cluster = MpiHosts(
            directory, stack.enter_context(Network()), named_by_address=named_by_address
        )
        with cluster:
            for name in agents:
                cluster.agent(name, resources).launch()
            for agent in cluster.agents:
                agent.ready()
            yield cluster
