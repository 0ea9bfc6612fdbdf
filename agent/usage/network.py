"""Periodic sampling of the host's network throughput, which the master puts in the cell state."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import psutil

from agent.usage.network_rates import Sample, usage_between
from mesos_py.errors import HostNotReady
from mesos_py.telemetry import logs
from mesos_py.v1.types_pb2 import NetworkUsage

log = logs.get("agent.network")

ROUTE_TABLE: Final = Path("/proc/net/route")


def check_interface(name: str | None) -> None:
    """Raise HostNotReady if `--network-interface` names an unknown interface."""
    if name is not None and name not in (available := psutil.net_io_counters(pernic=True)):
        reason = f"is not a network interface (available: {', '.join(sorted(available))})"
        raise HostNotReady("network-interface", name, reason)


def default_interface(addresses: Sequence[str]) -> str | None:
    """Return the interface of the first local IP address, or else of the IPv4 default route."""
    owners = {
        # Strip IPv6 zones (fe80::1%eth0) and alias labels (eth0:1), which have no counters.
        ipaddress.ip_address(entry.address.partition("%")[0]): name.partition(":")[0]
        for name, entries in psutil.net_if_addrs().items()
        for entry in entries
        if entry.family in (socket.AF_INET, socket.AF_INET6)
    }
    for text in addresses:
        address = ipaddress.ip_address(text.partition("%")[0])
        if address not in owners and address.is_loopback:
            # The interface lists only one address of 127.0.0.0/8.
            address = ipaddress.ip_address("127.0.0.1")
        if address in owners:
            return owners[address]
    return _default_route_interface()


def _default_route_interface() -> str | None:
    routes = []
    for line in ROUTE_TABLE.read_text().splitlines()[1:]:
        name, _, _, _, _, _, metric, mask, *_ = line.split()
        # Blackhole and unreachable routes have the interface "*".
        if int(mask, 16) == 0 and name != "*":
            routes.append((int(metric), name))
    return min(routes)[1] if routes else None


class NetworkSampler:
    """Measures one interface and passes each result to `report`, or None if it is unavailable.

    Args:
        interface: The interface to measure, or None to select it by `addresses`.
        addresses: The agent's IP addresses, in order of preference.
        speed_mbps: The link speed, or None to ask the kernel.
        report: Called on the event loop.
    """

    def __init__(
        self,
        interface: str | None,
        addresses: Sequence[str],
        speed_mbps: float | None,
        report: Callable[[NetworkUsage | None], None],
    ) -> None:
        self._interface = interface
        self._addresses = addresses
        self._speed_mbps = speed_mbps
        self._report = report
        self._previous: Sample | None = None
        self._failing = False

    async def run(self, interval_s: float) -> None:
        """Sample until cancelled."""
        while True:
            await self.sample()
            await asyncio.sleep(interval_s)

    async def sample(self) -> None:
        """Read the counters and report the rates since the previous call."""
        previous = self._previous
        try:
            # Link speed queries can block on the kernel's routing lock.
            current = await asyncio.to_thread(self._read)
        except OSError as error:
            if not self._failing:
                log.warning("cannot measure network usage; see --network-interface", why=str(error))
            self._previous, self._failing = None, True
            self._report(None)
            return
        self._previous, self._failing = current, False
        if previous is None or previous.interface != current.interface:
            log.info(
                "measuring network usage",
                interface=current.interface,
                speed_mbps=current.speed_mbps,
            )
        elif (usage := usage_between(previous, current)) is not None:
            self._report(usage)

    def _read(self) -> Sample:
        # With `nowrap`, psutil would hide counter resets.
        counters = psutil.net_io_counters(pernic=True, nowrap=False)
        now_s = time.monotonic()
        name = self._previous.interface if self._previous is not None else None
        if name is None or name not in counters:
            name = self._interface or default_interface(self._addresses)
        if name is None:
            raise OSError("no interface has the agent's address or a default route")
        if name not in counters:
            raise OSError(f"interface {name} does not exist")
        found = counters[name]
        return Sample(name, now_s, found.bytes_recv, found.bytes_sent, self._link_speed(name))

    def _link_speed(self, name: str) -> float:
        if self._speed_mbps is not None:
            return self._speed_mbps
        # psutil queries all interfaces, and an error on any of them fails the call.
        with contextlib.suppress(OSError, KeyError):
            return max(0, psutil.net_if_stats()[name].speed)
        return 0.0
