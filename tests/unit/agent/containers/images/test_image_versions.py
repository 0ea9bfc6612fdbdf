"""The choice of an image's version."""

from unittest.mock import AsyncMock

import pytest

from agent.containers.images.versions import acquire_image, current_digest
from agent.sharing.requester import NOBODY
from mesos_py import image_container
from mesos_py.errors import Refused, Unavailable
from mesos_py.v1.types_pb2 import ContainerInfo


async def test_failed_pull_of_a_pinned_digest_explains_the_pin():
    store, info = AsyncMock(pull_policy="missing"), ContainerInfo(image_digest="sha256:a")
    store.acquire.side_effect = [Refused("not stored"), Unavailable("404")]
    info.mesos.image.docker.name = "app:1"
    with pytest.raises(Unavailable, match="404; the run is pinned to this digest of 'app:1'"):
        await acquire_image(store, "c", info, NOBODY)


async def test_lookup_does_not_contact_the_registry_if_pulling_is_disabled():
    store = AsyncMock(pull_policy="never")
    with pytest.raises(Refused, match="pulling is disabled"):
        await current_digest(store, image_container("app:1"), NOBODY)
    store.look_up.assert_not_called()
