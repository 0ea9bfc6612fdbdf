"""Recovery and garbage collection, on a recorded store whose registry no longer exists."""

import asyncio
import json
import shutil
import subprocess
from functools import partial
from pathlib import Path

import pytest

from agent.containers.images.store.core.space import Space
from agent.containers.images.store.directory import StoreDirectory
from agent.containers.images.store.manager import ImageConfig
from mesos_py.errors import InvalidValue, Refused
from mesos_py.formats import UnsupportedFormat
from tests.kit.agent.image_store import Store
from tests.kit.registry import docker_config

pytestmark = pytest.mark.needs("skopeo", "umoci", "tar")
FIXTURE = Path(__file__).parents[3] / "fixtures/image-store-format-1.tar.gz"
# The fixture has the images a, b and c, which were pulled with this login.
REGISTRY = "127.0.0.1:5000"
LOGIN = docker_config(REGISTRY, "alice", "password")


@pytest.fixture
def reopen(tmp_path):
    subprocess.run(["tar", "-xf", FIXTURE, "-C", tmp_path], check=True)
    return partial(Store, tmp_path, docker_registry=REGISTRY, docker_pull_policy="never")


def names(store):
    return "".join(sorted(each.read_text() for each in store.root.glob("sha256/*/rootfs/name")))


async def test_format_1_is_read_and_its_images_stay_private(reopen):
    async with reopen() as store:
        image = await store.get("a", LOGIN)
        assert (image.rootfs / "name").read_text() == "a"
        assert image.config == ImageConfig(("env",), ("sh",), {"PATH": "/bin"}, "nobody", "/tmp")
        with pytest.raises(Refused, match="not on this agent"):
            await store.get("a")


async def test_newer_format_is_refused_and_left_unchanged(reopen):
    store = reopen()
    (store.root / "store.json").write_text('{"format": 2}')
    (store.root / "tmp/kept").touch()
    with pytest.raises(UnsupportedFormat, match=r"store\.json"):
        await store.start({})
    assert (store.root / "tmp/kept").exists()


async def test_damaged_image_is_not_served_but_stays_while_a_container_uses_it(reopen):
    async with reopen() as store:
        a, b = await store.get("a", LOGIN), await store.get("b", LOGIN)
    (a.rootfs.parent / "image.json").write_text("{")
    shutil.rmtree(b.rootfs)
    async with reopen({"survivor": a.digest}) as store:
        for name in "ab":
            with pytest.raises(Refused):
                await store.get(name, LOGIN)
        await store.prune([])
        assert store.digests() == {a.digest}
        store.release("survivor")
        await store.prune([])
        assert store.digests() == set()


async def test_prune_keeps_pinned_and_excluded_images(reopen):
    config = {"image_disk_headroom": 0, "excluded_images": [{"docker": {"name": "a"}}]}
    async with reopen(image_gc_config=json.dumps(config)) as store:
        for container in ("one", "two"):
            await store.get("b", LOGIN, by=container)
        store.release("one")
        store.release("one")
        with pytest.raises(InvalidValue):
            await store.prune(["C"])
        await store.prune([f"{REGISTRY}/c:latest"])
        assert names(store) == "abc"
        store.release("two")
        await store.prune([])
        assert names(store) == "a"
        metrics = store.metrics.snapshot()
        assert (metrics["images"], metrics["image_removals_total"]) == (1, 2)


@pytest.mark.parametrize("order", ["abc", "bca", "cab"])
async def test_collector_removes_the_least_recently_used_after_a_restart(
    reopen, monkeypatch, order
):
    async with reopen() as store:
        for name in order:
            await store.get(name, LOGIN)
    loop, restored = asyncio.get_running_loop(), asyncio.Event()

    def space(_):
        if (count := len(store.digests())) < 3:
            loop.call_soon_threadsafe(restored.set)
        return Space(100, 100 - 31 * count, 0, 0)

    monkeypatch.setattr(StoreDirectory, "space", space)
    async with reopen(image_gc_config='{"image_disk_watch_interval": {"nanoseconds": 1e7}}'):
        await restored.wait()
    assert set(names(store)) == set(order[1:])
