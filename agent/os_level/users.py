"""Resolution of user names to the credentials that tasks run with."""

from __future__ import annotations

import contextlib
import os
import pwd
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from mesos_py.errors import Refused

# Accounts rarely change, and a directory service lookup can take seconds.
_CACHE_TTL_S: Final = 60.0
LOGIN_VARIABLES: Final = ("HOME", "USER", "LOGNAME")
CAP_NET_ADMIN: Final = 12


class User(NamedTuple):
    """A container's user. `switch` is (uid, gid, groups), or None to run as the agent."""

    uid: int
    gid: int
    switch: tuple[int, int, list[int]] | None
    name: str = ""
    # The user's home directory, or "" if that directory does not exist.
    home: str = ""

    def environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return `variables` with defaults for HOME, USER and LOGNAME."""
        name, home = self.name or str(self.uid), self.home or variables.get("MESOS_SANDBOX", "/")
        return {"HOME": home, "USER": name, "LOGNAME": name, **variables}

    def with_groups(self, groups: Sequence[int]) -> User:
        """Add supplementary groups, unless the process keeps the agent's credentials."""
        if self.switch is None or not groups:
            return self
        return self._replace(switch=(self.uid, self.gid, sorted({*self.switch[2], *groups})))


class Users:
    """Cached user lookups. `known` never blocks; `find` may, so call it in a thread."""

    def __init__(
        self, *, switch: bool = True, prepare: Callable[[int], None] = lambda _: None
    ) -> None:
        """Resolve every name to the agent's own user if `switch` is false.

        `prepare` gets the ID of each user that was looked up, before anything can run as that user.
        """
        self._prepare = prepare
        self._switch = switch
        self._agent_user = User(os.geteuid(), os.getegid(), None)
        # In a container, the agent's uid may have no account.
        with contextlib.suppress(KeyError):
            self._agent_user = _named(self._agent_user, pwd.getpwuid(os.geteuid()))
        self._groups = set(os.getgroups()) | {os.getegid()}
        self._cache: dict[str, tuple[float, User]] = {}

    def known(self, name: str) -> User | None:
        """Return the user if no lookup is needed, otherwise None."""
        if not name or not self._switch:
            return self._agent_user
        cached = self._cache.get(name)
        if cached is None or cached[0] < time.monotonic():
            return None
        return cached[1]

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
        if entry.pw_uid == self._agent_user.uid:
            # The uid is the same, so switch only to pick up different groups.
            same = entry.pw_gid == self._agent_user.gid and set(groups) == self._groups
            if same or self._agent_user.uid != 0:
                user = self._agent_user
        elif self._agent_user.uid != 0:
            raise Refused(
                f"cannot run as user {name!r}: this agent is not root (uid {self._agent_user.uid})",
                user=name,
            )
        user = _named(user, entry)
        self._prepare(user.uid)
        self._cache[name] = (time.monotonic() + _CACHE_TTL_S, user)
        return user


def _named(user: User, entry: pwd.struct_passwd) -> User:
    # Unlike Path.is_dir, this never raises.
    exists = os.path.isdir(entry.pw_dir)  # noqa: PTH112
    return user._replace(name=entry.pw_name, home=entry.pw_dir if exists else "")


def has_capability(number: int) -> bool:
    """Return whether this process has the Linux capability with this number."""
    with open("/proc/self/status") as file:  # noqa: PTH123
        [effective] = (line.split()[1] for line in file if line.startswith("CapEff:"))
    return bool(int(effective, 16) >> number & 1)
