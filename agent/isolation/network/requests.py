"""Parsing and validation of `ContainerInfo.network_infos`."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources, ranges
from mesos_py.resources.vector import MILLI
from mesos_py.v1 import types_pb2 as pb

FIELD: Final = "container.network_infos"
# Name of the bridge network, which is also the default for an unnamed network.
BRIDGED: Final = "mesos-py"
MAX_PORT: Final = 65535
# The resource is in Mbit/s; the rate bounds are in bit/s.
BANDWIDTH: Final = "network_bandwidth"
MIN_RATE: Final = 8_000
MAX_RATE: Final = 32_000_000_000


class Kind(enum.Enum):
    """The type of network that a container uses."""

    HOST = "host"
    BRIDGED = BRIDGED
    # A namespace with nothing but the loopback device.
    NONE = "none"


class PortMapping(NamedTuple):
    """A forwarding rule from a host port to a container port."""

    protocol: str
    host_port: int
    container_port: int


@dataclass(frozen=True)
class NetworkRequest:
    """A container's validated network settings.

    If `mappings` is None, each allocated port maps to the same number. Rates are in bits per
    second, or None for no limit.
    """

    kind: Kind
    mappings: tuple[PortMapping, ...] | None = None
    egress: int | None = None
    ingress: int | None = None


HOST: Final = NetworkRequest(Kind.HOST)


def parse(info: pb.ContainerInfo | None) -> NetworkRequest:
    """Validate and return a container's network settings. Raises InvalidValue."""
    if info is None or not info.network_infos:
        return HOST
    if len(info.network_infos) > 1:
        names = ", ".join(each.name or BRIDGED for each in info.network_infos)
        raise InvalidValue(FIELD, names, "a container can be in one network only")
    network = info.network_infos[0]
    try:
        kind = Kind(network.name or BRIDGED)
    except ValueError:
        known = ", ".join(each.value for each in Kind)
        raise InvalidValue(
            f"{FIELD}.name", network.name, f"is not a known network; choose from: {known}"
        ) from None
    if network.groups:
        raise InvalidValue(f"{FIELD}.groups", network.groups[0], "network groups are not supported")
    if any(each.HasField("ip_address") for each in network.ip_addresses):
        wanted = next(each.ip_address for each in network.ip_addresses if each.ip_address)
        reason = "addresses are chosen by the agent"
        raise InvalidValue(f"{FIELD}.ip_addresses", wanted, reason)
    mappings = _mappings(network.port_mappings)
    rates = _rates(network.labels)
    if kind is not Kind.BRIDGED and (mappings or rates):
        reason = f"the network {kind.value!r} has neither port mappings nor rates"
        raise InvalidValue(f"{FIELD}.name", kind.value, reason)
    return NetworkRequest(kind, mappings, rates.get("egress"), rates.get("ingress"))


def _mappings(given: Iterable[pb.NetworkInfo.PortMapping]) -> tuple[PortMapping, ...] | None:
    found: dict[tuple[str, int], PortMapping] = {}
    for each in given:
        where = f"{FIELD}.port_mappings"
        protocol = (each.protocol or "tcp").lower()
        if protocol not in ("tcp", "udp"):
            raise InvalidValue(f"{where}.protocol", each.protocol, "must be tcp or udp")
        for name, port in (
            ("host_port", each.host_port),
            ("container_port", each.container_port),
        ):
            if not 1 <= port <= MAX_PORT:
                raise InvalidValue(f"{where}.{name}", port, f"must be 1 to {MAX_PORT}")
        key = (protocol, each.host_port)
        if key in found:
            text = f"{each.host_port}/{protocol}"
            raise InvalidValue(f"{where}.host_port", text, "is mapped twice")
        found[key] = PortMapping(protocol, each.host_port, each.container_port)
    return tuple(found.values()) or None


def _rates(labels: pb.Labels) -> dict[str, int]:
    found: dict[str, int] = {}
    for label in labels.labels:
        if label.key in ("egress", "ingress"):
            found[label.key] = rate(f"{FIELD}.labels.{label.key}", label.value)
    return found


_RATE: Final = re.compile(
    r"(\d{1,15}(?:\.\d{1,6})?)\s*([kmg]?)bit(?:/s)?", re.IGNORECASE | re.ASCII
)
_UNITS: Final[Mapping[str, int]] = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9}


def rate(field: str, text: str) -> int:
    """Parse a rate such as "10mbit" or "800kbit/s" into bits per second. Raises InvalidValue."""
    match = _RATE.fullmatch(text.strip())
    if match is None:
        raise InvalidValue(field, text, "must be a number of kbit, mbit or gbit, such as 10mbit")
    whole, _, fraction = match[1].partition(".")
    digits = int(whole + fraction.ljust(6, "0")) * _UNITS[match[2].lower()]
    return _in_bounds(field, text, digits // 10**6)


def _in_bounds(field: str, shown: object, bits: int) -> int:
    if not MIN_RATE <= bits <= MAX_RATE:
        raise InvalidValue(field, shown, "must be 8kbit to 32gbit per second")
    return bits


def mappings_of(request: NetworkRequest, resources: Resources) -> tuple[PortMapping, ...]:
    """Return the container's port mappings. Raise InvalidValue for an unallocated host port."""
    given = resources.ranges.get("ports", ())
    if request.mappings is None:
        return tuple(
            PortMapping(protocol, port, port)
            for port in ranges.numbers(given)
            for protocol in ("tcp", "udp")
        )
    for each in request.mappings:
        if not ranges.contains(given, ((each.host_port, each.host_port),)):
            reason = f"is not among the ports allocated to the task: {ranges.text(given)}"
            raise InvalidValue(f"{FIELD}.port_mappings.host_port", each.host_port, reason)
    return request.mappings


def rates_of(request: NetworkRequest, resources: Resources) -> tuple[int | None, int | None]:
    """Return the egress and ingress limits in bits per second.

    The `network_bandwidth` resource (Mbit/s) caps both, and labels can lower them. Raises
    InvalidValue if a label exceeds the resource.
    """
    milli = resources.scalars.get(BANDWIDTH)
    if milli is None:
        return request.egress, request.ingress
    limit = _in_bounds(f"resources.{BANDWIDTH}", milli / MILLI, milli * 10**6 // MILLI)
    for name, wanted in (("egress", request.egress), ("ingress", request.ingress)):
        if wanted is not None and wanted > limit:
            reason = f"is more than the {milli / MILLI:g} Mbit/s of {BANDWIDTH}"
            raise InvalidValue(f"{FIELD}.labels.{name}", wanted, reason)
    return request.egress or limit, request.ingress or limit
