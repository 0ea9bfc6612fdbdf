"""Detection of host resources, and parsing of `--resources`, `--attributes` and `--domain`."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import psutil

from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.host.capacity import Capacity
from mesos_py.http import jsonpb
from mesos_py.resources import Resources, agent_flag, ranges
from mesos_py.resources.dynamic_ports import DEFAULT_PORTS
from mesos_py.resources.ranges import Ranges
from mesos_py.resources.reservation_keys import key_from, plain_name, role_of, stack_of
from mesos_py.resources.vector import MILLI, checked_ranges
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent")

MB: Final = 1024 * 1024
MAX_TEXT: Final = 100_000


def usable_mb(total_mb: int, system_mb: int) -> int:
    """Return what is left after setting aside `system_mb`, or at most half, for the system."""
    return total_mb - system_mb if total_mb >= 2 * system_mb else total_mb // 2


def detect(work_dir: Path) -> Resources:
    """Detect resources as Mesos does, leaving 1 GB of memory and 5 GB of disk for the system."""
    scalars = {
        "cpus": psutil.cpu_count() or 1,
        "mem": usable_mb(psutil.virtual_memory().total // MB, 1024),
        "disk": usable_mb(psutil.disk_usage(str(work_dir)).total // MB, 5 * 1024),
    }
    return Resources(
        {name: amount * MILLI for name, amount in scalars.items() if amount},
        {"ports": DEFAULT_PORTS},
    )


def offerable(usable: Capacity) -> dict[str, int]:
    """Return how much of the `usable` CPUs and memory (MB) the agent may offer, in thousandths."""
    mem_mb = usable_mb(usable.mem_bytes // MB, 1024)
    return {"cpus": round(usable.cpus * MILLI), "mem": mem_mb * MILLI}


def offered(
    text: str,
    work_dir: Path,
    default_role: str = "*",
    devices: Mapping[str, int] | None = None,
    ceilings: Mapping[str, int] | None = None,
) -> Resources:
    """Return the agent's resources: those in `text`, plus detected values for the rest.

    `text` is a Mesos JSON list or a string like "cpus:4;cpus(ads):2;ports:[31000-31099]". A zero or
    empty value disables a resource. Resources without a role get `default_role`. `devices` has the
    detected number of each device resource, and `ceilings` caps detected amounts. Raises
    InvalidResources.
    """
    counted = Resources({name: count * MILLI for name, count in (devices or {}).items()})
    host, most = detect(work_dir), ceilings or {}
    capped = {name: min(milli, most.get(name, milli)) for name, milli in host.scalars.items()}
    found = (Resources(capped, dict(host.ranges)) + counted).renamed(
        lambda name: key_from("default-role", pb.Resource(name=name, role=default_role))
    )
    absent, named = agent_flag.parse(text, default_role)
    names = {*map(plain_name, named.names()), *absent}
    merged = found.only(lambda key: plain_name(key) not in names) + named
    _check(merged)
    if not merged:
        raise InvalidResources("resources", text, "leaves nothing to offer")
    return merged


def _check(merged: Resources) -> None:
    for key in merged.names():
        name = plain_name(key)
        if name in ("cpus", "mem", "disk") and key not in merged.scalars:
            raise InvalidResources(f"resources.{name}", name, "must be a number")
        if name == "ports" and key not in merged.ranges:
            reason = "must be ranges, such as [31000-32000]"
            raise InvalidResources("resources.ports", "ports", reason)
        if any(each.kind != "static" for each in stack_of(key)):
            reason = "reservations in --resources must be static"
            raise InvalidResources(f"resources.{name}", role_of(key), reason)
    spans: Ranges = ()
    for key, some in merged.ranges.items():
        if plain_name(key) == "ports":
            if ranges.intersects(spans, some):
                reason = f"overlaps {ranges.text(spans)}"
                raise InvalidResources("resources.ports", ranges.text(some), reason)
            spans = ranges.union(spans, some)


def ephemeral_overlap(offered: Ranges, port_range: str, reserved: str) -> Ranges:
    """Return the offered ports that the kernel may also assign as ephemeral ports.

    The strings are the values of net.ipv4.ip_local_port_range ("32768 60999") and of
    ip_local_reserved_ports ("8080,31000-31999"), which the kernel skips.
    """
    first, last = (int(bound) for bound in port_range.split())
    excluded = []
    for item in filter(None, reserved.strip().split(",")):
        begin, _, end = item.partition("-")
        excluded.append((int(begin), int(end or begin)))
    ephemeral = ranges.difference(((first, last),), ranges.normalised(excluded))
    return ranges.difference(offered, ranges.difference(offered, ephemeral))


# ---- Attributes ---------------------------------------------------------------------

_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_./-]{0,254}")
_NUMBER = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)")
_RANGE = re.compile(r"(\d{1,19})\s*-\s*(\d{1,19})")


def parse_attributes(text: str) -> list[pb.Attribute]:
    """Parse attributes such as "rack:r1;cores:8;ports:[1-9];zones:{a,b}". Raises InvalidValue."""
    if len(text) > MAX_TEXT:
        raise InvalidValue("attributes", text, f"is longer than {MAX_TEXT} characters")
    found: list[pb.Attribute] = []
    for item in filter(None, (part.strip() for part in re.split("[;\n]", text))):
        name, colon, value = (part.strip() for part in item.partition(":"))
        if not colon or not value:
            raise InvalidValue("attributes", item, "must be NAME:VALUE, such as rack:r1")
        if not _NAME.fullmatch(name):
            raise InvalidValue("attributes", name, "is not a valid attribute name")
        found.append(_attribute(name, value))
    return found


def _attribute(name: str, value: str) -> pb.Attribute:
    where = f"attributes.{name}"
    if value.startswith("["):
        return pb.Attribute(name=name, type=pb.Value.RANGES, ranges=_ranges(where, value))
    if value.startswith("{"):
        if not value.endswith("}"):
            raise InvalidValue(where, value, "must end with '}'")
        items = [item.strip() for item in value[1:-1].split(",")]
        if "" in items or len(set(items)) != len(items):
            raise InvalidValue(where, value, "has an empty or duplicate item")
        return pb.Attribute(name=name, type=pb.Value.SET, set=pb.Value.Set(item=items))
    if _NUMBER.fullmatch(value) and math.isfinite(float(value)):
        scalar = pb.Value.Scalar(value=float(value))
        return pb.Attribute(name=name, type=pb.Value.SCALAR, scalar=scalar)
    if any(ord(char) < 0x20 or ord(char) == 0x7F for char in value):
        raise InvalidValue(where, value, "must not contain control characters")
    return pb.Attribute(name=name, type=pb.Value.TEXT, text=pb.Value.Text(value=value))


def _ranges(where: str, value: str) -> pb.Value.Ranges:
    if not value.endswith("]"):
        raise InvalidValue(where, value, "must end with ']'")
    pairs: list[tuple[int, int]] = []
    for part in value[1:-1].split(","):
        match = _RANGE.fullmatch(part.strip())
        if match is None:
            raise InvalidValue(where, part.strip(), "must be BEGIN-END")
        pairs.append((int(match[1]), int(match[2])))
    spans: Ranges = checked_ranges(where, pairs)
    return pb.Value.Ranges(range=[pb.Value.Range(begin=b, end=e) for b, e in spans])


def parse_domain(text: str) -> pb.DomainInfo:
    """Parse a fault domain in the JSON form of Mesos. Raises InvalidValue."""
    domain = jsonpb.loads(pb.DomainInfo, text.encode(errors="surrogateescape"), "domain")
    if not (domain.fault_domain.region.name and domain.fault_domain.zone.name):
        raise InvalidValue("domain", text, "must have a fault_domain with a region and a zone")
    return domain


def warn_of_ephemeral_ports(resources: Resources) -> None:
    """Log a warning if the offered ports overlap the kernel's ephemeral port range."""
    settings = Path("/proc/sys/net/ipv4")
    try:
        own = (settings / "ip_local_port_range").read_text()
        reserved = (settings / "ip_local_reserved_ports").read_text()
    except OSError:
        return
    taken = ephemeral_overlap(resources.plain.ranges.get("ports", ()), own, reserved)
    if taken:
        log.warning(
            "offered ports overlap the ephemeral port range and may be in use; offer others, or "
            "add them to net.ipv4.ip_local_reserved_ports",
            ports=ranges.text(taken),
            ip_local_port_range=own.strip().replace("\t", "-"),
        )
