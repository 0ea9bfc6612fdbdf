"""Give the user of a container on runc an account, a home and the image's data directories."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from pathlib import PurePosixPath
from typing import Final

from agent.containers.images.files import ImageFiles
from agent.containers.users.accounts import GROUP, PASSWD, Accounts, Identity, is_valid_home
from agent.containers.users.handover import group_name
from agent.core.tasks.images import MAX_VOLUMES, SANDBOX
from mesos_py.errors import InvalidValue
from mesos_py.model.images import normalize_path

# The maximum number of directories to chown in a home directory. This bounds the start-up time if
# the home is large, such as with a Conda installation.
_MAX_HOME_DIRECTORIES: Final = 128
_KERNEL_MOUNTS: Final = ("/dev/", "/proc/", "/sys/")


def read_accounts(files: ImageFiles) -> Accounts:
    """Read the image's /etc/passwd and /etc/group. Blocks; raises InvalidValue or OSError.

    Call this for every image, because runc would hang on an account file that is a pipe.
    """
    return Accounts(files.read(PASSWD), files.read(GROUP))


def add_account(files: ImageFiles, accounts: Accounts, user: Identity, wanted_home: str) -> str:
    """Add a non-root user to /etc/passwd and /etc/group, and return a writable home. Blocks."""
    home = _make_home(files, accounts, user, wanted_home)
    if (passwd := accounts.passwd_with(user, home)) != accounts.passwd:
        files.write(PASSWD, os.fsencode(passwd))
    if (group := accounts.group_with(user, group_name)) != accounts.group:
        files.write(GROUP, os.fsencode(group))
    return home


def _make_home(files: ImageFiles, accounts: Accounts, user: Identity, wanted: str) -> str:
    candidates = wanted, accounts.home_of(user), f"/home/{accounts.name_of(user)}"
    for given in filter(is_valid_home, candidates):
        home = normalize_path(given)
        if f"{home}/".startswith(_KERNEL_MOUNTS):
            continue
        with contextlib.suppress(OSError):
            # System accounts have homes such as /bin, which must stay owned by root.
            if not files.is_writable(home, user) and (given == wanted or home.startswith("/home/")):
                files.make_directory(home, user)
                files.give_directories(home, user, _MAX_HOME_DIRECTORIES)
            if files.is_writable(home, user):
                return home
    return SANDBOX


def make_directories(files: ImageFiles, user: Identity, paths: Iterable[str]) -> None:
    """Create missing directories that runc would otherwise create as root. Blocks."""
    for path in paths:
        if not PurePosixPath(path).is_relative_to(SANDBOX):
            with contextlib.suppress(OSError):  # runc reports the error
                files.make_directory(path, user)


def make_volumes(files: ImageFiles, user: Identity, paths: tuple[str, ...]) -> None:
    """Create the image's VOLUME directories, writable for `user`. Blocks; raises InvalidValue."""
    if len(paths) > MAX_VOLUMES:
        raise InvalidValue("image VOLUME", len(paths), f"must have at most {MAX_VOLUMES} entries")
    for path in map(normalize_path, paths):
        # Skip a VOLUME whose path is a file. An image may declare a file as a mount point.
        with contextlib.suppress(NotADirectoryError):
            files.make_directory(path, user)
            if user.uid and not files.is_writable(path, user):
                files.give_directories(path, user, 1)
