"""Look up accounts in the host's user database. The calls block, because it may be remote."""

from __future__ import annotations

import contextlib
import grp
import os
import pwd
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from agent.os_level.people import is_person
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.security.logins.admission import EVERYONE, Admission
from mesos_py.security.logins.names import checked_account
from mesos_py.security.logins.vouching import Report
from mesos_py.v1.security_pb2 import Account

SHADOW: Final = Path("/etc/shadow")
_NO_SHELL: Final = ("/nologin", "/false")
# Stands for the group EVERYONE among group IDs.
_EVERYONE_ID: Final = -1


def report_login(uid: int, key: str, admission: Admission) -> Report:
    """Describe the account of a user ID. Raises MesosPyError unless the account may log in."""
    try:
        entry = pwd.getpwuid(uid)
    except KeyError:
        raise Forbidden(f"the user ID {uid} has no account") from None
    groups = _groups_of(entry, _group_ids(admission.groups), _expired())
    admission.roles_for(checked_account("account", entry.pw_name), groups)
    return Report(entry.pw_name, groups, key)


def is_user(uid: int, name: str) -> bool:
    """Return whether an account has this user ID."""
    try:
        return pwd.getpwnam(name).pw_uid == uid
    except KeyError:
        return False


def report_changes(host: str, accounts: Iterable[Account], admission: Admission) -> list[Report]:
    """Describe the changes to the accounts that this host watches, or that no host watches."""
    ids, expired, reports = _group_ids(admission.groups), _expired(), []
    for each in accounts:
        if each.host != host and each.host in admission.hosts:
            continue
        try:
            groups = _groups_of(pwd.getpwnam(each.name), ids, expired)
        except KeyError, Forbidden:
            groups = []
        # While a directory server is down, its accounts look deleted, and so do its groups.
        is_certain = all(group in ids for group in admission.admitted(each.groups))
        if is_certain and (groups != list(each.groups) or (groups and each.host != host)):
            reports.append(Report(each.name, groups))
    return reports


def members_of(groups: Sequence[str]) -> tuple[dict[str, list[str]], list[str]]:
    """Return the groups of each member that could log in, and the groups that do not exist.

    A directory service may list only some of a group's members, or none.
    """
    ids, expired = _group_ids(groups), _expired()
    names = [name for group in ids if group != EVERYONE for name in grp.getgrnam(group).gr_mem]
    if ids:
        # A group does not list the accounts whose primary group it is.
        names += (
            each.pw_name
            for each in pwd.getpwall()
            if each.pw_gid in ids.values()
            or (EVERYONE in ids and is_person(each.pw_name, each.pw_uid))
        )
    members = {}
    for name in dict.fromkeys(names):
        with contextlib.suppress(KeyError, Forbidden, InvalidValue):
            entry = pwd.getpwnam(name)
            members[checked_account("account", entry.pw_name)] = _groups_of(entry, ids, expired)
    return members, [each for each in groups if each not in ids]


def groups_of(names: Sequence[str], groups: Sequence[str]) -> dict[str, list[str]]:
    """Return which of `groups` each existing account is in, even if it cannot log in."""
    ids, found = _group_ids(groups), {}
    for name in names if ids else ():
        with contextlib.suppress(KeyError):
            found[name] = _memberships(pwd.getpwnam(name), ids)
    return found


def _group_ids(names: Iterable[str]) -> dict[str, int]:
    found = {}
    for name in names:
        with contextlib.suppress(KeyError):
            found[name] = _EVERYONE_ID if name == EVERYONE else grp.getgrnam(name).gr_gid
    return found


def _expired() -> set[str]:
    """Return the local accounts whose expiry date has come."""
    try:
        rows = [line.split(":") for line in SHADOW.read_text(errors="replace").splitlines()]
    except OSError:
        return set()
    dated = (row for row in rows if len(row) > 7 and row[7].isdecimal())
    return {row[0] for row in dated if int(row[7]) * 86400 <= time.time()}


def _groups_of(entry: pwd.struct_passwd, ids: dict[str, int], expired: set[str]) -> list[str]:
    if entry.pw_name in expired:
        raise Forbidden(f"the account {entry.pw_name} has expired")
    if entry.pw_uid == 0:
        raise Forbidden("root cannot log in here; it is the administrator only on a master")
    if entry.pw_shell.endswith(_NO_SHELL):
        raise Forbidden(f"the account {entry.pw_name} has the shell {entry.pw_shell}")
    return _memberships(entry, ids)


def _memberships(entry: pwd.struct_passwd, ids: dict[str, int]) -> list[str]:
    # Ask the database, because a process keeps the groups that it had when it started.
    own = os.getgrouplist(entry.pw_name, entry.pw_gid)
    if is_person(entry.pw_name, entry.pw_uid):
        own.append(_EVERYONE_ID)
    return [name for name, gid in ids.items() if gid in own]
