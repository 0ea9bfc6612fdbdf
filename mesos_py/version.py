"""The package version, which pyproject.toml also reads, and the oldest peer that it works with."""

from __future__ import annotations

from typing import Final

VERSION: Final = "0.6.0.dev0"
# The Mesos API version reported to clients.
MESOS_VERSION: Final = "1.11.0"
# The version floor. An older daemon would silently ignore the fields that it does not know.
OLDEST_PEER: Final = "0.5"


def is_too_old(version: str) -> bool:
    """Return whether a peer that reports this version is older than `OLDEST_PEER`."""
    return is_older(version, OLDEST_PEER)


def is_older(version: str, release: str) -> bool:
    """Return whether a peer that reports this version is older than a release, such as "0.6".

    Every release reports a version that starts with two numbers. Other text comes from a program
    that only imitates a daemon, such as a benchmark, and is accepted.
    """
    series = _series(version)
    return len(series) == 2 and series < _series(release)


def _series(version: str) -> tuple[int, ...]:
    return tuple(int(each) for each in version.split(".")[:2] if each.isdecimal() and len(each) < 9)
