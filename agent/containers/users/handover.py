"""Let an image's own user write to the sandbox, which the task's host user owns.

The sandbox directory keeps its owner, because the agent's access control depends on it. Access is
granted by an ACL entry for a reserved group. An entry for the image user's UID would also admit any
host account with the same UID.
"""

from __future__ import annotations

import errno
import grp
import os
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final

from agent.containers.users.accounts import Identity
from agent.core.state.effects import InputPeriod
from agent.os_level import input_times, sandbox
from mesos_py.host import acls

# The group that is granted access to sandboxes. Neither useradd nor systemd allocates this GID.
SANDBOX_GID: Final = 65531
_ENTRY: Final = os.O_PATH | os.O_NOFOLLOW


def hand_over(path: Path, user: Identity, inputs: InputPeriod) -> int:
    """Chown a sandbox's files to `user`, and return a GID that can write to the sandbox. Blocks.

    A chown sets the change time, by which the agent tells a task's inputs from its results. The
    inputs therefore go first, and `inputs` moves to the period of that pass.
    """
    with sandbox.open_root(str(path)) as root:
        if inputs.end_ns:
            start_ns = input_times.next_tick_ns(root)
            if _chown_all(root, user, lambda changed_ns: changed_ns in inputs):
                inputs.set(start_ns, input_times.next_tick_ns(root))
        _chown_all(root, user, lambda changed_ns: changed_ns not in inputs)
        return open_to_group(root)


def _chown_all(root: int, user: Identity, is_due: Callable[[int], bool]) -> bool:
    """Give `user` the files whose change time `is_due`, and return whether there were any."""
    owner, has_changed = os.fstat(root).st_uid, False
    pending: list[tuple[str, ...]] = [()]
    while pending:
        parts = pending.pop()
        with sandbox.closing(sandbox.open_directory(root, parts)) as parent:
            for name in os.listdir(parent):  # noqa: PTH208
                if not parts and name in (sandbox.STDOUT, sandbox.STDERR):
                    continue
                with sandbox.closing(os.open(name, _ENTRY, dir_fd=parent)) as fd:
                    found = os.fstat(fd)
                    # Skip files with another owner, which could be hard links to files outside the
                    # sandbox.
                    is_own = found.st_uid == owner and not stat.S_ISLNK(found.st_mode)
                    if is_own and is_due(found.st_ctime_ns):
                        os.chown(f"/proc/self/fd/{fd}", user.uid, user.gid)
                        has_changed = True
                if stat.S_ISDIR(found.st_mode):
                    pending.append((*parts, name))
    return has_changed


def open_to_group(directory: int) -> int:
    """Grant SANDBOX_GID write access to a sandbox directory. Raises OSError.

    Returns the GID that got access, which is the directory's own group if no ACL can be set.
    """
    try:
        acls.grant(directory, 0o7, gids=[SANDBOX_GID])
    except OSError as error:
        # Fall back to the directory's own group if the file system has no ACLs, or if SANDBOX_GID
        # is not mapped in the agent's user namespace.
        if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL):
            raise
        os.fchmod(directory, 0o770)
        return os.fstat(directory).st_gid
    return SANDBOX_GID


def group_name(gid: int) -> str:
    """Return the name of one of the host's groups, or "". Blocks."""
    try:
        return "mesos-sandbox" if gid == SANDBOX_GID else grp.getgrgid(gid).gr_name
    except KeyError:
        return ""
