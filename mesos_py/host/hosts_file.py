"""Notice that /etc/hosts maps this host's name to an address that the host no longer has."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Collection
from pathlib import Path
from typing import Final

import psutil

from mesos_py.v1.inspection_pb2 import StaleLine

PATH: Final = Path("/etc/hosts")


def read_stale_line(name: str = "", advertised_ip: str = "") -> StaleLine | None:
    """Check this host, which may have a second name, and an address behind NAT. Blocks."""
    try:
        text = PATH.read_text("latin-1")
    except OSError:
        return None
    own = {each.address for entries in psutil.net_if_addrs().values() for each in entries}
    return stale_line(text, {name.lower(), socket.gethostname().lower()}, {*own, advertised_ip})


def stale_line(text: str, names: Collection[str], addresses: Collection[str]) -> StaleLine | None:
    """Return the first line that maps one of `names` to an IPv4 address outside `addresses`."""
    for line in text.split("\n"):
        address, *listed = line.partition("#")[0].lower().split() or [""]
        name = next((each for each in listed if each in names), None)
        if name is not None and address not in addresses and _is_routable(address):
            return StaleLine(name=name, address=address, text=line)
    return None


def _is_routable(address: str) -> bool:
    try:
        return not ipaddress.IPv4Address(address).is_loopback
    except ValueError:
        return False
