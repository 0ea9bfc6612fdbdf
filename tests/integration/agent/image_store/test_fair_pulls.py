"""Pulls of a greedy and a modest tenant."""

import asyncio
import errno
import json
import os
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from agent.containers.images.store import downloads, puller
from agent.containers.images.store.core.manifests import Blob
from agent.containers.images.store.core.space import Space
from agent.containers.images.store.directory import StoreDirectory
from mesos_py.errors import Unavailable
from tests.kit.agent.image_store import Launch, Store
from tests.kit.agent.memory_registry import Gate
from tests.kit.registry import layer

pytestmark = pytest.mark.needs("root", "skopeo", "umoci")


async def test_hung_download_does_not_block_another_tenants_pull_of_a_queued_image(
    tmp_path, memory
):
    (large, gate), small = memory.push_stalled("large"), memory.push("small", [layer({"a": ""})])
    async with Store(tmp_path, image_max_pulls="1") as store:
        hung = Launch(store, "greedy", large)
        await gate.reached.wait()
        queued = await Launch(store, "greedy", small).reports("queued")
        image = await Launch(store, "modest", small).image
        gate.opened.set()
        await hung.image
        assert (await queued.image, store.pulls("downloaded")) == (image, 2)


async def test_hung_manifest_requests_do_not_block_another_tenant(store, memory):
    gate = memory.gates["hung"] = Gate()
    memory.content["hung"] = "application/json", b"{}"
    hung = [Launch(store, "greedy", f"{memory.address}/app{n}:hung") for n in range(5)]
    await hung[-1].reports("queued")
    await Launch(store, "modest", memory.push("a", [layer({"a": ""})])).image
    gate.opened.set()
    await asyncio.gather(*(each.image for each in hung), return_exceptions=True)


async def test_tenants_share_a_running_download_and_every_waiter_is_told_its_steps(store, memory):
    name, gate = memory.push_stalled("a")
    launches = [
        await Launch(store, tenant, name).reports("downloading 10")
        for tenant in ("ann", "ann", "bob")
    ]
    gate.opened.set()
    for each in launches:
        await each.image
        assert each.waits[-1] == f"pulling image '{name}': unpacking layer 1 of 1"
    assert store.pulls("downloaded") == 1
    await store.close()
    record = next(store.root.glob("sha256/*/image.json"))
    assert json.loads(record.read_text())["tenants"] == ["ann", "bob"]


async def test_greedy_pull_fails_on_a_full_disk_and_the_modest_one_finishes(
    store, memory, monkeypatch
):
    (large, large_gate), (small, small_gate) = map(memory.push_stalled, ("large", "small"))
    greedy = Launch(store, "greedy", large)
    await large_gate.reached.wait()
    (staging,) = (store.root / "tmp").iterdir()
    (staging / "data").write_bytes(os.urandom(2**21))
    modest = Launch(store, "modest", small)
    await small_gate.reached.wait()
    monkeypatch.setattr(StoreDirectory, "space", lambda _: Space(1, not staging.exists(), 0, 0))
    small_gate.opened.set()
    await modest.image
    with pytest.raises(Unavailable, match="not enough free disk space"):
        await greedy.image


async def test_modest_pull_starts_again_after_a_failed_write_and_the_greedy_one_does_not(
    store, memory, monkeypatch
):
    large, gate = memory.push_stalled("large")
    greedy = Launch(store, "greedy", large)
    await gate.reached.wait()
    (next((store.root / "tmp").iterdir()) / "data").write_bytes(os.urandom(2**21))
    full = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    monkeypatch.setattr(puller, "flush_trees", Mock(side_effect=[full, None, full, None]))
    await Launch(store, "modest", memory.push("small", [layer({"a": ""})])).image
    gate.opened.set()
    with pytest.raises(Unavailable, match="not enough free disk space"):
        await greedy.image


async def test_killing_one_tenants_launch_does_not_fail_anothers_of_the_same_image(store, memory):
    name, gate = memory.push_stalled("a")
    ann, bob = [
        await Launch(store, each, name).reports("downloading 10") for each in ("ann", "bob")
    ]
    ann.image.cancel()
    gate.opened.set()
    assert await store.files(await bob.image) == {"a": ""}


async def test_download_times_out_only_after_data_stops_arriving(monkeypatch):
    now_s = 0

    async def fetch(_, write):
        nonlocal now_s
        while True:
            now_s += 100
            if now_s <= 5000:
                write(b"x")
            await asyncio.sleep(0)

    proxy = SimpleNamespace(fetch=fetch)
    monkeypatch.setattr(downloads, "open_image", lambda *_: nullcontext(proxy))
    monkeypatch.setattr(downloads, "time", SimpleNamespace(monotonic=lambda: now_s))
    monkeypatch.setattr(downloads, "asyncio", SimpleNamespace(sleep=lambda _: asyncio.sleep(0)))
    with pytest.raises(TimeoutError):
        await downloads.Downloads(Mock(), Mock(), None, 600).read(Blob("", 100))
    assert now_s >= 5600


async def test_pull_asks_for_room_and_its_layers_count_for_its_tenant(store, memory, monkeypatch):
    asked = []

    async def make_room(tenant, incoming_bytes, lacking):
        asked.append((tenant, lacking() > incoming_bytes))

    monkeypatch.setattr(StoreDirectory, "space", lambda _: Space(2**30, 2**30 * len(asked), 0, 0))
    store.get_room_from(make_room)
    image = await Launch(store, "bob", memory.push("small", [layer({"a": ""})])).image
    assert asked == [("bob", True)]
    assert {each.path: each.tenants for each in store.stored()}[image.layers[-1]] == {"bob"}
