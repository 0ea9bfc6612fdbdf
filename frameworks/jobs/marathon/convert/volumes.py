"""Convert the local persistent volume of a Marathon app to a job's `volume`.

Marathon puts such a volume in the sandbox. An app with an image adds a second volume entry to mount
the volume elsewhere, with the sandbox path as its `hostPath`. A job expresses both entries with one
path.
"""

from __future__ import annotations

import math
import posixpath
from typing import Any, Final

from frameworks.jobs.core.spec.volume import INDEX, Volume
from frameworks.jobs.marathon.convert import containers
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
    REQUIRED,
    Json,
    Table,
    choice,
    integer,
    list_of,
    record,
    refused,
    text,
    warned,
)
from mesos_py.errors import InvalidValue

# Marathon's defaults for an app with a persistent volume.
APP_DEFAULTS: Final = {
    "upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0.0},
    "unreachableStrategy": "disabled",
}
_WHERE: Final = "container.volumes"
_NO_DISKS: Final = (
    "a job cannot select a disk; use `mesos-py volume create` and a job file's volume"
)
_DISK: Final[Table] = {
    "type": (choice("root", refused=dict.fromkeys(("path", "mount"), _NO_DISKS)), "root"),
    "size": (integer(1), REQUIRED),
    "maxSize": refused(_NO_DISKS, 0),
    "profileName": refused(_NO_DISKS),
    "constraints": refused(_NO_DISKS),
}
_PERSISTENT: Final = record(
    {
        "containerPath": (text, REQUIRED),
        "hostPath": warned(text, "ignored for a persistent volume"),
        "mode": (choice("RW"), "RW"),
        "persistent": (record(_DISK), REQUIRED),
    }
)


def _entry(where: str, value: object, report: Report) -> Any:
    if not (isinstance(value, dict) and value.get("persistent")):
        return containers.HOST_VOLUME(where, value, report)
    if not value.get("containerPath"):
        raise InvalidValue(f"{where}.persistent", {}, "needs a containerPath beside it")
    return _PERSISTENT(where, value, report)


ENTRIES: Final = list_of(_entry)


def persistent(app: Json) -> list[Json]:
    """Return the persistent volumes of a normalized app."""
    return [each for each in app.get("container", {}).get("volumes", ()) if "persistent" in each]


def split(app: Json, report: Report) -> tuple[Json, list[Json]]:
    """Return the job's `volume`, which may be empty, and the host volumes that remain."""
    container, own = app.get("container", {}), persistent(app)
    mounts = [each for each in container.get("volumes", ()) if "persistent" not in each]
    if not own:
        return {}, mounts
    for each in own[1:]:
        reason = "an app has only one persistent volume; a job file can list several"
        report.refuse(_WHERE, each["containerPath"], reason)
    path = name = posixpath.normpath(own[0]["containerPath"])
    for each in list(mounts) if "docker" in container else ():
        if not f"{(source := posixpath.normpath(each['hostPath']))}/".startswith(f"{name}/"):
            continue
        mounts.remove(each)
        if path == source == name and each["mode"] == "RW":
            path = each["containerPath"]
        else:
            report.refuse(_WHERE, source, "a persistent volume is mounted once, whole and writable")
    report.warn(
        _WHERE,
        "no data is copied from Marathon; the volumes outlive the job, "
        "and a later job of this name uses them again",
    )
    # App IDs cannot contain "+", so replacing "/" with "+" gives each app a unique volume ID.
    pattern = f"{app['id'][1:].replace('/', '+')}-{INDEX}"
    return {"id": pattern, "path": path, "size": f"{own[0]['persistent']['size']}MB"}, mounts


def entries_of(volume: Volume) -> list[Json]:
    """Convert a job's `volume` to entries of Marathon's `container.volumes`."""
    disk = {"persistent": {"size": math.ceil(volume.size_mb)}}
    if not volume.path.startswith("/"):
        return [{"containerPath": volume.path, **disk}]
    return [
        {"containerPath": "volume", **disk},
        {"containerPath": volume.path, "hostPath": "volume"},
    ]
