"""Check the ZooKeeper servers and the masters' election. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from mesos_py.cli.commands.doctor.certificates import RENEW_ZOOKEEPER, expiry
from mesos_py.cli.commands.doctor.facts import Cluster, Master, Unknown
from mesos_py.cli.commands.doctor.findings import Finding
from mesos_py.cli.commands.doctor.verdicts import (
    HERE,
    OK,
    PROBLEM,
    SKIPPED,
    WARNING,
    Verdict,
    skipped,
)
from mesos_py.election.zookeeper.members import MIN_SAFE_VERSION_TEXT, Member, State

_USUAL_MASTERS: Final = 3
_QUORUM: Final = "Start a majority of the servers, and open the quorum and election ports to them."
_FAILURES: Final = {
    State.UNREACHABLE: (
        "does not answer",
        "Start the ZooKeeper server, and check the firewall for its client port.",
    ),
    State.NO_QUORUM: ("is not part of a quorum", _QUORUM),
    State.CLOSED: (
        "closes connections: it has no quorum, or rejects the client's TLS settings",
        f"{_QUORUM} If they have a quorum, see this server's log.",
    ),
    State.CERTIFICATE_EXPIRED: ("serves an expired certificate", RENEW_ZOOKEEPER),
    State.TLS_FAILED: (
        "fails the TLS handshake",
        "Check the certificates and CAs of both sides. A master's log has the cause.",
    ),
}


def check(cluster: Cluster, now_s: float) -> Iterator[Finding]:
    """Check each ZooKeeper server, combining the observations of the masters and of this host."""
    views = {HERE: cluster.members} | {each.name: each.probe.members for each in cluster.masters}
    servers: dict[str, dict[str, Member]] = defaultdict(dict)
    for observer, members in views.items():
        for member in members:
            servers[member.address][observer] = member
    # Take the ensemble size from the longest single list. `servers` counts a server twice if two
    # hosts know it by different names.
    size = max(map(len, views.values()))
    for address, seen in servers.items():
        name = f"zookeeper {address}"
        for verdict in (*_state(seen, size), *_version(list(seen.values()))):
            yield Finding("zookeeper", name, *verdict)
        times = [each.expires_s for each in seen.values() if each.expires_s is not None]
        if any(each.state is State.CERTIFICATE_EXPIRED for each in seen.values()):
            times.append(now_s)
        if times:
            yield Finding("certificate", name, *expiry(min(times), now_s, RENEW_ZOOKEEPER))
    for leader in (each for each in cluster.masters if each.leading):
        if not servers and isinstance(leader.probe.metrics, Unknown):
            yield Finding("zookeeper", "cluster", *skipped(leader.probe.metrics))
        yield from _election(cluster, leader, size)


def _state(seen: Mapping[str, Member], size: int) -> Iterator[Verdict]:
    for state, (message, fix) in _FAILURES.items():
        if observers := [name for name, each in seen.items() if each.state is state]:
            where = f" (seen from {', '.join(observers)})" if len(observers) < len(seen) else ""
            yield Verdict(PROBLEM, message + where, fix)
    known = [each for each in seen.values() if each.state is not State.UNKNOWN]
    if not known:
        fix = "Try again, and check that the address is a client port that allows `srvr`."
        yield Verdict(SKIPPED, "has not reported its state", fix)
    elif size > 1 and any(each.state is State.STANDALONE for each in known):
        fix = "List all servers as server.N in each zoo.cfg, or masters will see different data."
        yield Verdict(PROBLEM, "runs standalone, although the URL names several servers", fix)
    elif all(each.serves for each in known):
        yield Verdict(OK, f"{known[0].state}, version {known[0].version or 'unknown'}")


def _version(seen: Sequence[Member]) -> Iterator[Verdict]:
    fix = f"Upgrade ZooKeeper to {MIN_SAFE_VERSION_TEXT} or newer, one server at a time."
    if unsafe := [each.version for each in seen if each.can_lose_writes]:
        yield Verdict(WARNING, f"version {unsafe[0]} can lose committed writes", fix)
    elif any(each.serves and not each.version for each in seen):
        yield Verdict(SKIPPED, "has not reported its version")


def _election(cluster: Cluster, leader: Master, size: int) -> Iterator[Finding]:
    absent = {each.address for each in leader.probe.candidates if not each.present}
    for master in cluster.masters:
        if not master.error and not master.leading and absent & master.addresses:
            fix = "Check this master's --zk, and its connection to ZooKeeper in its log."
            message = "is not in the election, so it cannot take over"
            yield Finding("reachability", master.name, WARNING, message, fix)
    # Infer a missing master from the number of ZooKeeper servers. Once the other masters have
    # restarted, none of them remembers a master that stayed down.
    if (count := len(cluster.masters)) < min(size, _USUAL_MASTERS):
        message = f"found {size} ZooKeeper servers, but only {count} master{'s' * (count > 1)}"
        fix = "Start any master that is down. To check for each one, list them all in --master."
        yield Finding("reachability", "cluster", WARNING, message, fix)
