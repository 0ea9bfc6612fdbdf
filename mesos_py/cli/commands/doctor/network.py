"""Evaluate the test connections between the hosts, and name the firewall rules to add. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from mesos_py.base.address import is_loopback
from mesos_py.cli.commands.doctor.facts import Cluster, Unknown
from mesos_py.cli.commands.doctor.findings import MAX_LISTED, Finding
from mesos_py.cli.commands.doctor.verdicts import OK, PROBLEM, SKIPPED, WARNING, Verdict, skipped
from mesos_py.host import firewall
from mesos_py.resources import ranges
from mesos_py.v1.connectivity_pb2 import Attempt, Host, Report
from mesos_py.v1.types_pb2 import AgentInfo, MasterInfo

CHECK: Final = "network"
_PORTS: Final = {
    Attempt.TASK_PORT: "its task ports",
    Attempt.EPHEMERAL_PORT: "its ephemeral ports, which gloo and NCCL need",
}
# A task can choose another address with a variable, so a failure at these is only a warning.
_LIBRARIES: Final = {Attempt.GLOO_ADDRESS: "gloo", Attempt.NCCL_ADDRESS: "NCCL"}
_ELSEWHERE: Final = "If that does not help, check the outgoing rules of the other hosts."
_FIX_NAME: Final = "Correct the name in DNS or in /etc/hosts of the other hosts, and their routes."
_FIX_GLOO: Final = (
    "Map the output of `hostname` to the host's real address in its /etc/hosts, or set "
    "GLOO_SOCKET_IFNAME in tasks."
)


def spans_hosts(leader: MasterInfo, agents: Sequence[AgentInfo]) -> bool:
    """Return whether any of the agents may run on another host than the leader."""
    return any(
        each.hostname != leader.hostname and not is_loopback(each.ip or each.hostname)
        for each in agents
    )


def check(cluster: Cluster) -> Iterator[Finding]:
    """Report the connections from and to the inspected agents."""
    report = cluster.connectivity
    if isinstance(report, Unknown):
        yield Finding(CHECK, "cluster", *skipped(report))
    if not isinstance(report, Report):
        return
    subjects = {each.record.agent_info.id.value: each.name for each in cluster.agents}
    sources = {each.record.agent_info.hostname for each in cluster.agents}
    to_agents: dict[str, list[Attempt]] = defaultdict(list)
    to_masters: dict[str, list[Attempt]] = defaultdict(list)
    for each in report.attempts:
        if each.agent_id in subjects or each.source in sources:
            if each.agent_id:
                to_agents[each.agent_id].append(each)
            elif each.host != each.source:
                to_masters[each.host].append(each)
    for host in report.hosts:
        subject = subjects.get(host.agent_id, f"agent {host.name}")
        for verdict in _of_agent(host, to_agents[host.agent_id]):
            yield Finding(CHECK, subject, *verdict)
        if host.error:
            text = f"its connections to and from other agents were not tested: {host.error}"
            yield Finding(CHECK, subject, SKIPPED, text)
    # The `reachability` check reports a master that is down.
    down = {each.address.host for each in cluster.masters if each.error and each.address}
    for name in sorted(to_masters.keys() - down):
        # Only agents report their firewall, but a master often shares its host with one.
        host = next((each for each in report.hosts if each.name == name), Host(name=name))
        for verdict in _incoming(host, to_masters[name]):
            yield Finding(CHECK, f"master {name}", *verdict)


def _of_agent(host: Host, attempts: Sequence[Attempt]) -> Iterator[Verdict]:
    verdicts = _incoming(host, [each for each in attempts if each.purpose not in _LIBRARIES])
    yield from (each for each in verdicts if not (host.error and each.status is OK))
    by_name = {
        (each.source, each.ip) for each in attempts if each.purpose == Attempt.EPHEMERAL_PORT
    }
    if by_name and host.task_ports and not host.task_port:
        yield Verdict(SKIPPED, "its task ports were not tested, because tasks hold all of them")
    if by_name and is_loopback(host.gloo_address):
        text = f"gloo would listen on {host.gloo_address}, which other hosts cannot reach"
        yield Verdict(WARNING, text, _FIX_GLOO)
    for purpose, library in _LIBRARIES.items():
        failed = [
            each
            for each in attempts
            if each.purpose == purpose and each.error and (each.source, each.ip) not in by_name
        ]
        if failed:
            what = f"{failed[0].host}, on which {library} would listen"
            fix = f"In tasks, set {library.upper()}_SOCKET_IFNAME to an interface that works."
            if routed := [each for each in failed if each.source_ip]:
                fix += f" If all hosts share this network, open it instead. {_rules(host, routed)}"
            yield Verdict(WARNING, _failure(failed, what), fix)


def _incoming(host: Host, attempts: Sequence[Attempt]) -> Iterator[Verdict]:
    lost: list[Attempt] = []
    blocked: list[Attempt] = []
    for each in attempts:
        if each.error:
            # Such a connection never left its source, so no rule on the target would help.
            is_lost = not each.source_ip or is_loopback(each.ip)
            (lost if is_lost else blocked).append(each)
    if lost:
        where = (
            lost[0].host if lost[0].ip in ("", lost[0].host) else f"{lost[0].host} at {lost[0].ip}"
        )
        yield Verdict(PROBLEM, _failure(lost, where), _FIX_NAME)
    if blocked:
        ordered = sorted(blocked, key=lambda each: (each.purpose, each.port))
        ports = dict.fromkeys(_PORTS.get(e.purpose, f"its port {e.port}") for e in ordered)
        fix = f"{_rules(host, blocked)} {_ELSEWHERE}"
        yield Verdict(PROBLEM, _failure(blocked, " or ".join(ports)), fix)
    if attempts and not (lost or blocked):
        yield Verdict(OK, f"{_sources(attempts)} can connect to it")


def _rules(host: Host, blocked: Sequence[Attempt]) -> str:
    needed: dict[firewall.Route, ranges.Ranges] = defaultdict(tuple)
    for each in blocked:
        if each.purpose in (Attempt.MASTER_PORT, Attempt.AGENT_PORT):
            ports = [(each.port, each.port)]
        else:
            spans = host.task_ports if each.purpose == Attempt.TASK_PORT else [host.ephemeral_ports]
            ports = [(span.begin, span.end) for span in spans]
        route = firewall.Route(each.source_ip, each.ip)
        needed[route] = ranges.normalised((*needed[route], *ports))
    return firewall.advice(host.name, host.firewall, needed)


def _failure(failed: Sequence[Attempt], what: str) -> str:
    reasons = ", ".join(sorted({each.error for each in failed}))
    return f"{_sources(failed)} cannot connect to {what} ({reasons})"


def _sources(attempts: Sequence[Attempt]) -> str:
    names = sorted({each.source for each in attempts})
    more = f" and {len(names) - MAX_LISTED} more" if len(names) > MAX_LISTED else ""
    return f"{', '.join(names[:MAX_LISTED])}{more}"
