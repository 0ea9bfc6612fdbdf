"""Resolution of user names to the credentials that tasks run with."""

from __future__ import annotations

import os
import pwd
import time
from typing import Final, NamedTuple

from mesos_py.errors import Refused

# Accounts rarely change, and a directory service lookup can take seconds.
_KEPT_S: Final = 60.0


class User(NamedTuple):
    """A container's user. `switch` is (uid, gid, groups), or None to run as the agent."""

    uid: int
    gid: int
    switch: tuple[int, int, list[int]] | None


class Users:
    """Cached user lookups. `known` never blocks; `find` may, so call it in a thread."""

    def __init__(self, *, switch: bool = True) -> None:
        """Resolve every name to the agent's own user if `switch` is false."""
        self._switch = switch
        self._me = User(os.geteuid(), os.getegid(), None)
        self._groups = set(os.getgroups()) | {os.getegid()}
        self._found: dict[str, tuple[float, User]] = {}

    def known(self, name: str) -> User | None:
        """Return the user if no lookup is needed, otherwise None."""
        if not name or not self._switch:
            return self._me
        kept = self._found.get(name)
        if kept is None or kept[0] < time.monotonic():
            return None
        return kept[1]

    def find(self, name: str) -> User:
        """Look up a user. Raise Refused if it does not exist or the agent cannot switch to it."""
        known = self.known(name)
        if known is not None:
            return known
        try:
            entry = pwd.getpwnam(name)
        except KeyError:
            raise Refused(f"user {name!r} does not exist on this agent", user=name) from None
        groups = os.getgrouplist(name, entry.pw_gid)
        user = User(entry.pw_uid, entry.pw_gid, (entry.pw_uid, entry.pw_gid, groups))
        if entry.pw_uid == self._me.uid:
            # The uid is the same, so switch only to pick up different groups.
            same = entry.pw_gid == self._me.gid and set(groups) == self._groups
            if same or self._me.uid != 0:
                user = self._me
        elif self._me.uid != 0:
            raise Refused(
                f"cannot run as user {name!r}: this agent is not root (uid {self._me.uid})",
                user=name,
            )
        self._found[name] = (time.monotonic() + _KEPT_S, user)
        return user
