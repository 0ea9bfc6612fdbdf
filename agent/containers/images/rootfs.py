"""Mount a stored image as a container's root file system."""

from __future__ import annotations

import os
import platform
from pathlib import Path

from agent.containers.images.mounts import NODEV
from agent.containers.images.oci import ROOTFS
from agent.containers.images.store.core.manifests import parse_stop_signal
from agent.containers.images.store.directory import config_blob
from agent.containers.images.store.manager import Image
from agent.os_level.sandbox import UPPER
from mesos_py.base import syscalls
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.model.stopping import signal_name
from mesos_py.telemetry import logs

log = logs.get("agent.images")


def mount_root(bundle: Path, image: Image) -> None:
    """Mount a writable overlay of `image`. Call this only through `in_new_namespace`."""
    # The thread has its own working directory, and relative paths need no escaping.
    os.chdir(bundle)
    Path("lower").symlink_to(image.rootfs)
    for name in (UPPER, "work", ROOTFS):
        Path(name).mkdir()
    Path(UPPER).chmod(0o755)
    # Without `volatile`, unmounting would sync the whole file system of the work directory.
    options = f"lowerdir=lower,upperdir={UPPER},workdir=work,volatile"
    try:
        syscalls.mount("overlay", ROOTFS, "overlay", NODEV, options)
    except OSError as error:
        text = f"cannot mount an overlay file system in {bundle.parent}: {error.strerror}"
        raise Unavailable(text) from None
    # The kernel falls back to a read-only overlay if it cannot create its work directory.
    if os.statvfs(ROOTFS).f_flag & os.ST_RDONLY:
        raise Unavailable(f"cannot mount a writable overlay: {bundle.parent} may be full")


def stop_signal(image: Image) -> str:
    try:
        given = parse_stop_signal(config_blob(image.rootfs.parent, platform.machine()))
        return signal_name("STOPSIGNAL", given) if given else ""
    except (OSError, InvalidValue) as error:
        log.warning("ignoring the image's STOPSIGNAL", image=image.digest, error=error)
        return ""
