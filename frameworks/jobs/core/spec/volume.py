"""The `volume` field of a job."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from frameworks.jobs.core.spec.paths import task_path
from mesos_py.base.ids import check_id
from mesos_py.config import fields
from mesos_py.errors import InvalidValue

INDEX: Final = "{index}"


class Volume(NamedTuple):
    """A persistent volume. An empty `path` means the one that it was created with."""

    pattern: str
    path: str

    def id_for(self, index: int) -> str:
        """Return the ID of an instance's volume."""
        return self.pattern.replace(INDEX, str(index))


def parse_volume(job: Mapping[str, Any]) -> Volume:
    """Read the volume from a job's table."""
    value = job["volume"]
    given = fields.table(
        "volume", {"id": value} if isinstance(value, str) else value, ("id", "path")
    )
    pattern = check_id("volume", fields.name("volume.id", given.get("id")))
    if set("{}") & set(pattern.replace(INDEX, "")):
        raise InvalidValue("volume", pattern, f"the only placeholder is {INDEX}")
    return Volume(pattern, task_path("volume.path", given["path"], job) if "path" in given else "")
