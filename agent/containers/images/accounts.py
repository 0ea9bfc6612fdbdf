"""Resolve an image's USER against the account files inside the image."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Final

from agent.containers.images.oci import Identity
from agent.os_level.sandbox import closing, open_root
from mesos_py.base import syscalls
from mesos_py.errors import InvalidValue

_MAX_FILE_BYTES: Final = 4 * 1024 * 1024
_MAX_ID: Final = 2**31 - 1


def image_user(rootfs: Path, given: str) -> Identity:
    """Resolve `USER[:GROUP]`, by name or number. Blocks; raises InvalidValue or OSError.

    Call this for every image, because runc would hang on an account file that is a pipe.
    """
    users, groups = _read(rootfs, "/etc/passwd"), _read(rootfs, "/etc/group")
    user, _, group = given.partition(":")
    uid, entry = _find(user or "0", users, given, "/etc/passwd")
    if group:
        return Identity(uid, _find(group, groups, given, "/etc/group")[0])
    if entry is None:
        return Identity(uid, 0)
    others = tuple(int(each[2]) for each in groups if entry[0] in each[3].split(","))
    return Identity(uid, int(entry[3]) if _is_id(entry[3]) else 0, others)


def _find(
    name: str, entries: list[list[str]], given: str, file: str
) -> tuple[int, list[str] | None]:
    if _is_id(name):
        return int(name), next((each for each in entries if int(each[2]) == int(name)), None)
    for each in entries:
        if each[0] == name:
            return int(each[2]), each
    raise InvalidValue("image USER", given, f"is not in the image's {file}")


def _is_id(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 10 and int(text) <= _MAX_ID


def _read(rootfs: Path, path: str) -> list[list[str]]:
    try:
        with open_root(str(rootfs)) as root:
            fd = syscalls.open_path(root, path, syscalls.RESOLVE_IN_ROOT)
    except FileNotFoundError:
        return []
    with closing(fd):
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode) or found.st_size > _MAX_FILE_BYTES:
            text = f"must be a regular file of at most {_MAX_FILE_BYTES >> 20} MB"
            raise InvalidValue("image file", path, text)
        lines = Path(f"/proc/self/fd/{fd}").read_text("utf-8", "replace").splitlines()
    entries = (line.strip().split(":") for line in lines)
    return [each for each in entries if len(each) >= 4 and _is_id(each[2])]
