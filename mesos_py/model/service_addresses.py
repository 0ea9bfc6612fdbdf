"""The stable addresses and host names of services."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from ipaddress import IPv4Network
from typing import Final

# Each agent translates these addresses before a packet leaves the host. The range is reserved
# (RFC 1112), so it does not overlap the private networks of a site.
RANGE: Final = IPv4Network("248.0.0.0/8")
# How an agent forwards connections.
KERNEL: Final = "kernel"
PROXY: Final = "proxy"
# The key of the addresses in `TaskTemplates.endpoints`. No job can have this name.
ADDRESSES: Final = "@addresses"
# The ports above Linux's default ephemeral range.
_PROXY_PORTS: Final = range(61_000, 65_536)


def ip_for(seed: str) -> str:
    """Return the address in RANGE that belongs to a text."""
    number = int.from_bytes(hashlib.blake2b(seed.encode(), digest_size=8).digest())
    return str(RANGE[2 + number % (RANGE.num_addresses - 3)])


def proxy_ip(ip: str) -> str:
    """Return the loopback address at which a proxy serves a service's IP address."""
    return f"127.{ip.partition('.')[2]}"


def proxy_port(port: int) -> int:
    """Return the port at which a proxy serves a service port.

    A proxy on the service port itself would keep every other program, including an instance with
    that fixed port, from listening on 0.0.0.0 with the same number.
    """
    return _PROXY_PORTS[port % len(_PROXY_PORTS)]


def proxied(ip: str, ports: Mapping[str, int]) -> tuple[str, dict[str, int]]:
    """Return a service's IP address and named ports as a proxy serves them."""
    return proxy_ip(ip), {name: proxy_port(number) for name, number in ports.items()}


def host_names(services: Mapping[str, str], client: str) -> dict[str, str]:
    """Return the IP address of each host name that the job named `client` can use.

    `services` has the addresses by job name. The job "shop/db" is "db.shop" to all clients, and
    also "db" to the jobs in "shop".
    """
    folder = client.rpartition("/")[0] + "/"
    near = {n.removeprefix(folder): ip for n, ip in services.items() if n.startswith(folder)}
    named = (*services.items(), *near.items())
    return {".".join(reversed(name.lower().split("/"))): ip for name, ip in named}
