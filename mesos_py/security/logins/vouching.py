"""The leader's rules for what a login host reports about an account. No I/O."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final, NamedTuple

from mesos_py.base.ids import check_role
from mesos_py.config import fields, textfiles
from mesos_py.errors import Conflict
from mesos_py.security.caller import Caller
from mesos_py.security.logins.admission import MAX_ACCOUNTS, MAX_GROUPS
from mesos_py.security.logins.names import checked_account
from mesos_py.v1.security_pb2 import Account

PATH: Final = "/logins/v1"
MAX_BYTES: Final = 64 * 1024


class Report(NamedTuple):
    """A login host's statement that an account is in `groups`. A removed account is in none."""

    user: str
    groups: Sequence[str]
    # The PEM public key to certify, or "" if the report only updates the groups.
    key: str = ""

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()


def parse_report(body: bytes) -> Report:
    """Decode a report. Raises InvalidValue."""
    document = textfiles.parse_strict_json("body", body.decode(errors="replace"), source="request")
    content = fields.json_object("body", document, Report._fields, Report._fields)
    return Report(
        checked_account("user", content["user"]),
        fields.items("groups", content["groups"], MAX_GROUPS, fields.name),
        fields.text("key", content["key"]),
    )


def accept(caller: Caller, report: Report, accounts: Sequence[Account]) -> list[Account]:
    """Return the cluster's accounts after a report. Raises MesosPyError to refuse the report."""
    admission = caller.policy.authorizer.admission
    host = admission.host_of(caller.principal)
    if host is None:
        raise caller.denied("vouching for an account", report.user, "logins.hosts")
    if report.key:
        for role in admission.roles_for(report.user, report.groups):
            check_role("role", role)
    groups = admission.admitted(report.groups)
    known = {each.name: each for each in accounts}
    old = known.pop(report.user, None)
    if old is not None and list(old.groups) == groups and old.host in admission.hosts:
        return list(accounts)
    others = list(known.values())
    if len(others) >= MAX_ACCOUNTS:
        others = [each for each in others if admission.refusal(each.name) is None]
    if len(others) >= MAX_ACCOUNTS:
        raise Conflict(f"user: {report.user!r}: at most {MAX_ACCOUNTS} accounts can have access")
    return [*others, Account(name=report.user, groups=groups, host=host)]
