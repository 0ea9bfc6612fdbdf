"""Hosts on one switch, built from network namespaces that leave the real network untouched.

::

    with Network() as network:
        master, agent = network.host("master"), network.host("agent")
        process = master.inside(lambda: subprocess.Popen(argv))

The switch is a bridge in its own namespace. Only file descriptors hold the namespaces, so nothing
is mounted and nothing remains after the last process exits.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Self, TypeVar

from pyroute2 import IPRoute

from agent.isolation.network import namespaces
from tests.kit.networks import set_up
from tests.kit.waiting import until

T = TypeVar("T")

_NETWORK: Final = "192.0.2"
_BRIDGE: Final = "switch"
_BR_STATE_FORWARDING: Final = 3


@dataclass(frozen=True)
class Host:
    """A host. `port` is the switch device that it is connected to."""

    name: str
    address: str
    namespace: int
    port: str

    def inside(self, work: Callable[[], T]) -> T:
        """Call `work` on this host. The sockets and processes that it creates stay there."""
        return namespaces.inside(self.namespace, work)


class Network:
    """A switch and its hosts. Creating one without privileges raises PermissionError."""

    def __init__(self) -> None:
        self.hosts: dict[str, Host] = {}
        self.switch = namespaces.create()
        namespaces.inside(self.switch, _add_bridge)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for fd in (*(host.namespace for host in self.hosts.values()), self.switch):
            os.close(fd)
        self.hosts.clear()

    def host(self, name: str) -> Host:
        """Add a host, which is reachable immediately."""
        number = len(self.hosts) + 1
        host = Host(name, f"{_NETWORK}.{number}", namespaces.create(), f"port{number}")
        self.hosts[name] = host
        namespaces.inside(self.switch, lambda: _plug_in(host))
        host.inside(lambda: _switch_on(host))
        # The kernel enables the port asynchronously, and a lost ARP request costs a second.
        until(lambda: self.on_switch(lambda: _is_forwarding(host.port)))
        return host

    def on_switch(self, work: Callable[[], T]) -> T:
        return namespaces.inside(self.switch, work)


def _add_bridge() -> None:
    with IPRoute() as route:
        route.link("add", ifname=_BRIDGE, kind="bridge")
        route.link("set", index=index_of(route, _BRIDGE), state="up")


def _plug_in(host: Host) -> None:
    with IPRoute() as route:
        peer = {"ifname": "eth0", "net_ns_fd": host.namespace}
        route.link("add", ifname=host.port, kind="veth", peer=peer)
        bridge = index_of(route, _BRIDGE)
        route.link("set", index=index_of(route, host.port), master=bridge, state="up")


def _switch_on(host: Host) -> None:
    with IPRoute() as route:
        route.link("set", index=index_of(route, "lo"), state="up")
    set_up("eth0", host.address)


def _is_forwarding(port: str) -> bool:
    with IPRoute() as route:
        (link,) = route.link("get", ifname=port)
    state = link.get_nested("IFLA_LINKINFO", "IFLA_INFO_SLAVE_DATA", "IFLA_BRPORT_STATE")
    return bool(state == _BR_STATE_FORWARDING)


def index_of(route: Any, device: str) -> int:
    """Return the interface index of an existing device."""
    found: list[int] = route.link_lookup(ifname=device)
    return found[0]
