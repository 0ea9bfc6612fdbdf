"""Look up accounts in the host's user database. The calls block, because it may be remote."""

from __future__ import annotations

import contextlib
import grp
import os
import pwd
from collections.abc import Iterable
from typing import Final

from mesos_py.errors import Forbidden
from mesos_py.security.logins.admission import Admission
from mesos_py.security.logins.names import checked_account
from mesos_py.security.logins.vouching import Report
from mesos_py.v1.security_pb2 import Account

_NO_SHELL: Final = ("/nologin", "/false")


def report_login(uid: int, key: str, admission: Admission) -> Report:
    """Describe the account of a user ID. Raises MesosPyError unless the account may log in."""
    try:
        entry = pwd.getpwuid(uid)
    except KeyError:
        raise Forbidden(f"the user ID {uid} has no account") from None
    groups = _groups_of(entry, _group_ids(admission.groups))
    admission.roles_for(checked_account("account", entry.pw_name), groups)
    return Report(entry.pw_name, groups, key)


def report_changes(host: str, accounts: Iterable[Account], admission: Admission) -> list[Report]:
    """Describe the changes to the accounts that this host watches, or that no host watches."""
    ids, reports = _group_ids(admission.groups), []
    for each in accounts:
        if each.host != host and each.host in admission.hosts:
            continue
        try:
            groups = _groups_of(pwd.getpwnam(each.name), ids)
        except (KeyError, Forbidden):
            groups = []
        # While a directory server is down, its accounts look deleted, and so do its groups.
        is_certain = all(group in ids for group in admission.admitted(each.groups))
        if is_certain and (groups != list(each.groups) or (groups and each.host != host)):
            reports.append(Report(each.name, groups))
    return reports


def _group_ids(names: Iterable[str]) -> dict[str, int]:
    found = {}
    for name in names:
        with contextlib.suppress(KeyError):
            found[name] = grp.getgrnam(name).gr_gid
    return found


def _groups_of(entry: pwd.struct_passwd, ids: dict[str, int]) -> list[str]:
    if entry.pw_uid == 0:
        raise Forbidden("root cannot log in; use an ordinary account, or an issued identity")
    if entry.pw_shell.endswith(_NO_SHELL):
        raise Forbidden(f"the account {entry.pw_name} has the shell {entry.pw_shell}")
    # Ask the database, because a process keeps the groups that it had when it started.
    own = os.getgrouplist(entry.pw_name, entry.pw_gid)
    return [name for name, gid in ids.items() if gid in own]
