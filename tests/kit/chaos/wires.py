"""Network faults between hosts: dropped packets and slow links.

nftables drops packets on the switch, so the sender gets no error, as with a broken cable. All
active faults form one table, which is replaced as a whole.

A slow link has a token bucket at both ends, whose queue adds latency. netem would add a fixed
delay, but not every kernel has it.
"""

from __future__ import annotations

import itertools
import subprocess
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from pyroute2 import IPRoute
from pyroute2.netlink.rtnl import TC_H_ROOT

from tests.kit.chaos.hosts import Host, Network, index_of

_TABLE: Final = "bridge faults"
_CHAIN: Final = "chain forward { type filter hook forward priority 0; policy accept;"
_NFT_TIMEOUT_S: Final = 10.0
# Must hold one whole veth packet, which is up to 64 KB with offloading.
_BURST: Final = 65_536
_QUEUE: Final = "2s"


@dataclass(frozen=True)
class Drop:
    """A rule that drops `per_thousand` of the matching packets. None matches anything."""

    source: str | None = None
    target: str | None = None
    port: int | None = None
    per_thousand: int = 1000

    def rule(self) -> str:
        parts = ["meta protocol ip"]
        if self.source is not None:
            parts.append(f"ip saddr {self.source}")
        if self.target is not None:
            parts.append(f"ip daddr {self.target}")
        if self.port is not None:
            parts.append(f"tcp dport {self.port}")
        if self.per_thousand < 1000:
            parts.append(f"numgen random mod 1000 < {self.per_thousand}")
        return " ".join([*parts, "counter drop"])


def one_way(source: Host, target: Host) -> list[Drop]:
    return [Drop(source.address, target.address)]


def both_ways(one: Host, other: Host) -> list[Drop]:
    return [*one_way(one, other), *one_way(other, one)]


def lossy(per_thousand: int) -> list[Drop]:
    """Return a rule that drops this share of all packets."""
    return [Drop(per_thousand=per_thousand)]


def table(drops: Iterable[Drop]) -> str:
    """Return an nft script that replaces the table with these rules."""
    rules = "\n".join(f"    {drop.rule()}" for drop in drops)
    return f"table {_TABLE}\ndelete table {_TABLE}\ntable {_TABLE} {{\n{_CHAIN}\n{rules}\n}}\n}}\n"


class Wires:
    """The active network faults. A drop that was added twice must be removed twice."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._drops: list[Drop] = []
        self._dropped_before = 0

    def add(self, drops: Iterable[Drop]) -> None:
        self._replace([*self._drops, *drops])

    def remove(self, drops: Iterable[Drop]) -> None:
        left = list(self._drops)
        for drop in drops:
            left.remove(drop)
        self._replace(left)

    def dropped(self) -> int:
        """Return the number of packets dropped so far."""
        return self._dropped_before + self._dropped_now()

    def _dropped_now(self) -> int:
        if not self._drops:
            return 0
        words = self._nft("list", "table", *_TABLE.split()).split()
        return sum(int(count) for word, count in itertools.pairwise(words) if word == "packets")

    def slow(self, host: Host, bytes_s: int) -> None:
        """Limit the host's bandwidth in both directions."""

        def throttle(device: str) -> Callable[[], None]:
            return lambda: _throttle(device, bytes_s)

        host.inside(throttle("eth0"))
        self._network.on_switch(throttle(host.port))

    def fast(self, host: Host) -> None:
        host.inside(lambda: _free("eth0"))
        self._network.on_switch(lambda: _free(host.port))

    def _replace(self, drops: list[Drop]) -> None:
        # Replacing the rules resets their counters.
        self._dropped_before = self.dropped()
        self._nft("-f", "-", text=table(drops))
        self._drops = drops

    def _nft(self, *args: str, text: str = "") -> str:
        def run() -> str:
            ended = subprocess.run(
                ["nft", *args], input=text, capture_output=True, text=True, timeout=_NFT_TIMEOUT_S
            )
            assert ended.returncode == 0, f"nft {args}: {ended.stderr}\n{text}"
            return ended.stdout

        return self._network.on_switch(run)


def _throttle(device: str, bytes_s: int) -> None:
    with IPRoute() as route:
        index = index_of(route, device)
        route.tc("replace", "tbf", index, rate=bytes_s, burst=_BURST, latency=_QUEUE)


def _free(device: str) -> None:
    with IPRoute() as route:
        route.tc("del", index=index_of(route, device), parent=TC_H_ROOT)
