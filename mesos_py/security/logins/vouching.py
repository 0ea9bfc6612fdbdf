"""The leader's rules for what agents may say about accounts. No I/O."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from mesos_py.base.ids import check_role
from mesos_py.config import fields, textfiles
from mesos_py.errors import Conflict, Forbidden
from mesos_py.security.caller import Caller
from mesos_py.security.logins.admission import MAX_ACCOUNTS, MAX_GROUPS
from mesos_py.security.logins.names import checked_account
from mesos_py.v1.security_pb2 import Account

PATH: Final = "/logins/v1"
WORK_PATH: Final = "/logins/v1/work"
MAX_BYTES: Final = 64 * 1024


class Report(NamedTuple):
    """A login host's statement that an account is in `groups`. A removed account is in none."""

    user: str
    groups: Sequence[str]
    # The PEM public key to certify, or "" if the report only updates the groups.
    key: str = ""

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()


class WorkRequest(NamedTuple):
    """Any agent's request for a certificate for one of its tasks. It cannot name groups."""

    user: str
    agent_id: str
    key: str

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()


def _parse_object(body: bytes, keys: Sequence[str]) -> Mapping[str, object]:
    document = textfiles.parse_strict_json("body", body.decode(errors="replace"), source="request")
    return fields.json_object("body", document, keys, keys)


def parse_work_request(body: bytes) -> WorkRequest:
    """Decode a request. Raises InvalidValue."""
    content = _parse_object(body, WorkRequest._fields)
    return WorkRequest(
        checked_account("user", content["user"]),
        fields.name("agent_id", content["agent_id"]),
        fields.text("key", content["key"]),
    )


def parse_report(body: bytes) -> Report:
    """Decode a report. Raises InvalidValue."""
    content = _parse_object(body, Report._fields)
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
    workplaces = () if old is None else old.workplaces
    return [*others, Account(name=report.user, groups=groups, host=host, workplaces=workplaces)]


def accept_work(
    caller: Caller,
    request: WorkRequest,
    accounts: Sequence[Account],
    agent_owner: str,
    present: Collection[str],
) -> list[Account]:
    """Return the cluster's accounts after a task's login. Raises Forbidden to refuse the login.

    The leader's own records supply `agent_owner`, the principal that owns the agent's ID, and
    `present`, the accounts for which it has launched tasks that still run there.
    """
    if agent_owner != caller.principal:
        raise caller.denied("logging in for an agent's tasks", request.agent_id, "its own ID only")
    if request.user not in present:
        rule = "the master has no record of launching work of this account that runs there"
        raise caller.denied("logging in for an account's tasks", request.user, rule)
    if (why := caller.policy.authorizer.admission.refusal(request.user)) is not None:
        raise Forbidden(why)
    return [
        _with_workplaces(each, sorted({*each.workplaces, request.agent_id}))
        if each.name == request.user
        else each
        for each in accounts
    ]


def without_ended_work(
    accounts: Sequence[Account], accounts_on: Callable[[str], Collection[str]]
) -> list[Account]:
    """Remove the workplaces at which an account has no work. `accounts_on` takes an agent's ID."""
    return [
        _with_workplaces(each, [at for at in each.workplaces if each.name in accounts_on(at)])
        for each in accounts
    ]


def _with_workplaces(account: Account, workplaces: Sequence[str]) -> Account:
    return Account(
        name=account.name, groups=account.groups, host=account.host, workplaces=workplaces
    )
