"""Queries about the image and the mounts of a `ContainerInfo` of type DOCKER or MESOS."""

from __future__ import annotations

import posixpath
from typing import Final

from mesos_py.v1 import types_pb2 as pb

# The environment variable that sets the working directory on runc if the image has no WORKDIR.
DEFAULT_WORKDIR: Final = "MESOS_PY_DEFAULT_WORKDIR"


def has_image(container: pb.ContainerInfo | None) -> bool:
    """Return whether the container runs an image."""
    if container is None:
        return False
    return container.type == pb.ContainerInfo.DOCKER or container.mesos.HasField("image")


def image_name(container: pb.ContainerInfo) -> str:
    """Return the name of the container's image, or "" if it has none."""
    return container.mesos.image.docker.name or container.docker.image


def normalize_path(path: str) -> str:
    """Remove dot segments and repeated slashes, including leading ones, from an absolute path."""
    return posixpath.normpath("/" + path.lstrip("/"))
