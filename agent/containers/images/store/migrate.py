"""The migration of the image store from format 1 to format 2.

An image of format 1 is one flattened tree, with its blobs in an OCI layout beside it. The tree
stays where it is, because a container may be running on it. The migration only adds fields to the
image's record and deletes nothing, so it takes no backup.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from agent.containers.images.store.core.manifests import ImageConfig, parse_settings
from agent.containers.images.store.directory import (
    DAMAGED,
    FORMAT,
    MARKER,
    RECORD,
    ROOTFS,
    read_marker,
    write_json,
)
from mesos_py.formats import FORMAT_KEY
from mesos_py.telemetry import logs

log = logs.get("agent.images")


def migrate(root: Path) -> None:
    """Convert the records of format 1, and stamp the store. Blocks.

    Raises OSError, or InvalidValue if the store has a newer format.
    """
    version, salt = read_marker(root) if (root / MARKER).exists() else (FORMAT, "")
    # 0.4.0 and 0.5.0 stamped the store first, so a store of format 2 can have old records too.
    for tree in root.glob(f"sha256/*/{ROOTFS}"):
        _convert_record(tree.parent)
    if version < FORMAT:
        write_json(root / MARKER, {FORMAT_KEY: FORMAT, "salt": salt})


def _convert_record(image: Path) -> None:
    try:
        record = json.loads((image / RECORD).read_bytes())
        if "tenants" in record:
            return
        settings = _settings_of(image)
        record["config"] |= {"volumes": settings.volumes, "stop_signal": settings.stop_signal}
        record["proofs"] = [{"source": ""} | each for each in record["proofs"]]
        record["tenants"] = []
    except (OSError, *DAMAGED):
        return  # The store reports a damaged record when it loads the image.
    before = image.stat()
    write_json(image / RECORD, record)
    # The directory's modification time is the image's time of last use.
    os.utime(image, ns=(before.st_atime_ns, before.st_mtime_ns))


def _settings_of(image: Path) -> ImageConfig:
    """Read the image's own configuration, for the VOLUME and STOPSIGNAL that its record lacks."""

    def blob(descriptor: Any) -> bytes:
        return image.joinpath("oci/blobs", *descriptor["digest"].split(":")).read_bytes()

    try:
        # skopeo changed the digests when it converted the image to OCI format, so look them up in
        # index.json.
        index = json.loads((image / "oci/index.json").read_bytes())
        return parse_settings(blob(json.loads(blob(index["manifests"][0]))["config"]))
    except (OSError, *DAMAGED) as error:
        log.warning("ignoring the image's VOLUME and STOPSIGNAL", path=str(image), error=error)
        return ImageConfig()
