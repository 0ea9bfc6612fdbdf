"""The `network` isolator, which gives containers their own network namespace.

Each container gets a veth pair to the agent's bridge, an IP address, a default route, port mappings
and optional rate limits. No state is stored in files: recovery reads the agent and container ids
from device aliases.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import os
import socket
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Interface
from pathlib import Path

from agent.isolation.base import (
    NETWORKS,
    NOTHING,
    AgentFacts,
    Container,
    Isolator,
    Limitation,
    Preparation,
    Recovered,
    Usage,
)
from agent.isolation.disk.periodic import PeriodicWorkers
from agent.isolation.network import addresses, links, names, namespaces, requests, rules
from agent.isolation.network.nat import Nat, flush_conntrack
from agent.isolation.network.requests import Kind, NetworkRequest, PortMapping
from agent.isolation.network.rules import Entry
from agent.os_level import resolver
from mesos_py.errors import InvalidValue, Refused
from mesos_py.resources import Resources, ranges
from mesos_py.telemetry import logs

log = logs.get("agent.isolation.network")

DEFAULT_RANGE = "10.213.0.0/16"
# How often to check that the nftables table still exists.
_REPAIR_S = 2.0


@dataclass(slots=True, eq=False)
class _Member:
    """State of a container that has its own network namespace."""

    request: NetworkRequest
    # None in the network "none".
    address: IPv4Address | None = None
    # Descriptor that keeps the namespace alive until the main process has entered it.
    namespace: int = -1
    entries: tuple[Entry, ...] = ()
    rates: tuple[int | None, int | None] = (None, None)
    # Whether an ifb device for egress shaping may exist.
    shaped: bool = False


@dataclass(slots=True)
class _Shared:
    """State shared by all containers, guarded by the isolator's lock."""

    pool: addresses.Pool
    nat: Nat
    # Whether the bridge and the nftables table exist.
    ready: bool = False
    # (protocol, host port) -> its current mapping.
    holders: dict[tuple[str, int], Entry] = field(default_factory=dict)


class NetworkIsolator(Isolator):
    """Connects containers to a per-agent bridge, with addresses from `--network-range`."""

    provides = frozenset({NETWORKS})

    def __init__(self, facts: AgentFacts) -> None:
        super().__init__(facts)
        network = addresses.parse_range(facts.flags.get("network_range", DEFAULT_RANGE))
        self._bridge = names.bridge(facts.agent_id)
        self._shared = _Shared(addresses.Pool(network), Nat(names.table(facts.agent_id)))
        self._lock = threading.Lock()
        self._members: dict[str, _Member] = {}
        self._repairs = PeriodicWorkers(lambda _: self._repair(), "network", 1)
        # Before recovery, devices from a previous run may exist.
        self._recovered = False
        # Use a thread, because pyroute2's event loop would conflict with the caller's.
        with _translate_errors("this host does not support container networks"):
            namespaces.in_thread(self._probe)
        if Path("/proc/sys/net/ipv4/ip_forward").read_text().strip() == "0":
            raise Refused(
                "net.ipv4.ip_forward is 0, so container traffic cannot be routed; set it to 1 "
                "(sysctl -w net.ipv4.ip_forward=1)"
            )
        if resolver.find() is None:
            log.warning(
                "bridged tasks cannot reach any of the host's name servers; list one in this file",
                path=resolver.OVERRIDE,
            )

    def _probe(self) -> None:
        """Verify that namespaces, nftables and the address range are usable. Raises OSError."""
        os.close(namespaces.create())
        self._shared.nat.exists()
        self._check_range()

    # --- Container lifecycle ---------------------------------------------------------------------

    def prepare(self, container: Container) -> Preparation:
        requested = requests.parse(container.info)
        if requested.kind is Kind.HOST:
            return NOTHING
        member = self._members[container.container_id] = _Member(requested)
        with _translate_errors("cannot create the container's network"):
            if requested.kind is Kind.NONE:
                member.namespace = namespaces.create()
                links.loopback(member.namespace)
                environment = {}
            else:
                self._connect(container, member)
                environment = {resolver.BRIDGE_VARIABLE: str(member.address)}
        return Preparation(
            environment=environment, namespaces=(namespaces.path_of(member.namespace),)
        )

    def join(self, container_id: str, pid: int) -> Preparation:
        namespace = Path(f"/proc/{pid}/ns/net")
        # Go by the process, so that an untracked container never gets the host network.
        if namespace.samefile("/proc/self/ns/net"):
            return NOTHING
        member = self._members.get(container_id)
        address = member.address if member is not None else None
        return Preparation(
            environment={resolver.BRIDGE_VARIABLE: str(address)} if address is not None else {},
            namespaces=(str(namespace),),
        )

    def isolate(self, container_id: str, pid: int) -> None:
        member = self._members.get(container_id)
        if member is not None:
            _close_namespace(member)

    def watch(self, container_id: str, exceeded: Callable[[Limitation], None]) -> None:
        if self.addresses(container_id) and not self._repairs:
            self._repairs.add(self._bridge, _REPAIR_S)

    def update(self, container_id: str, resources: Resources) -> None:
        member = self._members.get(container_id)
        if member is None or member.address is None:
            return
        self._map(member, _still_mapped(member.request, resources, member.address))
        self._limit(container_id, member, requests.rates_of(member.request, resources))

    def usage(self, container_id: str) -> Usage:
        member = self._members.get(container_id)
        if member is None or member.address is None:
            return {}
        try:
            seen = links.traffic(names.veth(self.facts.agent_id, container_id))
        except OSError:
            return {}
        if seen is None:
            return {}
        # The host end's tx is the container's rx.
        return {
            f"net_{inside}_{what}": seen[f"{outside}_{what}"]
            for inside, outside in (("rx", "tx"), ("tx", "rx"))
            for what in ("bytes", "packets", "dropped")
        }

    def addresses(self, container_id: str) -> tuple[str, ...]:
        member = self._members.get(container_id)
        return () if member is None or member.address is None else (str(member.address),)

    def cleanup(self, container_id: str) -> None:
        member = self._members.get(container_id)
        if member is None:
            if not self._recovered:
                self._remove_devices(container_id)
            return
        _close_namespace(member)
        self._map(member, ())
        if member.address is not None:
            self._remove_devices(container_id, shaper=member.shaped)
            with self._lock:
                self._shared.pool.release(member.address, container_id)
        self._members.pop(container_id, None)

    def close(self) -> None:
        self._repairs.remove(self._bridge)
        with self._lock:
            if not len(self._shared.pool):
                self._shared.ready = False
                self._shared.nat.drop()
                links.remove(self._bridge, names.bridge_alias(self.facts.agent_id))

    # --- Recovery --------------------------------------------------------------------------------

    def recover(self, containers: Sequence[Recovered]) -> None:
        with _translate_errors("cannot recover container networks"):
            namespaces.in_thread(lambda: self._recover(containers))
        self._recovered = True

    def _recover(self, containers: Sequence[Recovered]) -> None:
        running = {each.container_id: each for each in containers}
        with self._lock:
            for device in links.devices():
                owner = names.owner_of(device.alias)
                if owner is None or owner.agent_id != self.facts.agent_id:
                    continue
                if owner.container_id not in running:
                    log.info("removing device of exited container", device=device.name)
                    links.remove(device.name, names.alias(owner))
                    self._shared.pool.defer_reuse(owner.address)
                elif owner.container_id not in self._members:
                    self._recover_container(running[owner.container_id], owner.address)
            self._recover_remaining(running.values())

    def _recover_container(self, container: Recovered, address: IPv4Address) -> None:
        pool = self._shared.pool
        if address not in pool.network:
            raise InvalidValue(
                addresses.FIELD,
                str(pool.network),
                f"container {container.container_id} still runs with the address {address}: drain "
                "the agent before changing the range",
            )
        pool.hold(address, container.container_id)
        requested = _recovered_request(container)
        entries = _still_mapped(requested, container.resources, address)
        self._shared.holders.update((each.key, each) for each in entries)
        self._members[container.container_id] = _Member(
            requested,
            address,
            entries=tuple(entries),
            rates=requests.rates_of(requested, container.resources),
            shaped=True,
        )

    def _recover_remaining(self, running: Iterable[Recovered]) -> None:
        """Recover the containers that have no devices, then restore the bridge and NAT table."""
        for each in running:
            if each.container_id not in self._members:
                requested = _recovered_request(each)
                if requested.kind is Kind.BRIDGED:
                    log.warning("container has lost its network", container=each.container_id)
                elif requested.kind is Kind.NONE:
                    self._members[each.container_id] = _Member(requested)
        self._make_ready()

    # --- Setup and removal -----------------------------------------------------------------------

    def _connect(self, container: Container, member: _Member) -> None:
        agent_id, container_id = self.facts.agent_id, container.container_id
        mappings = requests.mappings_of(member.request, container.resources)
        rates = requests.rates_of(member.request, container.resources)
        self._check_unused(mappings)
        pool = self._shared.pool
        with self._lock:
            if not self._shared.ready:
                self._check_range()
                self._make_ready()
            member.address = pool.take(container_id)
        member.namespace = namespaces.create()
        links.connect(
            member.namespace,
            names.veth(agent_id, container_id),
            self._bridge,
            names.alias(names.Owner(agent_id, container_id, member.address)),
            IPv4Interface((member.address, pool.network.prefixlen)),
            pool.gateway,
        )
        self._limit(container_id, member, rates)
        self._map(member, rules.entries(mappings, member.address))

    def _make_ready(self) -> None:
        """Create the bridge and the NAT table with all current mappings. Requires the lock."""
        shared = self._shared
        alias = names.bridge_alias(self.facts.agent_id)
        links.make_bridge(self._bridge, alias, shared.pool.gateway, shared.pool.network)
        shared.nat.make(self._bridge, shared.pool.network, list(shared.holders.values()))
        shared.ready = True

    def _repair(self) -> float:
        """Recreate the table if a firewall has deleted it. Return the time to the next check."""
        with self._lock:
            if len(self._shared.pool) and not self._shared.nat.exists():
                log.warning("recreating the port mapping table")
                self._make_ready()
        return _REPAIR_S

    def _map(self, member: _Member, requested: Sequence[Entry]) -> None:
        """Replace the container's port mappings."""
        with self._lock:
            holders = self._shared.holders
            keep = set(requested)
            current = {e for e in member.entries if holders.get(e.key) == e}
            removed = current - keep
            # An exited container that is not yet cleaned up may still hold the port.
            taken = (holders.get(e.key) for e in requested)
            removed.update(e for e in taken if e is not None and e not in keep)
            added = [e for e in requested if e not in current]
            if removed or added:
                self._change(sorted(removed), added)
            member.entries = tuple(requested)

    def _change(self, removed: Sequence[Entry], added: Sequence[Entry]) -> None:
        shared = self._shared
        holders = dict(shared.holders)
        for each in removed:
            del holders[each.key]
        holders.update((each.key, each) for each in added)
        try:
            shared.nat.change(removed, added)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EEXIST, errno.EBUSY):
                raise
            # The table was changed externally, for example by a firewall reload.
            log.warning("recreating the port mapping table", error=error)
            shared.nat.make(self._bridge, shared.pool.network, list(holders.values()))
        shared.holders = holders
        try:
            flush_conntrack(removed)
        except OSError as error:
            log.warning("failed to flush udp conntrack entries", error=error)

    def _limit(
        self, container_id: str, member: _Member, rates: tuple[int | None, int | None]
    ) -> None:
        agent_id = self.facts.agent_id
        assert member.address is not None
        if rates == member.rates:
            return
        name, (egress, ingress) = names.veth(agent_id, container_id), rates
        alias = names.alias(names.Owner(agent_id, container_id, member.address))
        member.shaped = member.shaped or egress is not None
        links.limit_ingress(name, ingress)
        links.limit_egress(name, names.shaper(agent_id, container_id), alias, egress)
        member.rates = rates

    def _remove_devices(self, container_id: str, *, shaper: bool = True) -> None:
        agent_id = self.facts.agent_id
        mark = f"{names.bridge_alias(agent_id)} {container_id} "
        links.remove(names.veth(agent_id, container_id), mark)
        if shaper:
            links.remove(names.shaper(agent_id, container_id), mark)

    # ---- Checks --------------------------------------------------------------------------

    def _check_range(self) -> None:
        network = self._shared.pool.network
        others = (each for each in links.addresses() if each[0] != self._bridge)
        found = addresses.overlap(network, others)
        if found is not None:
            device, address = found
            reason = f"overlaps with {address} of the device {device}"
            if device.startswith(names.BRIDGES):
                reason += (
                    ", the bridge of another agent: each agent on a host needs its own range; if "
                    f"that agent no longer exists, remove its bridge (ip link delete {device})"
                )
            raise InvalidValue(addresses.FIELD, str(network), reason)

    def _check_unused(self, mappings: Iterable[PortMapping]) -> None:
        for each in mappings:
            kind = socket.SOCK_STREAM if each.protocol == "tcp" else socket.SOCK_DGRAM
            with socket.socket(socket.AF_INET, kind) as sock:
                if each.protocol == "tcp":
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    sock.bind(("0.0.0.0", each.host_port))
                except OSError as error:
                    if error.errno != errno.EADDRINUSE:
                        raise
                    raise InvalidValue(
                        "resources.ports",
                        each.host_port,
                        f"is in use on this machine ({each.protocol}), by another process",
                    ) from None


def _still_mapped(
    requested: NetworkRequest, resources: Resources, address: IPv4Address
) -> list[Entry]:
    """Return the NAT entries for the requested ports that the container still holds."""
    if requested.mappings is not None:
        given = resources.ranges.get("ports", ())
        kept = (
            m for m in requested.mappings if ranges.contains(given, ((m.host_port, m.host_port),))
        )
        requested = dataclasses.replace(requested, mappings=tuple(kept))
    return rules.entries(requests.mappings_of(requested, resources), address)


def _recovered_request(container: Recovered) -> NetworkRequest:
    """Parse a running container's network request, using defaults if it is now invalid."""
    try:
        requested = requests.parse(container.info)
        requests.rates_of(requested, container.resources)
    except InvalidValue as error:
        log.warning(
            "recovered container has an unsupported network request",
            container=container.container_id,
            error=error,
        )
        return NetworkRequest(Kind.BRIDGED)
    return requested


def _close_namespace(member: _Member) -> None:
    if member.namespace >= 0:
        fd, member.namespace = member.namespace, -1
        os.close(fd)


@contextlib.contextmanager
def _translate_errors(what: str) -> Iterator[None]:
    """Convert an OSError to Refused, prefixing its message with `what`."""
    try:
        yield
    except OSError as error:
        denied = error.errno in (errno.EPERM, errno.EACCES)
        hint = "; the agent must run as root" if denied else ""
        raise Refused(f"{what}: {error.strerror}{hint}") from error
