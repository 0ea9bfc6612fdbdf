"""Check the login hosts, and find the work of Unix accounts that have lost their access."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Final

from mesos_py.cli.commands.doctor.verdicts import OK, WARNING, Verdict
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.authorizer import with_accounts
from mesos_py.security.logins.names import account_of
from mesos_py.v1.security_pb2 import Summary

_MAX_LISTED: Final = 10
_ADMIT: Final = "sudo mesos-py security admit"


def check(
    policy: Summary, connected: Collection[str], work: Iterable[tuple[str, str]], masters: int = 1
) -> Iterator[Verdict]:
    """Check a policy against the connected agents, and the (owner, description) pairs of work."""
    accounts = {each.name: each.groups for each in policy.revision.accounts}
    acls = parse_acls(policy.policy.acls or "{}", "the policy")
    admission = with_accounts(acls, accounts).admission
    for host in admission.hosts:
        if host not in connected:
            fix = f"Start it, or run `{_ADMIT} --remove --login-host {host} --apply`."
            yield Verdict(WARNING, f"the login host {host} is not a connected agent", fix)
    if masters > 1 and len(admission.hosts) == 1:
        fix = f"Add another host with `{_ADMIT} --login-host HOST --apply`."
        yield Verdict(WARNING, f"nobody can log in while {admission.hosts[0]} is down", fix)
    left: dict[str, list[str]] = {}
    for owner, description in work:
        if (name := account_of(owner)) and (why := admission.refusal(name)):
            left.setdefault(why, []).append(description)
    for why, found in left.items():
        more = f" and {len(found) - _MAX_LISTED} more" * (len(found) > _MAX_LISTED)
        fix = "Its tasks go on, and no others start. End them with `job stop` or `teardown`."
        yield Verdict(WARNING, f"{why}, but it has {', '.join(found[:_MAX_LISTED])}{more}", fix)
    if admission.hosts:
        count = sum(admission.refusal(each) is None for each in accounts)
        yield Verdict(OK, f"accounts that have logged in and have access: {count}")
