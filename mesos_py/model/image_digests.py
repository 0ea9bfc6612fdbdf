"""Keep all tasks of a run on one version of an image, even if its tag moves.

Agents report the digest that each task started with. The scheduler records the first digest of a
run, and pins all later tasks to it.
"""

from __future__ import annotations

from typing import Final

from mesos_py.model.images import has_image, image_name
from mesos_py.v1.types_pb2 import ContainerInfo

_SHOWN_CHARS: Final = len("sha256:") + 12


def pin(container: ContainerInfo, digest: str, *, has_peers: bool) -> None:
    """Make a container run the image version `digest`.

    `digest` is "" if no task of the run has reported its digest yet.
    """
    if not has_image(container) or "@" in image_name(container):
        return
    if digest:
        container.image_digest = digest
    elif has_peers:
        # Make the agent look up the tag in the image registry, so that all tasks get the current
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
    return f"the run is pinned to this digest of {name!r} because its first task started with it"


def short_digest(digest: str) -> str:
    """Abbreviate a digest for display."""
    return digest[:_SHOWN_CHARS]


def digest_conflict(pinned: str, reported: str) -> str:
    """Return a message if a task's image digest differs from the pinned digest, or else ""."""
    if not pinned or reported in ("", pinned):
        return ""
    return f"image digest {short_digest(reported)} differs from the run's {short_digest(pinned)}"
