"""Netlink operations on the agent's bridge, veth pairs and rate limits.

Failures raise OSError with the kernel's errno and the attempted action.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from socket import AF_INET
from typing import Any, Final

from pyroute2 import IPRoute
from pyroute2.netlink.exceptions import NetlinkDumpInterrupted, NetlinkError
from pyroute2.netlink.rtnl import TC_H_ROOT

from agent.isolation.network import names, namespaces

# Name of the veth end inside the container.
CONTAINER_DEVICE: Final = "eth0"
_DEFAULT_MTU: Final = 1500
_ETH_P_ALL: Final = 0x0003
# Handle and parent of the ingress qdisc.
_INGRESS: Final = 0xFFFF0000
_AT_INGRESS: Final = 0xFFFFFFF1
# Token bucket settings: minimum burst in bytes, burst in seconds, and maximum latency.
_MIN_BURST: Final = 64 * 1024
_BURST_S: Final = 0.02
_QUEUE: Final = "50ms"
_MAX_LISTINGS: Final = 50


@dataclass(frozen=True)
class Device:
    """A network device in the current namespace."""

    index: int
    name: str
    alias: str | None
    kind: str | None
    mtu: int


@contextlib.contextmanager
def netlink_errors(action: str) -> Iterator[None]:
    """Convert a NetlinkError to an OSError that names the attempted action."""
    try:
        yield
    except NetlinkDumpInterrupted as error:
        raise InterruptedError(errno.EINTR, f"{action}: the list keeps changing") from error
    except NetlinkError as error:
        raise OSError(error.code, f"{action}: {os.strerror(error.code)}") from error


def repeated_if_interrupted[**P, T](work: Callable[P, T]) -> Callable[P, T]:
    """Decorate an idempotent function that lists kernel objects within `netlink_errors`.

    The kernel marks a list as inconsistent if it changes while it is read, as when Docker starts a
    container. The reader must then begin again.
    """

    @functools.wraps(work)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        for _ in range(_MAX_LISTINGS - 1):
            with contextlib.suppress(InterruptedError):
                return work(*args, **kwargs)
        return work(*args, **kwargs)

    return run


@repeated_if_interrupted
def devices() -> list[Device]:
    with netlink_errors("list the network devices"), IPRoute() as route:
        return [_device(each) for each in route.get_links()]


def find(name: str) -> Device | None:
    with netlink_errors(f"look up the device {name}"), IPRoute() as route:
        return _find(route, name)


@repeated_if_interrupted
def addresses() -> list[tuple[str, IPv4Interface]]:
    """Return (device name, address) for all IPv4 addresses in the current namespace."""
    with netlink_errors("list the addresses"), IPRoute() as route:
        by_index = {each["index"]: each.get_attr("IFLA_IFNAME") for each in route.get_links()}
        return [
            (
                by_index.get(each["index"], "?"),
                IPv4Interface((each.get_attr("IFA_ADDRESS"), each["prefixlen"])),
            )
            for each in route.get_addr(family=AF_INET)
        ]


# ---- The bridge -----------------------------------------------------------------------


@repeated_if_interrupted
def make_bridge(name: str, alias: str, gateway: IPv4Address, network: IPv4Network) -> None:
    """Create the bridge with its address and alias, or complete a partial setup."""
    with netlink_errors(f"create the bridge {name}"), IPRoute() as route:
        found = _find(route, name)
        if found is None:
            # Without an explicit MAC address, the bridge's changes with its ports.
            route.link("add", ifname=name, kind="bridge", address=names.mac(gateway))
            found = _find(route, name)
            assert found is not None
        elif found.kind != "bridge" or found.alias not in (None, alias):
            raise OSError(
                errno.EEXIST, f"the device {name} already exists and is not this agent's bridge"
            )
        # An explicit MTU does not change with the bridge's ports.
        route.link("set", index=found.index, ifalias=alias, mtu=_mtu(route))
        for each in route.get_addr(family=AF_INET, index=found.index):
            if each.get_attr("IFA_ADDRESS") != str(gateway):
                route.addr(
                    "del",
                    index=found.index,
                    address=each.get_attr("IFA_ADDRESS"),
                    prefixlen=each["prefixlen"],
                )
        with _ignore_existing():
            route.addr("add", index=found.index, address=str(gateway), prefixlen=network.prefixlen)
        route.link("set", index=found.index, state="up")


def remove(name: str, alias: str) -> None:
    """Remove the named device if it exists and its alias starts with `alias`."""
    with netlink_errors(f"remove the device {name}"), IPRoute() as route:
        found = _find(route, name)
        if found is None or not (found.alias or "").startswith(alias):
            return
        try:
            route.link("del", index=found.index)
        except NetlinkError as error:
            if error.code != errno.ENODEV:  # removed with its namespace
                raise


# ---- A container's devices --------------------------------------------------------------


def connect(
    namespace: int, name: str, bridge: str, alias: str, address: IPv4Interface, gateway: IPv4Address
) -> None:
    """Create a veth pair between the bridge and a namespace. `name` is the host end."""
    with netlink_errors(f"connect {name} to {bridge}"), IPRoute() as route:
        master = _find(route, bridge)
        if master is None:
            raise NetlinkError(errno.ENODEV)
        inside = {
            "ifname": CONTAINER_DEVICE,
            "net_ns_fd": namespace,
            "address": names.mac(address.ip),
            "mtu": master.mtu,
        }
        route.link("add", ifname=name, kind="veth", mtu=master.mtu, peer=inside)
        index = _index_of(route, name)
        route.link("set", index=index, ifalias=alias, master=master.index, state="up")
        # Hairpin mode lets a container reach itself through a host port when br_netfilter is
        # enabled.
        route.brport("set", index=index, mode=1)
    namespaces.inside(namespace, lambda: _set_up(address, gateway))


def loopback(namespace: int) -> None:
    """Bring up the loopback device in a namespace."""
    namespaces.inside(namespace, lambda: _set_up(None, None))


def _set_up(address: IPv4Interface | None, gateway: IPv4Address | None) -> None:
    """Configure the devices and default route. Must run in the container's namespace."""
    with netlink_errors("set up the container's network"), IPRoute() as route:
        route.link("set", index=_index_of(route, "lo"), state="up")
        if address is not None:
            index = _index_of(route, CONTAINER_DEVICE)
            route.addr(
                "add", index=index, address=str(address.ip), prefixlen=address.network.prefixlen
            )
            route.link("set", index=index, state="up")
            route.route("add", gateway=str(gateway))


def traffic(name: str) -> dict[str, int] | None:
    """Return a device's rx and tx counters."""
    with netlink_errors(f"read the counters of {name}"), IPRoute() as route:
        for each in route.link("get", ifname=name):
            counters = each.get_attr("IFLA_STATS64")
            return None if counters is None else {key: int(counters[key]) for key in counters}
    return None


# ---- Rates ------------------------------------------------------------------------------


def limit_ingress(name: str, rate: int | None) -> None:
    """Limit traffic into a container at its host veth `name`. None removes the limit."""
    with netlink_errors(f"set the ingress limit on {name}"), IPRoute() as route:
        _shape(route, _index_of(route, name), rate)


def limit_egress(name: str, shaper: str, alias: str, rate: int | None) -> None:
    """Limit traffic out of a container through the ifb device `shaper`. None removes it."""
    with netlink_errors(f"set the egress limit on {name}"), IPRoute() as route:
        index = _index_of(route, name)
        existing = _find(route, shaper)
        if rate is None:
            if existing is not None:
                with _ignore_missing():
                    route.tc("del", index=index, parent=_AT_INGRESS)
                route.link("del", index=existing.index)
            return
        if existing is None:
            _make_shaper(shaper, alias)
        through = _index_of(route, shaper)
        route.link("set", index=through, state="up")
        _shape(route, through, rate)
        if existing is None:
            route.tc("add", "ingress", index)
            route.tc(
                "add-filter",
                "u32",
                index,
                0,
                parent=_INGRESS,
                prio=1,
                protocol=_ETH_P_ALL,
                target=0x10000,
                keys=["0x0/0x0+0"],
                action={
                    "kind": "mirred",
                    "direction": "egress",
                    "action": "redirect",
                    "ifindex": through,
                },
            )


def _make_shaper(name: str, alias: str) -> None:
    """Create an ifb device in a temporary namespace, set its alias and move it here.

    A crash therefore never leaves a device without an alias that identifies its owner.
    """
    here, elsewhere = namespaces.own(), namespaces.create()

    def work() -> None:
        with netlink_errors(f"create the device {name}"), IPRoute() as route:
            route.link("add", ifname=name, kind="ifb")
            index = _index_of(route, name)
            route.link("set", index=index, ifalias=alias)
            route.link("set", index=index, net_ns_fd=here)

    try:
        namespaces.inside(elsewhere, work)
    finally:
        os.close(here)
        os.close(elsewhere)


def _shape(route: Any, index: int, rate: int | None) -> None:
    if rate is None:
        with _ignore_missing():
            route.tc("del", index=index, parent=TC_H_ROOT)
        return
    bytes_s = rate // 8
    burst = max(_MIN_BURST, int(bytes_s * _BURST_S))
    route.tc("replace", "tbf", index, rate=bytes_s, burst=burst, latency=_QUEUE)


def _mtu(route: Any) -> int:
    """Return the smallest MTU among the host's default routes."""
    indexes = {each.get_attr("RTA_OIF") for each in route.get_default_routes(family=AF_INET)}
    # Query by index, because listing all devices is slow with many containers.
    devices = [each for index in indexes for each in route.link("get", index=index)]
    return min((int(each.get_attr("IFLA_MTU")) for each in devices), default=_DEFAULT_MTU)


# --- Helpers -------------------------------------------------------------------------------------


def _device(found: Any) -> Device:
    info = found.get_attr("IFLA_LINKINFO")
    kind = None if info is None else info.get_attr("IFLA_INFO_KIND")
    return Device(
        found["index"],
        found.get_attr("IFLA_IFNAME"),
        found.get_attr("IFLA_IFALIAS"),
        kind,
        int(found.get_attr("IFLA_MTU") or _DEFAULT_MTU),
    )


def _find(route: Any, name: str) -> Device | None:
    try:
        for each in route.link("get", ifname=name):
            return _device(each)
    except NetlinkError as error:
        if error.code != errno.ENODEV:
            raise
    return None


def _index_of(route: Any, name: str) -> int:
    """Return a device's index. Raise NetlinkError if it does not exist."""
    found = _find(route, name)
    if found is None:
        raise NetlinkError(errno.ENODEV)
    return found.index


@contextlib.contextmanager
def _ignore_missing() -> Iterator[None]:
    """Ignore the error from deleting an object that does not exist."""
    try:
        yield
    except NetlinkError as error:
        if error.code not in (errno.ENOENT, errno.EINVAL):
            raise


@contextlib.contextmanager
def _ignore_existing() -> Iterator[None]:
    """Ignore the error from adding an object that already exists."""
    try:
        yield
    except NetlinkError as error:
        if error.code != errno.EEXIST:
            raise
