"""Cancellation, hanging registries, full disks and crashes."""

import asyncio
import os
import subprocess
import sys

import psutil
import pytest

from agent.containers.images.store import flush
from mesos_py.base import syscalls
from mesos_py.errors import Refused, Unavailable
from tests.kit.agent.image_store import Store, fake_registry
from tests.kit.waiting import gone, until

pytestmark = pytest.mark.needs("root", "skopeo", "umoci", "docker-registry")
PULL = (sys.executable, "-m", "tests.kit.agent.image_store")
MB = 2**20


@pytest.fixture(scope="module")
def small(registry):
    return registry.push("small", layers=[], files={"a": "1"})


@pytest.fixture
async def stalled(registry, small):
    async with fake_registry(registry.manifests[small], registry, stall=True) as fake:
        yield fake


async def test_cancelling_or_releasing_one_launch_does_not_fail_the_others(store, stalled):
    launches = [asyncio.create_task(store.get(f"{stalled.address}/a", by=each)) for each in "abc"]
    await stalled.blob_requested.wait()
    launches[0].cancel()
    store.release("b")
    await store.prune([])
    stalled.resume.set()
    assert ((await launches[2]).layers[-1] / "a").exists()
    with pytest.raises(Refused, match="destroyed"):
        await launches[1]
    store.release("c")
    await store.prune([])
    assert store.digests() == set()


@pytest.mark.extended
async def test_cancelling_the_last_launch_stops_the_pull_and_frees_its_slot(
    tmp_path, stalled, small
):
    async with Store(tmp_path, image_max_pulls="1") as store:
        launch = asyncio.create_task(store.get(f"{stalled.address}/a", by="other"))
        await stalled.blob_requested.wait()
        launch.cancel()
        await store.get(small)
        assert store.metrics.snapshot()["image_pulls_active"] == 0


@pytest.mark.extended
async def test_hanging_registry_blocks_no_other_and_close_ends_its_pulls(tmp_path, stalled, small):
    async with Store(tmp_path, image_max_pulls="2") as store:
        hanging = [asyncio.create_task(store.get(f"{stalled.address}/{n}", by=n)) for n in "xyz"]
        await stalled.blob_requested.wait()
        assert await store.get(small) == await store.get(small, cached=False)
        assert stalled.blob_requests == 1
    for error in await asyncio.gather(*hanging, return_exceptions=True):
        assert "the agent is stopping" in str(error)


@pytest.mark.extended
async def test_slow_pull_does_not_move_a_tag_back(store, stalled, registry):
    name = f"{stalled.address}/a"
    slow = asyncio.create_task(store.get(name, by="slow"))
    await stalled.blob_requested.wait()
    new = await store.get(newer := registry.push("newer", layers=[], files={"a": "2"}))
    stalled.manifest = registry.manifests[newer]
    assert await store.get(name, cached=False) == new
    stalled.resume.set()
    assert await slow != new == await store.get(name)


async def test_pull_times_out(tmp_path, stalled):
    async with Store(tmp_path, docker_pull_timeout="200ms") as store:
        with pytest.raises(Unavailable, match=r"timed out after 0\.2 s"):
            await store.get(f"{stalled.address}/a")


@pytest.mark.extended_except("bytes")
@pytest.mark.parametrize("content", [bytes, os.urandom])
async def test_image_above_the_size_limit_is_refused(tmp_path, registry, content):
    name = registry.push("large", layers=[], files={"a": content(2 * MB)})
    async with Store(tmp_path, image_max_size="1MB") as store:
        with pytest.raises(Unavailable, match=r"more than 1\.0 MB.*--image-max-size"):
            await store.get(name)
        assert store.digests() == set()


@pytest.mark.extended
async def test_growing_download_is_stopped_at_its_declared_size(store, memory):
    blob = memory.add(bytes(8 * MB)) | {"size": 100}
    with pytest.raises(Unavailable, match="exceeds its declared 100 bytes"):
        await store.get(memory.push("a", [b""], [blob]))


@pytest.mark.extended
async def test_image_without_a_root_directory_is_refused(store, registry):
    with pytest.raises(Unavailable, match=r"root|cannot unpack"):
        await store.get(registry.push("rootless", layers=[], files={".wh..": ""}))
    assert store.digests() == set()


@pytest.mark.extended
def test_full_disk_fails_the_pull_and_old_images_make_way_for_new_ones(tmp_path, registry):
    contents = [
        {"download": os.urandom(12 * MB)},
        {"unpack": bytes(12 * MB)},
        {f"inode{n}": "" for n in range(600)},
        *({"fits": os.urandom(2 * MB)} for _ in range(4)),
    ]
    names = [registry.push(f"full{n}", layers=[], files=each) for n, each in enumerate(contents)]
    script = 'mount -t tmpfs -o size=10m,nr_inodes=500 tmpfs "$0" && exec "$@"'
    command = ["unshare", "--mount", "sh", "-c", script, tmp_path, *PULL, tmp_path, *names]
    lines = subprocess.check_output(command, text=True).splitlines()
    assert all("not enough free disk space" in line for line in lines[:3]), lines
    assert lines[3:] == ["1 stored", "2 stored", "2 stored", "2 stored"]


@pytest.mark.extended
async def test_killed_agent_leaves_no_process_and_its_successor_cleans_up(tmp_path, memory):
    name, gate = memory.push_stalled("a")
    agent = await asyncio.create_subprocess_exec(*PULL, tmp_path, name)
    try:
        await gate.reached.wait()
        (skopeo,) = psutil.Process(agent.pid).children(recursive=True)
    finally:
        agent.kill()
        await agent.wait()
    until(lambda: gone(skopeo.pid))
    assert list((tmp_path / "images/tmp").iterdir())
    async with Store(tmp_path) as store:
        assert store.digests() == set()


@pytest.mark.extended
async def test_large_tree_is_flushed_before_it_is_renamed_into_place(store, small, monkeypatch):
    seen = []
    monkeypatch.setattr(flush, "MAX_FSYNCS", 1)
    monkeypatch.setattr(syscalls, "syncfs", lambda _: seen.extend(store.root.glob("*/*/*/a")))
    await store.get(small)
    assert [each.parents[2].name for each in seen] == ["tmp"]


async def test_small_tree_is_flushed_without_other_tasks_data(store, small, monkeypatch):
    seen = []
    monkeypatch.delattr(syscalls, "syncfs")
    monkeypatch.setattr(flush, "fsync", seen.append)
    (tree,) = (await store.get(small)).layers
    assert {each.name for each in seen} == {tree.name, "a"}
    assert all(each.is_relative_to(store.root / "tmp") for each in seen)
