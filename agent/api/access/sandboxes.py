"""Decide who may read a sandbox.

Files are opened in worker threads, but denials are audited on the event loop. The checks therefore
raise `SandboxDenied`, and `audited` converts it.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import stat
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final, Protocol

from agent.os_level import sandbox
from mesos_py.errors import NotFound, Unavailable
from mesos_py.security import tokens
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

# Room for about 1,000 token hashes.
MAX_READERS_BYTES: Final = 64 * 1024
_OPEN_TRIES: Final = 3

# Whether the files of a user may be read. None allows everything without any check.
type MayRead = Callable[[str], bool] | None


class _Opened(Protocol):
    @property
    def fd(self) -> int: ...

    def close(self) -> None: ...


class SandboxDenied(Exception):
    """The caller may not read the files of `user`."""

    def __init__(self, user: str) -> None:
        super().__init__(user)
        self.user = user
        # A "not found" error to report instead if the caller must not learn that the sandbox
        # exists. It is set only if access to the whole sandbox is denied.
        self.unknown: NotFound | None = None


def may_read(caller: Caller, only_users: Collection[str] = ()) -> MayRead:
    """Combine the caller's access_sandboxes rules with a restriction that the master set."""
    if not only_users and caller.may_all(Action.ACCESS_SANDBOXES):
        caller.hold(Action.ACCESS_SANDBOXES, ...)
        return None
    listed = frozenset(only_users)

    def allowed(user: str) -> bool:
        if (listed and user not in listed) or not caller.may(Action.ACCESS_SANDBOXES, user):
            return False
        caller.hold(Action.ACCESS_SANDBOXES, user)
        return True

    return allowed


@contextlib.contextmanager
def audited(caller: Caller, rule: str = "only_users") -> Iterator[None]:
    """Convert SandboxDenied to Forbidden, or to NotFound if the caller may not view the tasks.

    If an ACL denies the access, that ACL is reported as the reason. Otherwise `rule` is reported.
    """
    try:
        yield
    except SandboxDenied as denied:
        is_visible = caller.may(Action.VIEW_TASKS, denied.user)
        allowed, acl = caller.policy.authorizer.decide(
            caller.principal, Action.ACCESS_SANDBOXES, denied.user
        )
        # If the ACLs allow the caller, the caller may be the master relaying a request for a less
        # privileged client. Do not reveal the sandbox's user in that case.
        error = caller.denied(
            Action.ACCESS_SANDBOXES,
            denied.user,
            rule if allowed else acl,
            name_target=is_visible and not allowed,
        )
        raise (error if is_visible else denied.unknown or error) from None


def open_checked[F: _Opened](
    directory: int, user: str, parts: Sequence[str], allowed: MayRead, opener: Callable[[], F]
) -> F:
    """Call `opener`, which opens `parts` in the sandbox `directory`, if that is allowed. Blocks.

    `user` is the sandbox's user, or "" to use its owner. Raises SandboxDenied.
    """
    if allowed is None:
        return opener()
    for _ in range(_OPEN_TRIES):
        private_to, checked = _inspect(directory, parts)
        needed = user or owner_of(directory) if private_to is None else _name_of(private_to)
        if not allowed(needed):
            raise SandboxDenied(needed)
        opened = opener()
        # The task can rename files between the check and the open.
        if checked is not None and os.path.samestat(checked, os.fstat(opened.fd)):
            return opened
        opened.close()
    raise Unavailable("the file was replaced while it was being opened; try again")


def _inspect(directory: int, parts: Sequence[str]) -> tuple[int | None, os.stat_result | None]:
    """Return the other user to whom a path is private, if any, and its status if it exists.

    Members of a task group and nested containers can run as other users than the sandbox's. They
    are recognized by ownership, because the sandbox's owner can rename their directories.
    """
    found = os.fstat(directory)
    owner, private_to = found.st_uid, None
    parent = os.dup(directory)
    try:
        for index, part in enumerate(parts, 1):
            if index == len(parts):
                found, public = os.stat(part, dir_fd=parent, follow_symlinks=False), stat.S_IROTH
            else:
                with sandbox.closing(parent) as above:
                    parent = -1
                    parent = sandbox.open_directory(above, [part])
                found, public = os.fstat(parent), stat.S_IXOTH
            if found.st_uid != owner and not found.st_mode & public:
                private_to = found.st_uid
    except OSError:
        return private_to, None
    finally:
        if parent >= 0:
            os.close(parent)
    return private_to, found


def owner_of(directory: int) -> str:
    """Return the name of a directory's owner. Blocks."""
    return _name_of(os.fstat(directory).st_uid)


def _name_of(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def is_shared_with(directory: int, token: str) -> bool:
    """Return whether the sandbox's readers file lists the hash of `token`. Blocks."""
    try:
        with sandbox.closing(sandbox.open_file(directory, [tokens.SANDBOX_READERS])) as fd:
            listed = os.read(fd, MAX_READERS_BYTES)
    except OSError:
        return False
    return tokens.digest_of(token).hex().encode() in listed.lower().split()
