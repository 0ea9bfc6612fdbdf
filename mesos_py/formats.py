"""Version check for stored formats (see docs/reference/stability.md)."""

from __future__ import annotations

from typing import Final

from mesos_py.errors import InvalidValue

FORMAT_KEY: Final = "format"


class UnsupportedFormat(InvalidValue):
    """The data has a format version that this release cannot read. Leave the file unchanged."""


def backup_name(name: str, version: int) -> str:
    """Return the name of the copy that a migration to format `version` keeps of a file."""
    return f"{name}.before-format-{version}"


def check_format(source: object, version: object, supported: int = 1) -> int:
    """Return `version`, or raise UnsupportedFormat naming `source` (a path or description)."""
    if type(version) is not int or version < 1:
        raise UnsupportedFormat(str(source), version, "is not a valid format version")
    if version > supported:
        reason = (
            f"format version is newer than this release supports ({supported}); upgrade mesos-py"
        )
        raise UnsupportedFormat(str(source), version, reason)
    return version


def pop_format(source: object, content: object, supported: int = 1) -> int:
    """Remove the version from a decoded JSON document and check it. An absent version is 1."""
    version = content.pop(FORMAT_KEY, 1) if isinstance(content, dict) else 1
    return check_format(source, version, supported)
