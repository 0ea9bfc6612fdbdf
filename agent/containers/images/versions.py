"""Choose the version of an image that a container runs."""

from __future__ import annotations

import contextlib
from functools import partial

from agent.containers.images.store.manager import Image, ImageStore
from agent.sharing.requester import Requester
from mesos_py.errors import Refused, Unavailable
from mesos_py.model.image_digests import explain_pin, pinned_name
from mesos_py.telemetry import logs
from mesos_py.v1.types_pb2 import ContainerInfo

log = logs.get("agent.images")


async def acquire_image(
    store: ImageStore, container_id: str, info: ContainerInfo, requester: Requester
) -> Image:
    """Return a container's image from the store, pulling it if necessary.

    `info.image_digest` selects an exact version. `info.refresh_image` asks for the tag's latest
    version, and falls back to the stored copy if the pull fails.
    """
    source, name = info.mesos.image, info.mesos.image.docker.name
    credentials = source.docker.config.value.data if source.docker.HasField("config") else None
    acquire = partial(store.acquire, container_id, credentials=credentials, requester=requester)
    cached = source.cached or not source.HasField("cached")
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
            return await acquire(name, cached=False)
        except Unavailable as error:
            log.warning("cannot refresh image; trying the cached copy", image=name, error=error)
            with contextlib.suppress(Refused):
                return await acquire(name, cached=True, may_pull=False)
            raise
    try:
        return await acquire(pinned_name(name, info.image_digest), cached=cached)
    except Unavailable as error:
        if not info.image_digest:
            raise
        raise Unavailable(f"{error}; {explain_pin(name)}", image=name) from None
