"""Parsers for /proc/PID/mountinfo and /proc/PID/cgroup."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

# v1 mount options that are not controller names.
_OPTIONS: Final = frozenset(
    {"rw", "ro", "xattr", "noprefix", "clone_children", "nsdelegate", "favordynmods", "none"}
)
_ESCAPED: Final = re.compile(r"\\([0-7]{3})")
STANDARD_MOUNT: Final = "/sys/fs/cgroup"


@dataclass(frozen=True)
class Mount:
    """A cgroup hierarchy whose cgroup `root` is mounted at `point`."""

    version: int
    point: str
    root: str
    writable: bool
    # v1 only; empty for a hierarchy without any (name=systemd).
    controllers: frozenset[str] = frozenset()

    def group_of(self, own: str | None) -> str | None:
        """Return the path of cgroup `own` relative to the mount, or None if it is outside."""
        if own is None or own.startswith("/.."):
            return None
        root = self.root.rstrip("/")
        if own == self.root or (not own.strip("/") and not root):
            return ""
        if not own.startswith(f"{root}/"):
            return None
        return own[len(root) + 1 :].strip("/")


def mounts_of(mountinfo: str) -> list[Mount]:
    """Return the cgroup mounts listed in /proc/PID/mountinfo, in order."""
    found = []
    for line in mountinfo.splitlines():
        fields, _, rest = line.partition(" - ")
        parts, more = fields.split(), rest.split()
        if len(parts) < 6 or len(more) < 3 or more[0] not in ("cgroup", "cgroup2"):
            continue
        options = set(more[2].split(","))
        controllers = {each for each in options - _OPTIONS if "=" not in each}
        v1 = more[0] == "cgroup"
        found.append(
            Mount(
                version=1 if v1 else 2,
                point=_unescape(parts[4]),
                root=_unescape(parts[3]),
                writable="ro" not in parts[5].split(","),
                controllers=frozenset(controllers if v1 else ()),
            )
        )
    return found


def own_groups(text: str) -> dict[str, str]:
    """Parse /proc/PID/cgroup into paths by controller. The v2 path has the key ""."""
    found: dict[str, str] = {}
    for line in text.splitlines():
        number, colon, rest = line.partition(":")
        controllers, second, path = rest.partition(":")
        if not colon or not second or not number.isdigit():
            continue
        for each in controllers.split(","):
            found[each] = path.removesuffix(" (deleted)")
    return found


def choose_mounts(mounts: Iterable[Mount], own: Mapping[str, str]) -> dict[str, Mount]:
    """Choose a mount for each v1 controller, and one for v2 under the key "".

    If a hierarchy is mounted more than once, prefer a writable mount, then one that contains our
    own cgroup, then the standard location, then the last.
    """
    chosen: dict[str, Mount] = {}
    visible = {mount.point: mount for mount in mounts}  # later mounts shadow earlier ones
    for mount in visible.values():
        for key in mount.controllers if mount.version == 1 else ("",):
            if key not in chosen or _rank(mount, own.get(key)) >= _rank(chosen[key], own.get(key)):
                chosen[key] = mount
    return chosen


def lineage(mounts: Mapping[str, Mount], own: Mapping[str, str], controller: str) -> list[str]:
    """Return the directories of a process's cgroup and its visible ancestors, nearest first."""
    key = controller if controller in mounts else ""
    if key not in mounts or (path := mounts[key].group_of(own.get(key))) is None:
        return []
    names = [mounts[key].point, *filter(None, path.split("/"))]
    return ["/".join(names[:length]) for length in range(len(names), 0, -1)]


def _rank(mount: Mount, own: str | None) -> tuple[bool, bool, bool]:
    usual = mount.point == STANDARD_MOUNT or mount.point.startswith(f"{STANDARD_MOUNT}/")
    return mount.writable, mount.group_of(own) is not None, usual


def _unescape(text: str) -> str:
    """Decode the octal escapes that mountinfo uses for whitespace."""
    return _ESCAPED.sub(lambda match: chr(int(match[1], 8)), text)
