"""Forward the addresses of services with nftables. Everything here blocks, and raises OSError."""

from __future__ import annotations

import contextlib
import hashlib
import socket
from collections.abc import Mapping
from ipaddress import IPv4Address
from pathlib import Path
from typing import Final

import psutil
from pyroute2 import IPRoute

from agent.isolation.network import names, nat, nftables
from agent.isolation.network.links import netlink_errors
from agent.isolation.network.rules import Entry
from agent.services import rules
from mesos_py.model.service_addresses import RANGE
from mesos_py.v1.services_pb2 import Service

_TABLES: Final = "mesos-py-services/"
_MEMBERS: Final = "agent-"
# linux/rtnetlink.h
_LOCAL_ROUTE: Final = {"dst": str(RANGE), "type": "local", "scope": 254, "table": 255, "oif": 1}


class Kernel:
    """An agent's use of its cluster's table, which outlives the agent process. Not thread-safe.

    The agents of one host share the table, because the outdated table of a stopped agent would
    otherwise take the connections. Each agent marks its use with an empty chain, and the last agent
    to leave deletes the table.
    """

    def __init__(self, work_dir: Path) -> None:
        self._member = _MEMBERS + hashlib.sha256(bytes(work_dir.resolve())).hexdigest()[:12]
        self._table = ""
        # The routes of each service in the table, or None if an earlier process wrote them.
        self._applied: dict[str, rules.Routes | None] = {}
        # The network isolators' tables from which those routes were computed.
        self._port_tables: set[str] = set()

    def is_intact(self) -> bool:
        """Return whether the table and a route still exist. A firewall may delete tables."""
        try:
            nat.send("check the table", [nftables.flush_chain(self._table, self._member)])
            # After a flush, the isolator may restore its port mappings later than this table.
            return _port_tables() <= self._port_tables and _has_route()
        except OSError:
            return False

    def join(self, cluster_id: str) -> None:
        """Create or adopt the cluster's table. The next `apply` rewrites all services."""
        table = self._table = _TABLES + cluster_id
        nat.send(f"create {table}", [*rules.base(table), nftables.new_chain(table, self._member)])
        self.leave(keep=table)
        found = (each for each in nat.chains(table) if each.startswith(rules.SERVICE_CHAIN))
        self._applied = {each.removeprefix(rules.SERVICE_CHAIN): None for each in found}
        # A socket needs some route before nftables sees its packets. The default route is enough.
        if not _has_route():
            with netlink_errors(f"add a route to {RANGE}"), IPRoute() as route:
                route.route("replace", **_LOCAL_ROUTE)

    def apply(self, services: Mapping[str, Service], hosts: Mapping[str, IPv4Address]) -> None:
        """Make the table forward exactly these services. `hosts` has the resolved host names."""
        self._port_tables = _port_tables()
        table, inner = self._table, _containers(set(hosts.values()))
        wanted = {ip: _routes(each, hosts, inner) for ip, each in services.items()}
        for ip in wanted | self._applied:
            old, new = self._applied.get(ip, {}), wanted.get(ip, {})
            if old == new:
                continue
            if new:
                nat.send(f"forward {ip}", rules.set_service(table, ip, new))
                self._applied[ip] = new
            else:
                nat.send(f"stop forwarding {ip}", rules.drop_service(table, ip))
                del self._applied[ip]
            for key, listed in (old or {}).items():
                # One flush covers all ports of a host.
                for each in dict(set(listed).difference(new.get(key, ()))).items():
                    nat.flush_conntrack([Entry(*key, *each)])

    def leave(self, keep: str = "") -> None:
        """Stop using all tables but `keep`, and delete what no other agent uses."""
        for table in _tables() - {keep}:
            if self._member in nat.chains(table):
                nat.send(f"leave {table}", [rules.drop_chain(table, self._member)])
                if not any(each.startswith(_MEMBERS) for each in nat.chains(table)):
                    nat.send(f"remove {table}", nftables.drop_table(table))
        if not _tables():
            missing = contextlib.suppress(ProcessLookupError)
            with missing, netlink_errors(f"remove the route to {RANGE}"), IPRoute() as route:
                route.route("del", **_LOCAL_ROUTE)


def _tables() -> set[str]:
    return {each for each in nat.tables() if each.startswith(_TABLES)}


def _port_tables() -> set[str]:
    return {each for each in nat.tables() if each.startswith(names.table(""))}


def _has_route() -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        return not probe.connect_ex((str(RANGE[1]), 1))  # This sends nothing.


def _containers(hosts: set[IPv4Address]) -> dict[tuple[str, IPv4Address, int], Entry]:
    """Return the port mappings of this host's bridged containers, by protocol, host and port.

    The kernel translates a connection only once. A service's address must therefore lead straight
    to a local container, and not to the container's host port.
    """
    interfaces = psutil.net_if_addrs()
    if not any(each.startswith(names.BRIDGES) for each in interfaces):
        return {}
    own = {each.address for listed in interfaces.values() for each in listed}
    local = [each for each in hosts if each.is_loopback or str(each) in own]
    mapped = (each for table in _port_tables() for each in nat.Nat(table).ports())
    return {(each.protocol, host, each.host_port): each for each in mapped for host in local}


def _routes(
    service: Service,
    hosts: Mapping[str, IPv4Address],
    inner: Mapping[tuple[str, IPv4Address, int], Entry],
) -> rules.Routes:
    routes: dict[tuple[str, int], list[tuple[IPv4Address, int]]] = {}
    for port in service.ports:
        for each in port.instances:
            if (host := hosts.get(each.host)) is not None:
                mapped = inner.get((port.protocol, host, each.port))
                target = (mapped.address, mapped.container_port) if mapped else (host, each.port)
                routes.setdefault((port.protocol, port.number), []).append(target)
    return routes
