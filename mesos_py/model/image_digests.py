"""Keep all tasks of a run on one version of an image, even if its tag moves.

Agents report the digest that each task started with. A scheduler that has not looked up the digest
in advance (see `image_lookups`) records the first one of a run, and pins all later tasks to it.
"""

from __future__ import annotations

from typing import Final

from mesos_py.model.images import has_image, image_name
from mesos_py.v1.types_pb2 import ContainerInfo

# How long a launch that has a stored copy of its image waits for the registry to begin answering.
REFRESH_PATIENCE_S: Final = 10.0
_SHOWN_CHARS: Final = len("sha256:") + 12


def names_tag(container: ContainerInfo | None) -> bool:
    """Return whether a container names its image by a tag, which can move, and not by a digest."""
    return container is not None and has_image(container) and "@" not in image_name(container)


def pin(container: ContainerInfo, digest: str) -> None:
    """Make a container run the image version `digest`.

    `digest` is "" if the run has no digest yet.
    """
    if not names_tag(container):
        return
    if digest:
        container.image_digest = digest
    else:
        # Make the agent look up the tag in the image registry, so that the run gets the current
        # image. A cached image may be outdated, and other agents may be unable to pull it.
        container.refresh_image = True


def repository_of(name: str) -> str:
    """Return an image name without its tag and digest."""
    parents, slash, last = name.partition("@")[0].rpartition("/")
    return parents + slash + last.partition(":")[0]


def pinned_name(name: str, digest: str) -> str:
    """Return REPOSITORY@DIGEST, or the name itself if `digest` is empty."""
    return f"{repository_of(name)}@{digest}" if digest else name


def explain_pin(name: str) -> str:
    """Return a note for a failed pull that explains why the image was pinned to a digest."""
    return f"the run is pinned to this digest of {name!r}, wherever the tag points now"


def short_digest(digest: str) -> str:
    """Abbreviate a digest for display."""
    return digest[:_SHOWN_CHARS]


def digest_conflict(pinned: str, reported: str) -> str:
    """Return a message if a task's image digest differs from the pinned digest, or else ""."""
    if not pinned or reported in ("", pinned):
        return ""
    return f"image digest {short_digest(reported)} differs from the run's {short_digest(pinned)}"
