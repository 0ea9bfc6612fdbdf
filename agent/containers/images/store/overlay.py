"""Overlay mounts of stored layers."""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from mesos_py.base import syscalls

_NODEV: Final = 0x4


def mount_layers(layers: Sequence[Path], upper: str, target: str, *options: str) -> None:
    """Mount `layers`, lowest first, below a new directory `upper`. Raises OSError.

    The overlay's directories are created in the working directory, so that the mount options can
    use relative paths, which need no escaping. The caller must have its own mount namespace.
    """
    for name in ("l", upper, "work", target):
        Path(name).mkdir()
    Path(upper).chmod(0o755)
    # Mount options are limited to one memory page. Short symlinks let 500 layers fit.
    links = [f"l/{number}" for number in range(len(layers))]
    for link, layer in zip(links, layers, strict=True):
        Path(link).symlink_to(layer)
    # Without `volatile`, unmounting would sync the whole file system.
    common = f"lowerdir={':'.join(reversed(links))},upperdir={upper},workdir=work,volatile"
    syscalls.mount("overlay", target, "overlay", _NODEV, ",".join((common, *options)))
    # The kernel falls back to a read-only overlay if it cannot create its work directory.
    if os.statvfs(target).f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, "the overlay is read-only, so the disk may be full")
