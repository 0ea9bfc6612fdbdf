"""Look up and add users in the text of an image's /etc/passwd and /etc/group. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue

PASSWD: Final = "/etc/passwd"
GROUP: Final = "/etc/group"
MAX_FILE_BYTES: Final = 4 * 1024 * 1024
_MAX_ID: Final = 2**31 - 1


class Identity(NamedTuple):
    """The user of a process. `name` is set only for an account that exists on the host."""

    uid: int
    gid: int
    groups: tuple[int, ...] = ()
    name: str = ""

    def may(self, access: int, mode: int, uid: int, gid: int) -> bool:
        """Return whether a file's mode and owner grant `access`, such as `os.W_OK`."""
        shift = 6 if uid == self.uid else 3 if gid in (self.gid, *self.groups) else 0
        return mode >> shift & access == access


@dataclass(frozen=True)
class Accounts:
    """The text of /etc/passwd and /etc/group. A missing file is represented by ""."""

    passwd: str
    group: str

    def resolve(self, given: str) -> Identity:
        """Resolve `USER[:GROUP]`, by name or number. Raises InvalidValue."""
        users, groups = _entries(self.passwd), _entries(self.group)
        user, _, group = given.partition(":")
        uid, entry = _find(user or "0", users, given, PASSWD)
        if group:
            return Identity(uid, _find(group, groups, given, GROUP)[0])
        if entry is None:
            return Identity(uid, 0)
        others = tuple(int(each[2]) for each in groups if entry[0] in each[3].split(","))
        return Identity(uid, int(entry[3]) if _is_id(entry[3]) else 0, others)

    def name_of(self, user: Identity) -> str:
        """Return the user's name on the host, or else in the image, or else a generated name."""
        return user.name or self._entry(user)[0]

    def home_of(self, user: Identity) -> str:
        """Return the home directory that the image lists for the user's UID, or ""."""
        return self._entry(user)[5]

    def passwd_with(self, user: Identity, home: str) -> str:
        """Return /etc/passwd with an entry for `user` whose home directory is `home`."""
        old, name = self._entry(user), self.name_of(user)
        if (old[0], old[5]) == (name, home):
            return self.passwd
        password = old[1] if old[0] == name else "*"
        entry = f"{name}:{password}:{user.uid}:{user.gid}:{old[4]}:{home}:{old[6]}\n"
        lines = (self.passwd or "root:*:0:0::/root:/bin/sh\n").splitlines(keepends=True)
        # Put the new entry first. Lookups return the first match, so other entries with the same
        # UID can stay.
        return entry + "".join(each for each in lines if not each.startswith(f"{name}:"))

    def group_with(self, user: Identity, name_of: Callable[[int], str]) -> str:
        """Return /etc/group with entries for all the user's GIDs. `name_of` suggests names."""
        entries = _entries(self.group)
        names, text = {each[0] for each in entries}, self.group
        for gid in sorted({user.gid, *user.groups} - {int(each[2]) for each in entries}):
            if not (name := name_of(gid)) or name in names:
                name = f"group{gid}"
            text = text.removesuffix("\n") + "\n" * bool(text) + f"{name}:x:{gid}:\n"
        return text

    def _entry(self, user: Identity) -> list[str]:
        default = [f"user{user.uid}", "*", "", "", "", "", "/bin/sh"]
        found = next((each for each in _entries(self.passwd) if int(each[2]) == user.uid), [])
        return found + default[len(found) :]


def is_valid_home(path: str) -> bool:
    """Return whether `path` is absolute and fits into a field of /etc/passwd."""
    return path.startswith("/") and ":" not in path and path.isprintable()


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


def _entries(text: str) -> list[list[str]]:
    entries = (line.strip().split(":") for line in text.splitlines())
    return [each for each in entries if len(each) >= 4 and _is_id(each[2])]
