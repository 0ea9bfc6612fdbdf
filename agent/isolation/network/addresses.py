"""Validation of the container IP range, and allocation of addresses from it."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from typing import Final

from mesos_py.errors import InsufficientResources, InvalidValue

FIELD: Final = "network-range"
# Prefix length bounds, from a gateway plus a few containers to the capacity of one link.
NARROWEST: Final = 29
WIDEST: Final = 12


def parse_range(text: str) -> IPv4Network:
    """Parse an IPv4 CIDR range. Raise InvalidValue if it is malformed or unusable."""
    try:
        found = IPv4Network(text)
    except ValueError as error:
        raise InvalidValue(
            FIELD, text, f"is not a valid range of IPv4 addresses: {error}"
        ) from None
    if not WIDEST <= found.prefixlen <= NARROWEST:
        raise InvalidValue(FIELD, text, f"must be a /{WIDEST} to /{NARROWEST}")
    unusable = (found.is_multicast, found.is_loopback, found.is_link_local, found.is_unspecified)
    if any(unusable) or found.is_reserved:
        raise InvalidValue(FIELD, text, "contains special-purpose addresses")
    return found


def check_range(text: str) -> None:
    """Validate `--network-range`, raising ValueError as flag checks must."""
    try:
        parse_range(text)
    except InvalidValue as error:
        raise ValueError(error.reason) from None


def overlap(
    wanted: IPv4Network, others: Iterable[tuple[str, IPv4Interface]]
) -> tuple[str, IPv4Interface] | None:
    """Return the first (device, address) whose network overlaps the range, or None."""
    return next((each for each in others if wanted.overlaps(each[1].network)), None)


class Pool:
    """Allocator for container IP addresses.

    Allocation is round-robin to delay reuse, because conntrack may still have entries for an
    address's previous holder.
    """

    def __init__(self, network: IPv4Network) -> None:
        self.network = network
        self.gateway = network.network_address + 1
        self._first = int(self.gateway) + 1
        self._count = network.num_addresses - 3
        self._next = 0
        self._holders: dict[IPv4Address, str] = {}

    def __len__(self) -> int:
        return len(self._holders)

    def take(self, holder: str) -> IPv4Address:
        """Allocate the next free address. Raise InsufficientResources if there is none."""
        for step in range(self._count):
            place = (self._next + step) % self._count
            address = IPv4Address(self._first + place)
            if address not in self._holders:
                self._holders[address] = holder
                self._next = place + 1
                return address
        raise InsufficientResources(
            f"all {self._count} addresses of {self.network} are taken (--network-range)",
            range=str(self.network),
        )

    def hold(self, address: IPv4Address, holder: str) -> None:
        """Record an existing allocation, which may be outside the current range."""
        self._holders[address] = holder
        self.defer_reuse(address)

    def defer_reuse(self, address: IPv4Address) -> None:
        """Advance past a recently used address, so that it is reused last."""
        if address in self.network:
            self._next = max(self._next, int(address) - self._first + 1)

    def release(self, address: IPv4Address, holder: str) -> None:
        """Free an address, unless it now belongs to another holder."""
        if self._holders.get(address) == holder:
            del self._holders[address]
