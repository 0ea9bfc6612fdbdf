"""Read images that were stored in version 1 of the image store's format.

Such an image has a single flattened root file system, and keeps its blobs in an OCI layout.
"""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Final

from agent.containers.images.store.core.manifests import ImageConfig, parse_settings
from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

log = logs.get("agent.images")

ROOTFS: Final = "rootfs"


def blob_path(image: Path, digest: str) -> Path:
    return image.joinpath("oci/blobs", *digest.split(":"))


def complete_config(image: Path, config: ImageConfig) -> ImageConfig:
    """Return `config` with the VOLUME and STOPSIGNAL that the old format did not record. Blocks."""
    try:
        # skopeo changed the digests when it converted the image to OCI format, so look them up in
        # index.json.
        index = json.loads((image / "oci/index.json").read_bytes())
        manifest = json.loads(blob_path(image, index["manifests"][0]["digest"]).read_bytes())
        full = parse_settings(blob_path(image, manifest["config"]["digest"]).read_bytes())
    except (OSError, ValueError, LookupError, TypeError, InvalidValue) as error:
        log.warning("ignoring the image's VOLUME and STOPSIGNAL", path=str(image), error=error)
        return config
    return replace(config, volumes=full.volumes, stop_signal=full.stop_signal)
