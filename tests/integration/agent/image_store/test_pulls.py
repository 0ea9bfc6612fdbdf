"""Pulls of valid and invalid images with the real tools."""

import asyncio
import json
import os
import shutil
import stat
from pathlib import Path

import pytest

from agent.containers.images.store.manager import ImageConfig
from mesos_py.errors import Refused, Unavailable
from tests.kit.agent.image_store import Store, fake_registry
from tests.kit.registry import ARCHITECTURE, DOCKER, OCI, digest_of, layer

pytestmark = pytest.mark.needs("root", "skopeo", "umoci", "docker-registry", "busybox")


async def test_100_simultaneous_launches_pull_once(store, private):
    config = {"Entrypoint": ["env"], "User": "nobody", "WorkingDir": "/tmp"}
    name = private.push("app:1", files={"su": ("x", 0o4755)}, config=config)
    blobs, manifests, login = private.blob_gets, private.manifest_gets, private.credentials("bob")
    images = await asyncio.gather(*(store.get(name, login, by=str(n)) for n in range(100)))
    assert (private.blob_gets - blobs, private.manifest_gets - manifests) == (3, 2)
    image = images[0]
    assert images == [image] * 100
    assert image.digest == digest_of(private.manifests[name])
    assert image.config == ImageConfig(("env",), ("sh",), {"PATH": "/bin"}, "nobody", "/tmp")
    paths = (store.root, image.layers[-1], image.layers[-1] / "su")
    assert [stat.S_IMODE(each.stat().st_mode) for each in paths] == [0o700, 0o755, 0o4755]


async def test_cached_image_needs_no_process_or_fsync(store, registry, monkeypatch):
    name = registry.push("cached", layers=[], files={"a": "1"})
    image = await store.get(name)
    monkeypatch.delattr(asyncio, "create_subprocess_exec")
    monkeypatch.delattr(os, "fsync")
    assert await store.get(f"{name}:latest") == image
    assert store.metrics.snapshot()["image_cache_hits_total"] == 1


@pytest.mark.needs("zstd")
@pytest.mark.extended_except("zstd")
@pytest.mark.parametrize(
    ("compression", "types"), [("zstd", OCI), ("none", OCI), ("gzip", OCI), ("gzip", DOCKER)]
)
async def test_repeated_layers_and_whiteouts_are_applied(store, registry, compression, types):
    repeated = layer({"a": "first"})
    layers = [repeated, layer({"a": "second", "b": ""}), repeated, layer({".wh.b": ""})]
    name = registry.push("layers", layers=layers, compression=compression, media_types=types)
    image = await store.get(name)
    assert await store.files(image) == {"a": "first"}


@pytest.mark.extended
@pytest.mark.parametrize("types", [OCI, DOCKER])
async def test_shared_layer_is_downloaded_once(store, registry, types):
    await store.get(registry.push("one", files={"a": "1"}, media_types=types))
    before = registry.blob_gets
    image = await store.get(registry.push("two", files={"a": "2"}, media_types=types))
    assert registry.blob_gets - before == 2
    assert (image.layers[0] / "bin/busybox").exists()


async def test_index_and_digests_resolve_to_the_same_image(store, registry):
    images = {
        each: registry.push(f"multi:{each}", layers=[], files={"a": each}, architecture=each)
        for each in ("mips", ARCHITECTURE)
    }
    name = registry.push_index("multi", images)
    image = await store.get(name)
    assert (image.layers[-1] / "a").read_text() == ARCHITECTURE
    assert await store.get(f"{name}:ignored@{digest_of(registry.manifests[name])}") == image
    assert (store.pulls("downloaded"), store.pulls("verified")) == (1, 0)
    with pytest.raises(Unavailable, match=f"'linux/mips': this agent needs linux/{ARCHITECTURE}"):
        await store.get(images["mips"])


@pytest.mark.extended
async def test_moved_tag_is_followed_only_on_a_forced_pull_and_never_moves_back(tmp_path, registry):
    async with Store(tmp_path) as store:
        old = await store.get(registry.push("moving", layers=[], files={"a": "1"}), by="old")
        name = registry.push("moving", layers=[], files={"a": "2"})
        assert await store.get(name) == old
        new = await store.get(name, cached=False)
        assert await store.get(name) == new != old
        store.release("c")
        await store.prune([])
        assert store.digests() == {old.digest}
    async with Store(tmp_path) as store:
        assert await store.get(name) == new


@pytest.mark.extended
async def test_pull_policies_and_default_registry_apply(tmp_path, registry):
    name = registry.push("policy", layers=[], files={"a": "1"})
    work_dir = tmp_path / "with: colon"
    async with Store(work_dir, docker_pull_policy="never") as store:
        with pytest.raises(Refused, match="pulling is disabled"):
            await store.get(name)
        assert await store.get(name, cached=False) == await store.get(name)
    url = f"http://{registry.address}"
    async with Store(work_dir, docker_pull_policy="always", docker_registry=url) as store:
        await store.get("policy")
        assert store.pulls("verified") == 1


@pytest.mark.extended_except("not-tar")
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("not-tar", "cannot unpack layer"),
        ("unknown", "skopeo failed: reading manifest .* manifest unknown"),
        ("corrupt", "corrupted blob"),
        ("config", "Cmd"),
    ],
)
async def test_bad_image_fails_and_leaves_nothing(store, registry, fault, message):
    data = b"junk" * 500 if fault == "not-tar" else layer({fault: ""})
    name = registry.push(fault, layers=[data], config={"Cmd": 5} if fault == "config" else {})
    if fault == "corrupt":
        blob = registry.blob_file(json.loads(registry.manifests[name])["layers"][0]["digest"])
        blob.write_bytes(blob.read_bytes()[:-1] + b"!")
    with pytest.raises(Unavailable, match=message) as raised:
        await store.get(f"{name}:other" if fault == "unknown" else name)
    assert name in str(raised.value)
    assert (store.digests(), store.pulls("failed")) == (set(), 1)


@pytest.mark.extended
async def test_manifest_that_does_not_match_the_requested_digest_is_refused(store, registry):
    async with fake_registry(registry.manifests[registry.push("swap")], registry) as fake:
        with pytest.raises(Unavailable, match="does not match"):
            await store.get(f"{fake.address}/swap@{digest_of(b'other')}")


@pytest.mark.extended
async def test_links_in_an_image_are_not_followed_out_of_its_tree(store, registry, tmp_path):
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "kept").touch()
    layers = [layer({"link": outside}), layer({"link/new": "", "link/.wh.kept": ""})]
    await store.get(registry.push("links", layers=layers))
    store.release("c")
    await store.prune([])
    assert [each.name for each in outside.iterdir()] == ["kept"]


@pytest.mark.parametrize("missing", ["skopeo", "umoci"])
async def test_missing_tool_is_named_at_startup(tmp_path, monkeypatch, missing):
    for tool in {"skopeo", "umoci", "setpriv"} - {missing}:
        (tmp_path / tool).symlink_to(Path(shutil.which(tool) or ""))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Unavailable, match=f"install the package {missing}"):
        await Store(tmp_path).start({})
