"""Resolution of user names to the credentials that tasks run with."""

from __future__ import annotations

import contextlib
import os
import pwd
import stat
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from mesos_py.base import syscalls
from mesos_py.errors import Refused
from mesos_py.telemetry import logs

log = logs.get("agent.users")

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
        user, entry = self.credentials_of(name)
        user = _named(user, entry)
        _, before = self._cache.get(name, (0.0, None))
        if not user.home and user != before:
            log.warning("no home directory; HOME is the sandbox", user=name, home=entry.pw_dir)
        self._prepare(user.uid)
        self._cache[name] = (time.monotonic() + _CACHE_TTL_S, user)
        return user

    def credentials_of(self, name: str) -> tuple[User, pwd.struct_passwd]:
        """Apply the tests of `find`, without its cache and its side effects. Raises Refused."""
        try:
            entry = pwd.getpwnam(name)
        except KeyError:
            raise Refused(f"user {name!r} does not exist on this agent", user=name) from None
        # SSSD and winbind accept several spellings of a name, but /etc/group lists only this one.
        groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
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
        return user, entry


def _named(user: User, entry: pwd.struct_passwd) -> User:
    home = "" if _is_missing(entry.pw_dir, user) else entry.pw_dir
    return user._replace(name=entry.pw_name, home=home)


def _is_missing(home: str, user: User) -> bool:
    """Return whether a home directory certainly does not exist."""
    try:
        found = retry_as(user, lambda: os.stat(home))  # noqa: PTH116
    except OSError as error:
        # After any other error, such as a stale NFS handle, the task keeps its home. It is better
        # that the task fails than that it runs without the user's settings.
        return isinstance(error, FileNotFoundError | NotADirectoryError)
    return not stat.S_ISDIR(found.st_mode)


def retry_as[T](user: User, access: Callable[[], T]) -> T:
    """Call `access`, and call it again with the user's file permissions if the agent is denied.

    An NFS server with root_squash treats root as nobody, but may admit the user.
    """
    try:
        return access()
    except PermissionError:
        if user.switch is None:
            raise
    own = os.geteuid(), os.getegid(), os.getgroups()
    try:
        syscalls.set_file_credentials(*user.switch)
        return access()
    finally:
        syscalls.set_file_credentials(*own)


def has_capability(number: int) -> bool:
    """Return whether this process has the Linux capability with this number."""
    with open("/proc/self/status") as file:  # noqa: PTH123
        [effective] = (line.split()[1] for line in file if line.startswith("CapEff:"))
    return bool(int(effective, 16) >> number & 1)
