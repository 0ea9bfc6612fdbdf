"""Read the text of a uv.lock, and compare two locks by the packages that they install."""

from __future__ import annotations

import re
import tomllib
from typing import Final
from urllib.parse import unquote

_OWN_PACKAGE: Final = re.compile(r'^name = "mesos-py"\n(.*\n)?source = .*"(\.\./|/|\w:)', re.M)
_LOCAL_INDEX: Final = re.compile(r'^source = \{ registry = "(?!https?:)', re.M)
# The settings that a lock records, and without which uv would discard its versions.
_FLAGS: Final = {
    "resolution-mode": "--resolution",
    "prerelease-mode": "--prerelease",
    "fork-strategy": "--fork-strategy",
}

# The hash of each file name, for each package's name, version and Git source.
type _Packages = dict[tuple[str, str, str], dict[str, str]]


def names_clients_mesos_py(lock: str) -> bool:
    """Return whether a lock has mesos-py from a folder that only the client has."""
    return bool(_OWN_PACKAGE.search(lock))


def has_local_wheels(lock: str) -> bool:
    """Return whether a lock has packages from a folder of wheels."""
    return bool(_LOCAL_INDEX.search(lock))


def resolver_flags(lock: str) -> list[str]:
    """Return uv's flags for the settings of a lock, which may be in the user's own uv.toml."""
    options = tomllib.loads(lock.partition("[[package]]")[0]).get("options", {})
    return [f"{flag}={options[key]}" for key, flag in _FLAGS.items() if key in options]


def changed_packages(old_lock: str, new_lock: str) -> list[str]:
    """Return the names of the packages that differ in more than the index that serves them."""
    old, new = _packages(old_lock), _packages(new_lock)
    changed = old.keys() ^ new.keys()
    changed |= {key for key in old.keys() & new.keys() if not _same_files(old[key], new[key])}
    return sorted({name for name, _, _ in changed})


def _same_files(old: dict[str, str], new: dict[str, str]) -> bool:
    # An index may publish no hashes, and a mirror may have only some of a release's files.
    if not (old and new):
        return True
    common = old.keys() & new.keys()
    return bool(common) and all(old[name] == new[name] for name in common)


def _packages(lock: str) -> _Packages:
    found: _Packages = {}
    for package in tomllib.loads(lock).get("package", ()):
        key = package["name"], package.get("version", ""), package["source"].get("git", "")
        hashes = found.setdefault(key, {})
        for file in (package.get("sdist", {}), *package.get("wheels", ())):
            if file.get("hash", "").startswith("sha256:"):
                place = file.get("url") or file.get("path") or file.get("filename", "")
                hashes[unquote(place.partition("?")[0].rpartition("/")[2])] = file["hash"]
    return found
