"""The `volume` field of a job, and the named volumes in its `mounts`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from itertools import combinations
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from frameworks.jobs.core.spec.paths import task_path
from mesos_py.base.ids import check_id
from mesos_py.builders import containers
from mesos_py.config import fields
from mesos_py.config.types import resource_size
from mesos_py.errors import InvalidValue
from mesos_py.model.default_roles import VOLUME_ROLE
from mesos_py.resources.scalars import to_milli

INDEX: Final = "{index}"
# The most volumes that the scheduler records for one owner.
MAX_VOLUMES: Final = 2000
_MAX_PER_TASK: Final = 8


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


def parse_volumes(job: Mapping[str, Any]) -> tuple[Volume, ...]:
    """Read the volume, or the list of volumes, from a job's table."""
    if not isinstance(value := job.get("volume", []), list):
        return (_volume("volume", value, job),)
    found = fields.items("volume", value, _MAX_PER_TASK, partial(_volume, job=job))
    for (_, earlier), (number, each) in combinations(enumerate(found), 2):
        if each.pattern == earlier.pattern:
            raise InvalidValue(f"volume[{number}].id", each.pattern, "is given twice")
        outer, inner = sorted((PurePosixPath(earlier.path), PurePosixPath(each.path)))
        if each.path and earlier.path and inner.is_relative_to(outer):
            raise InvalidValue(f"volume[{number}].path", each.path, f"overlaps {earlier.path!r}")
    return tuple(sorted(found))


def named_volumes(job: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the named volumes in a job's valid `mounts`, except those marked as caches."""
    mounts = (containers.volume(e) for e in job.get("mounts", ()) if not containers.is_cache(e))
    return tuple(sorted({each.source.docker_volume.name for each in mounts} - {""}))


def _volume(where: str, value: object, job: Mapping[str, Any]) -> Volume:
    given = fields.table(
        where, {"id": value} if isinstance(value, str) else value, ("id", "path", "size")
    )
    pattern = check_id(where, fields.name(f"{where}.id", given.get("id")))
    if set("{}") & set(pattern.replace(INDEX, "")):
        raise InvalidValue(where, pattern, f"the only placeholder is {INDEX}")
    path = task_path(f"{where}.path", given["path"], job) if "path" in given else ""
    if "size" not in given:
        return Volume(pattern, path)
    if not path:
        reason = 'is required with volume.size, as in path = "data"'
        raise InvalidValue(f"{where}.path", None, reason)
    if job.get("role") == "*":
        reason = f'cannot have volumes; remove the field, or write role = "{VOLUME_ROLE}"'
        raise InvalidValue("role", "*", reason)
    size_milli = _size_milli(f"{where}.size", given["size"], job)
    return Volume(pattern, str(PurePosixPath(path)), size_milli)


def _size_milli(where: str, value: object, job: Mapping[str, Any]) -> int:
    if job.get("type") == "system":
        reason = "does not apply to a system job; use `mesos-py volume create` on each agent"
        raise InvalidValue(where, value, reason)
    if (size_mb := resource_size.read_field(where, value)) < 1:
        raise InvalidValue(where, value, "must be at least 1MB")
    return to_milli(where, size_mb)


def role_for(volumes: Iterable[Volume], role: str) -> str:
    """Return `role`, or VOLUME_ROLE if the role is "*" and the job creates a volume."""
    return VOLUME_ROLE if role == "*" and any(each.size_milli for each in volumes) else role
