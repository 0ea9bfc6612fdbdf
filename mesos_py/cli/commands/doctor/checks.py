"""Evaluate the data that `doctor` has collected, and suggest fixes. No I/O."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from mesos_py.base.full_disk import MASTER_IS_FULL
from mesos_py.base.human_units import format_duration, format_size
from mesos_py.base.image_tools import install_advice
from mesos_py.cli.commands.doctor import (
    accounts,
    address,
    certificates,
    devices,
    logins,
    network,
    registry,
    sharing,
    tenants,
    zookeeper,
)
from mesos_py.cli.commands.doctor.facts import (
    Agent,
    Cluster,
    Host,
    LocalMaster,
    Master,
    Offset,
    Probe,
    Unknown,
    Values,
)
from mesos_py.cli.commands.doctor.findings import Finding
from mesos_py.cli.commands.doctor.verdicts import (
    AS_ADMINISTRATOR,
    HERE,
    OK,
    PROBLEM,
    SKIPPED,
    WARNING,
    Verdict,
    read,
    skipped,
)
from mesos_py.version import OLDEST_PEER, is_too_old

SKEW_WARNING_S: Final = 2
SKEW_PROBLEM_S: Final = 15
LOW_DISK_FRACTION: Final = 0.05
DISK_WARNING_BYTES: Final = 10 << 30
DISK_PROBLEM_BYTES: Final = 256 << 20
DISK_PROBLEM_INODES: Final = 5000
MIN_FD_LIMIT: Final = 4096
MAX_FD_FRACTION: Final = 0.8

_RAISE_LIMIT: Final = "Set LimitNOFILE=65536 or more in the daemon's unit, or raise `ulimit -n`."
_FREE_DISK: Final = "Free space and inodes on the work directory's file system, or enlarge it."
_UPGRADE_FIX: Final = "Follow docs/operations/upgrade.md, which has the steps for this version."
_SEE_LOG: Final = "See the agent's log."
_EXPIRED: Final = Verdict(
    PROBLEM, "serves an expired certificate", "Follow the fix of the `certificate` check."
)
_HEALTH_FIXES: Final = {
    "work_dir": "Make the work directory writable, and look for disk errors in the kernel log.",
    "disk_space": _FREE_DISK,
    "inodes": _FREE_DISK,
    "launcher": "Look for a stopped or stuck warden process on the host.",
    "docker": "Start or restart dockerd.",
    "launches": "Find the cause of the failed launches in the agent's log.",
    "script": "Correct what the agent's --health-script reports.",
}
_SHARING_FLAGS: Final = ("allocator", "revocation", "weights", "usage_half_life")
_CLUSTER_CHECKS: Final = (
    *("reachability", "health", "clock", "certificate", "version"),
    *("policy", "cgroups", "disk", "descriptors", "tenants", "network"),
    *("accounts", "address", "devices", "logins"),
)


def check_host(host: Host) -> Iterator[Finding]:
    """Check whether this machine can run a daemon."""
    yield Finding("cgroups", HERE, *_controllers(host.controllers))
    read_only = Verdict(PROBLEM, "the file system is read-only", _HEALTH_FIXES["work_dir"])
    yield Finding("disk", host.work_dir, *(read_only if host.read_only else _disk(host.disk)))
    yield Finding("descriptors", HERE, *_fd_limit(host.max_fds))
    for verdict in _image_support(host):
        yield Finding("images", HERE, *verdict)


def check_identity(name: str, expires_s: float, authority: str, now_s: float) -> Finding:
    """Check the expiry of one of the caller's own certificate chains."""
    verdict = certificates.expiry(expires_s, now_s, certificates.RENEW, authority)
    return Finding("certificate", name, *verdict)


def unusable_identity(error: str, local: LocalMaster | None) -> Iterator[Finding]:
    """Report an identity that cannot be loaded, which prevents all checks of the cluster."""
    fix = f"Check the clock, and MESOS_PY_IDENTITY if it is set. {AS_ADMINISTRATOR}"
    # A login is renewed by the master, and is stored on the disk.
    if causes := list(_local_causes(local)):
        fix = _follow(causes[0].check)
    yield from causes
    yield Finding("certificate", "this identity", PROBLEM, error, fix)
    yield from _skip_all("cluster", "the identity cannot be used")


def check_cluster(cluster: Cluster, own_version: str, now_s: float) -> Iterator[Finding]:
    """Check the daemons. Clocks, versions and policies are compared with the leader's."""
    leaders = [each for each in cluster.masters if each.leading]
    leader = leaders[0] if leaders else Master("", Probe.missing(Unknown("no leader answers")))
    has_local = any(_is_local(each, cluster) for each in cluster.masters)
    causes = list(_local_causes(cluster.local)) if has_local or not cluster.masters else []
    yield from causes
    if cluster.error:
        fix = _leader_fix(cluster, causes)
        yield Finding("reachability", "leader", PROBLEM, cluster.error, fix)
        yield from _skip_all("agents", "no leader listed them")
    elif not cluster.agents:
        fix = "Start an agent. If one is running, its log says why it cannot register."
        yield Finding("reachability", "agents", WARNING, "found no registered agent to check", fix)
    for gap in cluster.gaps:
        yield Finding("reachability", "cluster", *skipped(gap))
    if len(leaders) > 1:
        names = ", ".join(each.name for each in leaders)
        fix = "Give all masters the same --zk, and list each only once in --master."
        yield Finding("reachability", "cluster", PROBLEM, f"several leaders: {names}", fix)
    yield Finding("clock", HERE, *_clock(Offset(0, 0), leader.probe.clock))
    yield Finding("version", HERE, *_version(own_version, leader.version))
    waits = (sharing.long_wait(each, cluster.queue_time_s) for each in cluster.blocked)
    yield from (Finding("queue", "cluster", *verdict) for verdict in waits)
    if isinstance(cluster.policy, Unknown):
        yield Finding("logins", "cluster", *skipped(cluster.policy))
    elif cluster.policy is not None:
        for verdict in logins.check(
            cluster.policy, cluster.connected_hosts, cluster.work, len(cluster.masters)
        ):
            yield Finding("logins", "cluster", *verdict)
    yield from _hidden(cluster, leader)
    yield from zookeeper.check(cluster, now_s)
    yield from network.check(cluster)
    yield from accounts.check(cluster)
    for master in cluster.masters:
        cause = causes[0].check if causes and _is_local(master, cluster) else ""
        for check, verdict in _master(master, leader, now_s, cause):
            yield Finding(check, master.name, *verdict)
    for agent in cluster.agents:
        for check, verdict in _agent(agent, leader, now_s):
            yield Finding(check, agent.name, *verdict)
        host = cluster.host_of(agent)
        yield Finding("address", agent.name, *address.of_agent(agent, host))
        yield from (Finding("devices", agent.name, *e) for e in devices.of_agent(agent, host))


def _hidden(cluster: Cluster, leader: Master) -> Iterator[Finding]:
    """Name the checks that would otherwise be left out in silence, for lack of a permission."""
    if not (leader.leading and isinstance(cluster.policy, Unknown)):
        return
    if isinstance(metrics := leader.probe.metrics, Unknown):
        yield Finding("backup", leader.name, *skipped(metrics))
        if not cluster.members:
            yield Finding("zookeeper", "cluster", *skipped(metrics))
    if len(cluster.masters) > 1 and not leader.flags:
        yield Finding("settings", "cluster", *skipped(cluster.policy))


# --- Masters that do not answer ------------------------------------------------------------------


def _local_causes(local: LocalMaster | None) -> Iterator[Finding]:
    """Yield the problems of this host that can keep its master from answering."""
    if local is None:
        return
    if (verdict := _disk(local.disk)).status is PROBLEM:
        text = f"the disk of the master's {local.work_dir} is full: {verdict.message}"
        yield Finding("disk", HERE, PROBLEM, text, _FREE_DISK)
    if (line := local.stale_line) and (verdict := address.stale(line, line.name)).status is PROBLEM:
        yield Finding("address", HERE, *verdict)


def _is_local(master: Master, cluster: Cluster) -> bool:
    names = cluster.local.names if cluster.local else ()
    return any(each.host in names for each in master.addresses)


def _leader_fix(cluster: Cluster, causes: Sequence[Finding]) -> str:
    if any(each.probe.expired for each in cluster.masters):
        return _EXPIRED.fix
    if causes:
        return _follow(causes[0].check)
    if MASTER_IS_FULL in cluster.error:
        return "Free space on the file system of the master's work directory."
    return (
        "Run `sudo mesos-py doctor` on a master, and check that the masters and any ZooKeeper run. "
        "If all is well there, check --master, your login, and the masters' firewalls."
    )


def _follow(check: str) -> str:
    return f"Follow the fix of the `{check}` check. If the master has stopped, then start it."


# --- Daemons -------------------------------------------------------------------------------------


def _master(
    master: Master, leader: Master, now_s: float, cause: str
) -> Iterator[tuple[str, Verdict]]:
    """Check a master. `cause` is a check that has failed on the master's host, or ""."""
    probe, metrics = master.probe, master.probe.metrics
    yield "reachability", _master_reachability(master, leader, cause)
    if master is leader and is_too_old(master.version):
        yield "version", _version(master.version, leader.version)
    if master is not leader:
        yield "clock", _clock(probe.clock, leader.probe.clock)
        yield "version", _version(master.version, leader.version)
        for name in _SHARING_FLAGS:
            own, wanted = master.flags.get(name), leader.flags.get(name)
            if None not in (own, wanted) and own != wanted:
                text = f"--{name.replace('_', '-')} is {own!r}, but {wanted!r} on the leader"
                fix = "Give all masters the same value, or a failover changes the shares."
                yield "settings", Verdict(WARNING, text, fix)
    yield "policy", _master_policy(metrics, leader.probe.metrics)
    yield from _process(probe, now_s)
    yield from registry.of_master(master, now_s)
    for verdict in tenants.of_master(probe):
        yield "tenants", verdict
    # Skip the disk check for a master without --work-dir, which reports process metrics but no disk
    # metrics.
    if isinstance(metrics, Unknown) or "max_fds" not in metrics or "work_dir_inodes" in metrics:
        yield "disk", _disk(metrics)
    if not isinstance(metrics, Unknown) and (count := metrics.get("history_write_failures_total")):
        fix = "Run `mesos-py usage`, which gives the reason while writes still fail."
        yield "disk", Verdict(WARNING, f"{count:g} history writes failed in this term", fix)


def _master_reachability(master: Master, leader: Master, cause: str) -> Verdict:
    probe = master.probe
    if probe.expired:
        return _EXPIRED
    if master.error and cause:
        return Verdict(PROBLEM, master.error, _follow(cause))
    if master.error and master.remembered:
        fix = "Start the master. If you removed it for good, restart the others one at a time."
        return Verdict(PROBLEM, f"has left the election; {master.error}", fix)
    if probe.error and leader.probe.is_relayed:
        # The firewall that hides the leader's HTTP port also hides a standby's, which has no relay.
        return Verdict(SKIPPED, probe.error, AS_ADMINISTRATOR)
    if error := master.error or probe.error:
        fix = (
            "On its host, start the master or see its log, and run `sudo mesos-py doctor`. If all "
            "is well there, check the firewall for both its ports."
        )
        return Verdict(PROBLEM, error, fix)
    return Verdict(OK, "leader" if master.leading else "standby")


def _agent(agent: Agent, leader: Master, now_s: float) -> Iterator[tuple[str, Verdict]]:
    record, probe = agent.record, agent.probe
    for verdict in _agent_reachability(agent):
        yield "reachability", verdict
    if record.state != "connected":
        for check in ("health", "policy"):
            yield check, Verdict(SKIPPED, "it is not connected")
    else:
        for each in record.problems:
            fix = _HEALTH_FIXES.get(each.check, _SEE_LOG)
            yield "health", Verdict(PROBLEM, f"{each.check}: {each.message}", fix)
        if not record.problems:
            yield "health", Verdict(OK, "reports no failing check")
        yield "policy", _agent_policy(agent)
    yield "clock", _clock(probe.clock, leader.probe.clock)
    if refusal := next((each for each in record.problems if each.check == "version"), None):
        yield "version", Verdict(PROBLEM, f"is refused: {refusal.message}", _UPGRADE_FIX)
    else:
        yield "version", _version(record.version, leader.version)
    yield from _process(probe, now_s)
    yield "disk", _disk(probe.metrics)
    yield "cgroups", _isolation(probe.metrics)
    for verdict in tenants.of_agent(probe):
        yield "tenants", verdict


def _agent_reachability(agent: Agent) -> Iterator[Verdict]:
    record, probe = agent.record, agent.probe
    if probe.expired:
        yield _EXPIRED
        return
    if record.state != "connected":
        status = WARNING if record.deactivated else PROBLEM
        state = f"is {record.state}" + (" and deactivated" if record.deactivated else "")
        if probe.error:
            fix = (
                "Start the agent. If it exits, its log has the cause, such as an expired "
                "certificate. Run `sudo mesos-py gone AGENT` only if it will not return."
            )
            yield Verdict(status, f"{state}; {probe.error}", fix)
        else:
            fix = "Run `mesos-py doctor --host` there, and see the agent's log."
            yield Verdict(status, f"{state}, but its address answers this host", fix)
        return
    if record.deactivated:
        command = shlex.join(["sudo", "mesos-py", "reactivate", record.agent_info.hostname])
        fix = f"When it may take work again, run `{command}`."
        yield Verdict(WARNING, "is deactivated or drained, so it offers nothing", fix)
    if isinstance(agent.callback_error, Unknown):
        yield skipped(agent.callback_error)
    elif agent.callback_error:
        fix = (
            "Open the agent's --port in its firewall; check --advertise-ip and its certificate. If "
            "its address has changed, correct its name in DNS or in the master's /etc/hosts, and "
            "run `sudo mesos-py setup hosts HOST` on the master."
        )
        yield Verdict(PROBLEM, f"the leader cannot call it: {agent.callback_error}", fix)
    else:
        yield Verdict(OK, "it and the leader reach each other")
    if probe.error:
        fix = f"Open the agent's --http-port to the masters. {AS_ADMINISTRATOR}"
        yield Verdict(WARNING, f"this host cannot reach {probe.error}", fix)


def _process(probe: Probe, now_s: float) -> Iterator[tuple[str, Verdict]]:
    for verdict in certificates.of_daemon(probe, now_s):
        yield "certificate", verdict
    yield "descriptors", _descriptors(probe.metrics)


# --- Single checks -------------------------------------------------------------------------------


def _clock(own: Offset | Unknown, leader: Offset | Unknown) -> Verdict:
    if isinstance(own, Unknown):
        return skipped(own)
    if isinstance(leader, Unknown):
        return Verdict(SKIPPED, "the leader's clock is unknown")
    ahead_s, error_s = own.seconds - leader.seconds, own.error_s + leader.error_s
    least_s, most_s = abs(ahead_s) - error_s, abs(ahead_s) + error_s
    if least_s > SKEW_WARNING_S:
        return Verdict(
            PROBLEM if least_s > SKEW_PROBLEM_S else WARNING,
            f"{format_duration(abs(ahead_s))} {'ahead of' if ahead_s > 0 else 'behind'} the leader",
            "Synchronize both clocks, for example with `timedatectl set-ntp true`.",
        )
    if most_s > SKEW_PROBLEM_S:
        return Verdict(SKIPPED, "the answers were too slow to compare clocks", "Try again.")
    return Verdict(OK, f"within {math.ceil(most_s)} s of the leader")


def _version(own: str, leader: str) -> Verdict:
    if is_too_old(own):
        text = f"runs {own}, but the oldest supported is {OLDEST_PEER}"
        return Verdict(PROBLEM, text, _UPGRADE_FIX)
    if not own or not leader:
        return Verdict(SKIPPED, "the leader's version is unknown" if own else "it is unknown")
    if own != leader:
        fix = "Finish the upgrade: the masters and agents with `setup hosts`, then the clients."
        return Verdict(WARNING, f"runs {own}, but the leader runs {leader}", fix)
    return Verdict(OK, f"runs {own}")


def _master_policy(metrics: Values, leader: Values) -> Verdict:
    own, wanted = (read(each, "security_policy_version") for each in (metrics, leader))
    if isinstance(own, Unknown):
        return skipped(own)
    if isinstance(wanted, Unknown):
        return Verdict(SKIPPED, "the leader's policy version is unknown")
    if own != wanted:
        message = f"{_enforces(own[0])}, but the leader {_enforces(wanted[0])}"
        return Verdict(PROBLEM, message, "Check this master's connection to ZooKeeper in its log.")
    return _stale_settings(metrics) or Verdict(OK, _enforces(own[0]))


def _agent_policy(agent: Agent) -> Verdict:
    record, status = agent.record, agent.record.security_policy
    if status.problem:
        return Verdict(PROBLEM, status.problem, _SEE_LOG)
    if record.HasField("security_policy_current"):
        if not record.security_policy_current:
            fix = "Run `sudo mesos-py security apply`. If the agent stays behind, see its log."
            return Verdict(PROBLEM, f"{_enforces(status.version)}, not the leader's policy", fix)
    elif agent.probe.expires_s is not None and not status.digest:
        return Verdict(SKIPPED, "it reports no policy to compare")
    return _stale_settings(agent.probe.metrics) or Verdict(OK, _enforces(status.version))


def _enforces(version: float) -> str:
    return f"enforces version {version:.0f}" if version else "uses its own settings"


def _stale_settings(metrics: Values) -> Verdict | None:
    if isinstance(metrics, Unknown) or not metrics.get("security_stale_settings"):
        return None
    fix = "Correct the file that the daemon's log names."
    return Verdict(PROBLEM, "a security file is out of date or not in effect", fix)


def _disk(metrics: Values) -> Verdict:
    names = ("size_bytes", "free_bytes", "inodes", "free_inodes")
    values = read(metrics, *(f"work_dir_{name}" for name in names))
    if isinstance(values, Unknown):
        return skipped(values)
    size, free, inodes, free_inodes = map(int, values)
    if not size:
        return Verdict(SKIPPED, "the file system reports no size")
    message = f"{format_size(free)} of {format_size(size)} free"
    low, low_inodes = size * LOW_DISK_FRACTION, inodes * LOW_DISK_FRACTION
    if free_inodes < low_inodes:
        message += f", and {free_inodes} of {inodes} inodes"
    if free < min(low, DISK_PROBLEM_BYTES) or free_inodes < min(low_inodes, DISK_PROBLEM_INODES):
        return Verdict(PROBLEM, message, _FREE_DISK)
    if free < min(low, DISK_WARNING_BYTES) or free_inodes < low_inodes:
        return Verdict(WARNING, message, _FREE_DISK)
    return Verdict(OK, message)


def _descriptors(metrics: Values) -> Verdict:
    values = read(metrics, "open_fds", "max_fds")
    if isinstance(values, Unknown):
        return skipped(values)
    used, limit = map(int, values)
    if used > limit * MAX_FD_FRACTION:
        return Verdict(PROBLEM, f"{used} of {limit} are in use", _RAISE_LIMIT)
    return _fd_limit(limit)


def _fd_limit(limit: int) -> Verdict:
    if limit < MIN_FD_LIMIT:
        return Verdict(WARNING, f"the limit is only {limit}", _RAISE_LIMIT)
    return Verdict(OK, f"the limit is {limit}")


def _isolation(metrics: Values) -> Verdict:
    values = read(metrics, "cgroups_isolation")
    if isinstance(values, Unknown):
        return skipped(values)
    if values[0]:
        return Verdict(OK, "uses the cgroups isolator")
    fix = (
        "Run the agent as root, with auto or cgroups in --isolation. If it already does, its log "
        "says why the host's cgroups are not usable."
    )
    return Verdict(
        WARNING, "no cgroups limit the CPU, memory and processes of tasks outside Docker", fix
    )


def _image_support(host: Host) -> Iterator[Verdict]:
    # Missing image support is only a warning, because images are optional.
    if missing := host.missing_image_tools:
        fix = f"To use --image-providers, run `apt-get install {' '.join(missing.values())}`."
        if host.uses_dnf:
            steps = "; ".join(install_advice(each, dnf=True) for each in missing)
            fix = f"To use --image-providers, {steps}."
        yield Verdict(WARNING, f"not installed: {', '.join(missing)}", fix)
    for problem in host.outdated_image_tools:
        yield Verdict(WARNING, problem, "Upgrade it before you use --image-providers.")
    if not host.has_overlayfs:
        fix = "To use --image-providers, install and load the kernel's overlay module."
        yield Verdict(WARNING, "the kernel has no overlayfs", fix)
    elif not (missing or host.outdated_image_tools):
        yield Verdict(OK, "has overlayfs and the tools to run images without dockerd")


def _controllers(writable: Mapping[str, bool] | Unknown) -> Verdict:
    if isinstance(writable, Unknown):
        return skipped(writable)
    if missing := [name for name in ("cpu", "memory") if name not in writable]:
        fix = "Mount /sys/fs/cgroup, and enable the controllers on the kernel command line."
        return Verdict(PROBLEM, f"missing controllers: {', '.join(missing)}", fix)
    if not (writable["cpu"] and writable["memory"]):
        fix = "Mount /sys/fs/cgroup read-write, which --isolation cgroups needs."
        return Verdict(PROBLEM, "the cgroup file system is read-only", fix)
    return Verdict(OK, "the cpu and memory controllers are mounted read-write")


def _skip_all(subject: str, reason: str) -> Iterator[Finding]:
    return (Finding(check, subject, SKIPPED, reason) for check in _CLUSTER_CHECKS)
