"""Names and aliases of the agent's network devices.

Device names are limited to 15 characters, so they are hashes. The alias holds the full ids and is
the only proof of ownership.
"""

from __future__ import annotations

import hashlib
from ipaddress import IPv4Address
from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue

_MARK: Final = "mesos-py"
# Prefix of every agent's bridge name.
BRIDGES: Final = "mpb"
# IFALIASZ, without the terminating null byte.
MAX_ALIAS: Final = 255


class Owner(NamedTuple):
    """The contents of a container device's alias."""

    agent_id: str
    container_id: str
    address: IPv4Address


def bridge(agent_id: str) -> str:
    return f"{BRIDGES}{_digest(agent_id)}"


def veth(agent_id: str, container_id: str) -> str:
    """Return the name of the host end of a container's veth pair."""
    return f"mpv{_digest(agent_id, container_id)}"


def shaper(agent_id: str, container_id: str) -> str:
    """Return the name of the ifb device that limits a container's egress."""
    return f"mpi{_digest(agent_id, container_id)}"


def table(agent_id: str) -> str:
    """Return the name of the agent's nftables table."""
    return f"{_MARK}/{agent_id}"


def bridge_alias(agent_id: str) -> str:
    return _checked(f"{_MARK} {agent_id}")


def alias(owner: Owner) -> str:
    return _checked(f"{_MARK} {owner.agent_id} {owner.container_id} {owner.address}")


def owner_of(alias: str | None) -> Owner | None:
    """Parse a container device's alias. Return None if no agent created it."""
    fields = (alias or "").split(" ")
    if len(fields) != 4 or fields[0] != _MARK or not fields[1] or not fields[2]:
        return None
    try:
        return Owner(fields[1], fields[2], IPv4Address(fields[3]))
    except ValueError:
        return None


def mac(address: IPv4Address) -> str:
    """Derive a MAC address from an IP address, so that ARP caches stay valid on reuse."""
    return ":".join(f"{byte:02x}" for byte in (0x02, 0x6D, *address.packed))


def _digest(*ids: str) -> str:
    # Ids have no spaces.
    return hashlib.sha256(" ".join(ids).encode()).hexdigest()[:12]


def _checked(text: str) -> str:
    if len(text.encode()) > MAX_ALIAS:
        raise InvalidValue("alias", text, f"is longer than {MAX_ALIAS} bytes")
    return text
