"""Choose the version of an image that a container runs."""

from __future__ import annotations

import contextlib
from functools import partial

from agent.containers.images.store.manager import Image, ImageStore
from agent.sharing.requester import Requester
from mesos_py.errors import Refused, Unavailable
from mesos_py.model.image_digests import REFRESH_PATIENCE_S, explain_pin, pinned_name
from mesos_py.telemetry import logs
from mesos_py.v1.types_pb2 import ContainerInfo
from mesos_py.v1.types_pb2 import Image as ImageInfo

log = logs.get("agent.images")


async def acquire_image(
    store: ImageStore, container_id: str, info: ContainerInfo, requester: Requester
) -> Image:
    """Return a container's image from the store, pulling it if necessary.

    `info.image_digest` selects an exact version. `info.refresh_image` asks for the tag's latest
    version, and falls back to the stored copy if the pull fails.
    """
    source, name = info.mesos.image, info.mesos.image.docker.name
    credentials, cached = _credentials(source), _may_be_cached(source)
    acquire = partial(store.acquire, container_id, credentials=credentials, requester=requester)
    if cached and store.pull_policy != "always" and info.image_digest:
        # Try the stored tag first: the store may not know the image by its digest, and the registry
        # may be down.
        with contextlib.suppress(Refused):
            image = await acquire(name, cached=True, may_pull=False)
            if image.source_digest == info.image_digest:
                return image
            store.release(container_id)
    elif cached and store.pull_policy == "missing" and info.refresh_image:
        try:
            if await store.has(name, credentials=credentials):
                return await acquire(name, cached=False, patience_s=REFRESH_PATIENCE_S)
        except Unavailable as error:
            log.warning("cannot refresh image; using the cached copy", image=name, error=error)
    try:
        tag = name if info.image_digest else ""
        return await acquire(pinned_name(name, info.image_digest), cached=cached, tag=tag)
    except Unavailable as error:
        if not info.image_digest:
            raise
        raise Unavailable(f"{error}; {explain_pin(name)}", image=name) from None


async def current_digest(store: ImageStore, info: ContainerInfo, requester: Requester) -> str:
    """Return the digest that a pull would get now. Raises MesosPyError or OSError."""
    source = info.mesos.image
    if store.pull_policy == "never" and _may_be_cached(source):
        raise Refused("pulling is disabled")
    credentials = _credentials(source)
    return await store.look_up(source.docker.name, credentials=credentials, requester=requester)


def _credentials(source: ImageInfo) -> bytes | None:
    return source.docker.config.value.data if source.docker.HasField("config") else None


def _may_be_cached(source: ImageInfo) -> bool:
    return source.cached or not source.HasField("cached")
