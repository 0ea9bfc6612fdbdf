"""Report missing settings that protect tenants from each other. No I/O.

All findings are warnings, because a cluster with one trusted user needs none of these settings.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from mesos_py.cli.commands.doctor.facts import Probe, Unknown
from mesos_py.cli.commands.doctor.verdicts import OK, WARNING, Verdict, read, skipped

_SECURE: Final = "Start the daemon with --security-dir; see docs/operations/security.md."
_OWN_ROLES: Final = (
    "Give each tenant a role with `sudo mesos-py security issue user NAME --role NAME`, then run "
    "`sudo mesos-py security remove-rights NAME --role '*' --apply`."
)
# The message and the fix for each gauge that is 0 if a protection is missing.
_DAEMON: Final = {
    "logins_required": (
        "some callers need no login",
        "Use --security-dir, and set no --authenticate-* flag to false.",
    ),
    "default_deny": (
        "no default-deny: the ACLs allow whatever no rule denies",
        'Use --security-dir, with "permissive": false in the policy\'s acls.json.',
    ),
}
_AGENT: Final = _DAEMON | {
    "private_loopback": (
        "every account can connect to the servers that tasks bind to loopback addresses",
        "Run the agent as root, without --no-private-loopback. Its log names any other cause.",
    ),
    "container_pids_limit": (
        "no process limit: one task can use up the host's process IDs",
        "Set the agent's --cgroups-pids-limit, with cgroups in --isolation.",
    ),
    "disk_quota_enforced": (
        "disk quotas are not enforced: one task can fill the disk",
        "Set the agent's --enforce-container-disk-quota, with disk in --isolation.",
    ),
}


def of_master(probe: Probe) -> list[Verdict]:
    """Check the master's settings that protect tenants from each other."""
    found = list(_missing(probe, _DAEMON))
    count = read(probe.metrics, "default_role_tenants")
    if not isinstance(count, Unknown) and count[0] > 1:
        message = f"{count[0]:.0f} tenants share the role *, so no quota or weight separates them"
        found.append(Verdict(WARNING, message, _OWN_ROLES))
    return found or [Verdict(OK, "has TLS, logins and default-deny; no tenants share the role *")]


def of_agent(probe: Probe) -> list[Verdict]:
    """Check the agent's settings that isolate tenants. A separate check covers cgroups."""
    found = list(_missing(probe, _AGENT))
    return found or [Verdict(OK, "has TLS, logins, default-deny, and process and disk limits")]


def _missing(probe: Probe, protections: Mapping[str, tuple[str, str]]) -> Iterator[Verdict]:
    if probe.expires_s is None:
        yield Verdict(WARNING, "no TLS: credentials and secrets travel unencrypted", _SECURE)
    values = read(probe.metrics, *protections)
    if isinstance(values, Unknown):
        yield skipped(values)
        return
    for value, (message, fix) in zip(values, protections.values(), strict=True):
        if not value:
            yield Verdict(WARNING, message, fix)
