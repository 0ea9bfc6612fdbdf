"""SDK-independent description of a Docker container to create."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from mesos_py.errors import InvalidValue


class MountPoint(NamedTuple):
    """A container mount. `source` is an absolute host path or a Docker volume name."""

    source: str
    target: str
    read_only: bool = False
    # Driver for a named volume that dockerd has to create; "" selects the default.
    driver: str = ""
    driver_options: tuple[tuple[str, str], ...] = ()

    @property
    def is_volume(self) -> bool:
        return not self.source.startswith("/")


class Ulimit(NamedTuple):
    name: str
    soft: int
    hard: int


@dataclass
class CreateRequest:
    """Arguments for the SDK's `create_container` (`config`) and its HostConfig (`host`)."""

    name: str
    image: str
    config: dict[str, Any] = field(default_factory=dict)
    host: dict[str, Any] = field(default_factory=dict)
    mounts: list[MountPoint] = field(default_factory=list)
    ulimits: list[Ulimit] = field(default_factory=list)
    # Rows and columns of its terminal, if a size was requested.
    window: tuple[int, int] | None = None

    def mount(self, where: str, point: MountPoint) -> None:
        """Add a mount. Raise InvalidValue for field `where` if the target is already mounted."""
        if any(each.target == point.target for each in self.mounts):
            raise InvalidValue(where, point.target, "is already mounted")
        self.mounts.append(point)
