"""Mount a stored image as a container's root file system."""

from __future__ import annotations

import os
from pathlib import Path

from agent.containers.images.oci import ROOTFS
from agent.containers.images.store.manager import Image
from agent.containers.images.store.overlay import mount_layers
from agent.os_level.sandbox import UPPER
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.model.stopping import signal_name
from mesos_py.telemetry import logs

log = logs.get("agent.images")


def mount_root(bundle: Path, image: Image) -> None:
    """Mount a writable overlay of `image`. Call this only through `in_new_namespace`."""
    # This thread has its own working directory, so chdir does not affect the rest of the agent.
    os.chdir(bundle)
    try:
        mount_layers(image.layers, UPPER, ROOTFS)
    except OSError as error:
        text = f"cannot mount an overlay file system in {bundle.parent}: {error.strerror}"
        raise Unavailable(text) from None


def stop_signal(image: Image) -> str:
    given = image.config.stop_signal
    try:
        return signal_name("STOPSIGNAL", given) if given else ""
    except InvalidValue as error:
        log.warning("ignoring the image's STOPSIGNAL", image=image.digest, error=error)
        return ""
