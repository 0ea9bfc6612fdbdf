"""Recognize a host's firewall, and write the commands that open its ports. No I/O."""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from mesos_py.resources.ranges import Ranges
from mesos_py.v1.connectivity_pb2 import Firewall

# A script instead of Python, because `setup hosts` also runs it on hosts that have no Python yet.
# It is one line, because the user's login shell may be csh. `ufw status` would need root.
SCRIPT: Final = (
    "PATH=$PATH:/usr/sbin:/sbin; "
    "if zones=$(timeout 8 firewall-cmd --get-active-zones 2>/dev/null); "
    'then echo firewall=firewalld; echo "$zones"; ip -o address 2>/dev/null || true; '
    "elif command -v ufw >/dev/null && grep -qsi ^ENABLED=.*yes /etc/ufw/ufw.conf; "
    "then echo firewall=ufw; fi"
)
# A rule of ufw takes 15 ports, and a range counts as two.
_RANGES_PER_UFW_RULE: Final = 7


class Route(NamedTuple):
    """The IP addresses at the two ends of a connection."""

    source: str
    destination: str


def parse(output: str) -> Firewall:
    """Return the firewall that the output of `SCRIPT` describes."""
    _, is_firewalld, details = output.partition("firewall=firewalld")
    if not is_firewalld:
        return Firewall(kind=Firewall.UFW if "firewall=ufw" in output else Firewall.OTHER)
    addresses = re.findall(r"^\d+: (\S+) +inet6? ([^\s/]+)", details, re.M)
    firewall = Firewall(kind=Firewall.FIREWALLD)
    for name, body in re.findall(r"^([\w/+-]+)(?: \(default\))?((?:\n +.*)+)", details, re.M):
        listed = {key: values.split() for key, values in re.findall(r"(\w+): (.*)", body)}
        own = [ip for interface, ip in addresses if interface in listed.get("interfaces", ())]
        firewall.zones.add(name=name, sources=listed.get("sources"), addresses=own)
    return firewall


def advice(host: str, firewall: Firewall, needed: Mapping[Route, Ranges]) -> str:
    """Say how to let each route's source connect to the given ports of `host`."""
    if firewall.kind == Firewall.UFW:
        return f"On {host}, run `{ufw_command(needed)}`."
    if firewall.kind == Firewall.FIREWALLD:
        return f"On {host}, run `{firewalld_command(firewall, needed)}`."
    rules = "; and ".join(
        f"from {', '.join(sources)} to {_listed(ports, '-', ', ')}"
        for (_, ports), sources in _grouped(Firewall(), needed).items()
    )
    text = f"In the firewall of {host}, allow TCP {rules}."
    if firewall.kind == Firewall.OTHER:
        return text
    ufw, firewalld = ufw_command(needed), firewalld_command(firewall, needed)
    return f"{text} With ufw, run `{ufw}`. With firewalld, run `{firewalld}`."


def ufw_command(needed: Mapping[Route, Ranges]) -> str:
    """Return the shell command that opens the ports in ufw."""

    def rules() -> Iterator[str]:
        for (_, ports), sources in _grouped(Firewall(), needed).items():
            for some in itertools.batched(ports, _RANGES_PER_UFW_RULE, strict=False):
                # The first matching rule wins, so an appended one would lose to an older `deny`.
                rule = f"prepend allow proto tcp from $ip to any port {_listed(some, ':', ',')}"
                yield _for_each("ip", sources, f"sudo ufw {rule}")

    return "; ".join(rules())


def firewalld_command(firewall: Firewall, needed: Mapping[Route, Ranges]) -> str:
    """Return the shell command that opens the ports in firewalld."""
    commands = []
    for (zone, ports), sources in _grouped(firewall, needed).items():
        for family, ips in itertools.groupby(sources, lambda ip: "ipv6" if ":" in ip else "ipv4"):
            rule = f"rule family={family} source address=$ip port port=$ports protocol=tcp accept"
            in_zone = f" --zone={zone}" if zone else ""
            command = f'sudo firewall-cmd --permanent{in_zone} --add-rich-rule="{rule}"'
            command = _for_each("ports", _listed(ports, "-", " ").split(), command)
            commands.append(_for_each("ip", list(ips), command))
    return "; ".join([*commands, "sudo firewall-cmd --reload"])


def _grouped(
    firewall: Firewall, needed: Mapping[Route, Ranges]
) -> dict[tuple[str, Ranges], list[str]]:
    """Group the sources by their zone and ports, so that many hosts need only one loop."""
    groups: dict[tuple[str, Ranges], list[str]] = defaultdict(list)
    for route, ports in sorted(needed.items()):
        if route.source not in (sources := groups[_zone(firewall, route), ports]):
            sources.append(route.source)
    return groups


def _zone(firewall: Firewall, route: Route) -> str:
    """Return the zone of firewalld that filters a connection, or "" for the default zone."""
    for zone in firewall.zones:
        for source in zone.sources:
            # A source can also be a MAC address or an IP set.
            with contextlib.suppress(ValueError):
                if ipaddress.ip_address(route.source) in ipaddress.ip_network(source, strict=False):
                    return zone.name
    return next((zone.name for zone in firewall.zones if route.destination in zone.addresses), "")


def _for_each(variable: str, values: Sequence[str], command: str) -> str:
    if len(values) == 1:
        return command.replace(f"${variable}", values[0])
    return f"for {variable} in {' '.join(values)}; do {command}; done"


def _listed(ports: Ranges, dash: str, comma: str) -> str:
    return comma.join(f"{low}" if low == high else f"{low}{dash}{high}" for low, high in ports)
