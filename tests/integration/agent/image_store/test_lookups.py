"""Lookups and refreshes of tags with the real tools."""

import socket

import pytest

from agent.sharing.requester import NOBODY
from mesos_py.errors import Unavailable
from tests.kit.images import NEEDS
from tests.kit.registry import digest_of

pytestmark = pytest.mark.needs(*NEEDS)


async def test_lookup_of_a_private_tag_needs_a_login_and_downloads_no_blob(store, private):
    name, blobs = private.push("lookup"), private.blob_gets
    found = await store.look_up(name, credentials=private.credentials("bob"), requester=NOBODY)
    assert (found, private.blob_gets) == (digest_of(private.manifests[name]), blobs)
    with pytest.raises(Unavailable, match=r"unauthorized|authentication required"):
        await store.look_up(name, credentials=None, requester=NOBODY)


async def test_lookup_of_an_index_returns_the_digest_that_a_pull_reports(store, registry):
    name = registry.push_index(
        "multi", dict.fromkeys(("amd64", "arm64"), registry.push("multi:one"))
    )
    found = await store.look_up(name, credentials=None, requester=NOBODY)
    assert found == (await store.get(name)).source_digest == digest_of(registry.manifests[name])


async def test_pull_with_limited_patience_gives_up_on_a_registry_that_hangs(store):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        name = f"127.0.0.1:{silent.getsockname()[1]}/app"
        with pytest.raises(Unavailable, match="no manifest arrived"):
            await store.acquire("c", name, credentials=None, cached=False, patience_s=0.1)
