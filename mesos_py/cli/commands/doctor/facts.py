"""The data that `doctor` collects about a cluster or a host, as input for its checks."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from mesos_py.base.address import Address, MasterAddress
from mesos_py.election.zookeeper.members import Member
from mesos_py.v1 import inspection_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.connectivity_pb2 import Report
from mesos_py.v1.security_pb2 import Summary


@dataclass(frozen=True)
class Unknown:
    """A placeholder for a value that `doctor` could not read, with the reason and a fix."""

    reason: str
    fix: str = ""


# Unlabelled metrics by name, without the daemon's prefix.
type Values = Mapping[str, float] | Unknown


class Offset(NamedTuple):
    """How far a clock is ahead of this host's, give or take `error_s`."""

    seconds: float
    error_s: float


class Candidate(NamedTuple):
    """A master that is or was in the leader election.

    `own` is true if the entry describes the master that reported it.
    """

    address: MasterAddress
    present: bool
    own: bool = False


@dataclass(frozen=True)
class Probe:
    """The data that `doctor` read from a daemon's HTTP port.

    `expires_s` is the expiry time of the daemon's certificate chain, or None without TLS.
    """

    clock: Offset | Unknown
    expires_s: float | Unknown | None
    metrics: Values
    # Why the port did not answer, if it was tried.
    error: str = ""
    # The subject of the CA that expires at `expires_s`, or "" if the daemon's own certificate
    # expires first.
    authority: str = ""
    # Whether the TLS handshake failed because the daemon's certificate chain has expired.
    expired: bool = False
    # The ZooKeeper servers and election candidates that a master reports.
    members: Sequence[Member] = ()
    candidates: Sequence[Candidate] = ()
    # Whether this host reached the port only through the leader's relay.
    is_relayed: bool = False

    @classmethod
    def missing(cls, why: Unknown, error: str = "") -> Probe:
        return cls(why, why, why, error)


@dataclass(frozen=True)
class Master:
    """A master. `error` says why its gRPC port did not answer."""

    name: str
    probe: Probe
    version: str = ""
    leading: bool = False
    error: str = ""
    address: Address | None = None
    # Whether the master is known only because another master saw it in the election earlier.
    remembered: bool = False
    # Empty unless the caller may view the flags.
    flags: Mapping[str, str] = field(default_factory=dict)

    @property
    def addresses(self) -> set[Address]:
        """The address at which `doctor` called the master, and the master's advertised address."""
        called = [] if self.address is None else [self.address]
        return {*called, *(each.address for each in self.probe.candidates if each.own)}


@dataclass(frozen=True)
class Agent:
    """An inspected agent. `callback_error` is the error of the leader's test call, or ""."""

    name: str
    record: op.Response.GetAgents.Agent
    probe: Probe
    callback_error: str | Unknown = ""


@dataclass(frozen=True)
class LocalMaster:
    """The faults of this host that can explain why its master does not answer."""

    # The names and addresses by which `doctor` may have called the master.
    names: Collection[str]
    work_dir: str
    disk: Values
    stale_line: inspection_pb2.StaleLine | None = None


@dataclass
class Cluster:
    """The inspected masters and agents. `error` says why the leader could not be queried."""

    masters: Sequence[Master] = ()
    agents: Sequence[Agent] = ()
    error: str = ""
    # Parts of the cluster that could not be listed.
    gaps: list[Unknown] = field(default_factory=list)
    # The ZooKeeper servers as this host sees them, if --master is a ZooKeeper URL.
    members: Sequence[Member] = ()
    # The queue's `blocked` rows, and the master's Unix time when it listed them.
    blocked: Sequence[Mapping[str, Any]] = ()
    queue_time_s: float = 0.0
    # The owner and a description of each entry of the queue.
    work: Sequence[tuple[str, str]] = ()
    # The security policy, which only administrators can read.
    policy: Summary | Unknown | None = None
    connected_hosts: Sequence[str] = ()
    # The test connections between the hosts, or None if the cluster has only one host.
    connectivity: Report | Unknown | None = None
    # What the agents report about their hosts, or None if no agent was to be inspected.
    inspection: inspection_pb2.Report | Unknown | None = None
    # What `doctor` found on its own host, where it looks only if a master fails.
    local: LocalMaster | None = None

    def host_of(self, agent: Agent) -> inspection_pb2.Host | Unknown:
        """Return what an agent reports about its host."""
        if agent.record.state != "connected":
            return Unknown("it is not connected")
        if isinstance(self.inspection, Unknown):
            return self.inspection
        agent_id = agent.record.agent_info.id.value
        hosts = self.inspection.hosts if self.inspection else ()
        absent = Unknown("the leader did not inspect it", "Try again.")
        return next((each for each in hosts if each.agent_id == agent_id), absent)


@dataclass(frozen=True)
class Host:
    """This machine. `controllers` maps each cgroup controller to whether its mount is writable."""

    work_dir: str
    disk: Values
    max_fds: int
    controllers: Mapping[str, bool] | Unknown
    read_only: bool = False
    # The programs for container images that are not on PATH, each mapped to the package to install.
    missing_image_tools: Mapping[str, str] = field(default_factory=dict)
    has_overlayfs: bool = True
    uses_dnf: bool = False
    # For each of these programs that is too old, the versions and how to get a newer one.
    outdated_image_tools: Sequence[str] = ()
