"""The `volume` field of a job."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from frameworks.jobs.core.spec.paths import task_path
from mesos_py.base.ids import check_id
from mesos_py.config import fields
from mesos_py.config.types import resource_size
from mesos_py.errors import InvalidValue
from mesos_py.resources.scalars import to_milli

INDEX: Final = "{index}"
# The most volumes that the scheduler records for one owner.
MAX_VOLUMES: Final = 2000
# Jobs that create volumes use this role instead of "*", because disk cannot be reserved for "*".
DEFAULT_ROLE: Final = "volumes"


class Volume(NamedTuple):
    """A persistent volume. If `path` is empty, the volume keeps its original mount path.

    A volume with a size is *declared*: the job creates it, and grows it to that size.
    """

    pattern: str
    path: str
    size_milli: int = 0

    @property
    def size_mb(self) -> float:
        """The declared size, or 0."""
        return self.size_milli / 1000

    def id_for(self, index: int) -> str:
        """Return the ID of an instance's volume."""
        return self.pattern.replace(INDEX, str(index))


def parse_volume(job: Mapping[str, Any]) -> Volume:
    """Read the volume from a job's table."""
    value = job["volume"]
    given = fields.table(
        "volume", {"id": value} if isinstance(value, str) else value, ("id", "path", "size")
    )
    pattern = check_id("volume", fields.name("volume.id", given.get("id")))
    if set("{}") & set(pattern.replace(INDEX, "")):
        raise InvalidValue("volume", pattern, f"the only placeholder is {INDEX}")
    path = task_path("volume.path", given["path"], job) if "path" in given else ""
    if "size" not in given:
        return Volume(pattern, path)
    if not path:
        raise InvalidValue("volume.path", None, 'is required with volume.size, as in path = "data"')
    if job.get("role") == "*":
        reason = f'cannot have volumes; remove the field, or write role = "{DEFAULT_ROLE}"'
        raise InvalidValue("role", "*", reason)
    return Volume(pattern, str(PurePosixPath(path)), _size_milli(given["size"], job))


def _size_milli(value: object, job: Mapping[str, Any]) -> int:
    if job.get("type") == "system":
        reason = "does not apply to a system job; use `mesos-py volume create` on each agent"
        raise InvalidValue("volume.size", value, reason)
    if (size_mb := resource_size.read_field("volume.size", value)) < 1:
        raise InvalidValue("volume.size", value, "must be at least 1MB")
    return to_milli("volume.size", size_mb)


def role_for(volume: Volume | None, role: str) -> str:
    """Return `role`, or DEFAULT_ROLE if the role is "*" and the job creates a volume."""
    return DEFAULT_ROLE if role == "*" and volume is not None and volume.size_milli else role
