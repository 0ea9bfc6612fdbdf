"""Check that every account that may run tasks can do so on every agent. No I/O."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from mesos_py.cli.commands.doctor.facts import Agent, Cluster, Unknown
from mesos_py.cli.commands.doctor.findings import Finding
from mesos_py.cli.commands.doctor.verdicts import OK, PROBLEM, SKIPPED, WARNING, Verdict, skipped
from mesos_py.security.logins.admission import EVERYONE
from mesos_py.v1.inspection_pb2 import Account, Report

CHECK: Final = "accounts"
_MAX_LISTED: Final = 20
_FIX_GAP: Final = "On the login hosts, check that the agent runs and `getent group GROUP` answers."
_FIX_UID: Final = (
    "Give the account one user ID on all servers, with `sudo usermod --uid ID NAME` while it runs "
    "nothing there. Then `chown` its files outside its home directory."
)


def check(cluster: Cluster) -> Iterator[Finding]:
    """Report the accounts that fail on each inspected agent."""
    report = cluster.inspection
    for each in (cluster.policy, report):
        if isinstance(each, Unknown):
            yield Finding(CHECK, "cluster", *skipped(each))
            return
    if not isinstance(report, Report):
        return
    yield from (Finding(CHECK, "cluster", SKIPPED, gap, _FIX_GAP) for gap in report.gaps)
    usual = {each.name: each for each in report.accounts}
    for agent in cluster.agents if usual else ():
        for verdict in _of_agent(agent, cluster, report, usual):
            yield Finding(CHECK, agent.name, *verdict)


def _of_agent(
    agent: Agent, cluster: Cluster, report: Report, usual: Mapping[str, Account]
) -> Iterator[Verdict]:
    host = cluster.host_of(agent)
    if isinstance(host, Unknown):
        yield skipped(host)
        return
    if host.deviations.error:
        yield Verdict(SKIPPED, host.deviations.error, "Try again, and see the agent's log.")
        return
    # Files keep their owner's ID, so different IDs matter only on storage that servers share. The
    # server that exports the storage does not mount it, so a mount on any server counts.
    mount = next((each.network_mount for each in report.hosts if each.network_mount), "")
    failing = [each for each in host.deviations.accounts if each.problem]
    missing: dict[str, list[Account]] = defaultdict(list)
    for each in failing:
        if not each.exists:
            missing[_origin(usual[each.name], report)].append(usual[each.name])
    for origin, accounts in missing.items():
        server = agent.record.agent_info.hostname
        fix = _fix(origin, accounts[:_MAX_LISTED], server, keeps_uid=bool(mount))
        yield Verdict(PROBLEM, f"has no account for {_names(accounts)}", fix)
    if refused := [each for each in failing if each.exists]:
        text = f"cannot run tasks as {_names(refused)} ({refused[0].problem})"
        yield Verdict(PROBLEM, text, "Run the agent as root.")
    if not failing:
        yield Verdict(OK, f"can run tasks as {_names(report.accounts)}")
    working = [each for each in host.deviations.accounts if not each.problem]
    # The report has groups only while the policy denies the GPUs to them.
    if outside := [usual[e.name] for e in working if usual[e.name].groups and not e.groups]:
        text = f"cannot deny its GPUs to {_names(outside)}, who lack an admitted group there"
        commands = "; ".join(step for each in outside[:_MAX_LISTED] for step in _joining(each))
        fix = f"On {agent.record.agent_info.hostname}, run `{commands}`."
        yield Verdict(PROBLEM, text, fix if commands else "Give them user IDs of 1000 or more.")
    for each in working:
        if mount and each.uid != usual[each.name].uid:
            text = (
                f"{each.name} has the user ID {each.uid} here but {usual[each.name].uid} "
                f"elsewhere, so files on shared storage such as {mount} get the wrong owner"
            )
            yield Verdict(WARNING, text, _FIX_UID)


def _origin(account: Account, report: Report) -> str:
    if account.exists:
        return "local" if account.is_local else "directory"
    return "rule" if account.name in report.from_rules else "deleted"


def _fix(origin: str, accounts: Sequence[Account], server: str, *, keeps_uid: bool) -> str:
    if origin == "directory":
        test = shlex.join(["id", "--", accounts[0].name])
        return f"Connect {server} to the other servers' directory service, until `{test}` works."
    commands = "; ".join(_useradd(each, keeps_uid=keeps_uid) for each in accounts)
    fix = f"On {server}, run `{commands}`."
    if origin == "rule":
        fix += (
            " If an identity no longer needs an account, run `sudo mesos-py security "
            "remove-rights IDENTITY --run-as NAME --apply` instead."
        )
    elif origin == "deleted":
        fix = (
            "No server knows this account. Check the directory service, or if the person has "
            "left, run `sudo mesos-py security revoke @NAME --apply`."
        )
    return fix


def _useradd(account: Account, *, keeps_uid: bool) -> str:
    # The ID may be taken on this server, so ask for it only if it matters.
    uid = ["--uid", str(account.uid)] if keeps_uid and account.HasField("uid") else []
    command = shlex.join(["sudo", "useradd", "-m", "-s", "/bin/bash", *uid, account.name])
    return "; ".join((command, *_joining(account)))


def _joining(account: Account) -> list[str]:
    """Return the commands that put an account into one of its admitted groups."""
    if EVERYONE in account.groups or not account.groups:
        return []
    group, name = shlex.quote(account.groups[0]), shlex.quote(account.name)
    return [f"sudo groupadd -f {group}", f"sudo usermod -aG {group} {name}"]


def _names(accounts: Sequence[Account]) -> str:
    more = f" and {len(accounts) - _MAX_LISTED} more" if len(accounts) > _MAX_LISTED else ""
    return ", ".join(each.name for each in accounts[:_MAX_LISTED]) + more
