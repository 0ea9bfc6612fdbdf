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
        assert (image.layers[-1] / "name").read_text() == "a"
        assert image.config == ImageConfig(("env",), ("sh",), {"PATH": "/bin"}, "nobody", "/tmp")
        with pytest.raises(Refused, match="not on this agent"):
            await store.get("a")


async def test_newer_format_is_refused_and_left_unchanged(reopen):
    store = reopen()
    (store.root / "store.json").write_text('{"format": 3}')
    (store.root / "tmp/kept").touch()
    with pytest.raises(UnsupportedFormat, match=r"store\.json"):
        await store.start({})
    assert (store.root / "tmp/kept").exists()


async def test_damaged_image_is_not_served_but_stays_while_a_container_uses_it(reopen):
    async with reopen() as store:
        a, b = await store.get("a", LOGIN), await store.get("b", LOGIN)
    (a.layers[-1].parent / "image.json").write_text("{")
    shutil.rmtree(b.layers[-1])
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


def old_blobs(root):
    """Return the files of the configuration and the layers of one image in format 1."""
    layout = next(root.glob("sha256/*/oci"))

    def path(descriptor):
        return layout / "blobs" / descriptor["digest"].replace(":", "/")

    index = json.loads((layout / "index.json").read_text())
    manifest = json.loads(path(index["manifests"][0]).read_text())
    return [path(each) for each in (manifest["config"], *manifest["layers"])]


@pytest.mark.parametrize("interrupted", [False, True])
async def test_migration_records_new_settings_and_keeps_trees_and_use_times(reopen, interrupted):
    root = reopen().root
    config, marker = old_blobs(root)[0], root / "store.json"
    config.write_text(json.dumps({"config": {"Volumes": {"/data": {}}, "StopSignal": "INT"}}))
    if interrupted:
        marker.write_text(json.dumps(json.loads(marker.read_text()) | {"format": 2}))

    def trees():
        paths = root.glob("sha256/*/rootfs")
        return {each: (each.stat().st_ino, each.parent.stat().st_mtime) for each in paths}

    before = trees()
    async with reopen():
        assert (trees(), json.loads(marker.read_text())["format"]) == (before, 2)
    config.unlink()
    async with reopen() as store:
        name = (config.parents[3] / "rootfs/name").read_text()
        image = await store.get(name, LOGIN)
        assert (image.config.volumes, image.config.stop_signal) == (("/data",), "INT")
        assert await store.get(f"{name}@{image.source_digest}", LOGIN) == image


@pytest.mark.parametrize(("headroom", "left"), [(0.1, "b"), (0, "abc")])
async def test_agent_shortage_removes_unused_images_unless_collection_is_off(
    reopen, monkeypatch, headroom, left
):
    monkeypatch.setattr(StoreDirectory, "space", lambda _: Space(100, 100, 0, 0))
    async with reopen(image_gc_config=json.dumps({"image_disk_headroom": headroom})) as store:
        await store.get("b", LOGIN)
        assert not await store.shrink(lambda: False)
        assert await store.shrink(lambda: True) == bool(headroom)
        assert names(store) == left
