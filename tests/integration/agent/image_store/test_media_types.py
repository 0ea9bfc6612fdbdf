"""Media types, indexes and digests."""

import bz2
import gzip
import lzma

import pytest
import zstandard

from agent.containers.images.store import retries
from mesos_py.errors import Refused, Unavailable
from tests.kit.agent.image_store import Store
from tests.kit.registry import ARCHITECTURE, DOCKER, OCI, digest_of, docker_config, layer

pytestmark = pytest.mark.needs("root", "skopeo", "umoci")
TAR = layer({"a": "1"})
HERE = {"platform": {"os": "linux", "architecture": ARCHITECTURE}}
ELSEWHERE = {"platform": {"os": "linux", "architecture": "mips"}}


def chunked_zstd(data):
    skippable = b"\x50\x2a\x4d\x18\1\0\0\0x"
    return skippable.join((b"", zstandard.compress(data[:99]), zstandard.compress(data[99:]), b""))


@pytest.mark.extended_except("docker")
@pytest.mark.parametrize("types", [DOCKER, OCI], ids=["docker", "oci"])
async def test_layers_are_read_whatever_their_media_type_says(store, memory, types):
    kinds = [
        (zstandard.compress, DOCKER[2].replace("gzip", "zstd")),
        (chunked_zstd, OCI[2]),
        (gzip.compress, "application/vnd.oci.image.layer.nondistributable.v1.tar"),
        (bytes, DOCKER[2]),
        (bz2.compress, DOCKER[2]),
        (lzma.compress, "application/octet-stream"),
    ]
    tars = [layer({str(n): ""}) for n in range(len(kinds))]
    blobs = [memory.add(pack(tar), kind) for tar, (pack, kind) in zip(tars, kinds, strict=True)]
    image = await store.get(memory.push("a", [*tars, b""], [*blobs, memory.add(b"")], types))
    assert set(await store.files(image)) == set("012345")


async def test_foreign_layer_that_the_registry_lacks_comes_from_its_urls(store, memory):
    blob = memory.add(TAR, "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip")
    blob["urls"] = [f"http://{memory.address}/{each}" for each in ("absent", "foreign")]
    memory.content["foreign"] = memory.content.pop(blob["digest"])
    assert await store.files(await store.get(memory.push("a", [TAR], [blob], DOCKER))) == {"a": "1"}


async def test_sha512_blobs_and_diff_ids_are_accepted(store, memory):
    memory.algorithm = "sha512"
    assert await store.files(await store.get(memory.push("a", [TAR]))) == {"a": "1"}


async def test_nested_indexes_are_searched_and_attestations_skipped(store, memory):
    memory.push("image", [TAR])
    other = memory.push_index("other", memory.tags["image"] | ELSEWHERE)
    memory.push_index("own", memory.tags["image"] | HERE)
    attestation = memory.add(b"{}", OCI[0])
    attestation["annotations"] = {"vnd.docker.reference.type": "attestation-manifest"}
    name = memory.push_index("all", attestation, memory.tags["other"], memory.tags["own"])
    assert (await store.get(name)).source_digest == memory.tags["all"]["digest"]
    with pytest.raises(Unavailable, match="this agent needs") as raised:
        await store.get(other)
    assert "credentials" not in str(raised.value)


async def test_digests_of_a_stored_image_need_no_registry_after_its_tag_moved(tmp_path, memory):
    memory.push("image", [TAR], Volumes={"/data": {}}, StopSignal="SIGINT")
    own, other = memory.tags["image"] | HERE, memory.tags["image"] | ELSEWHERE
    login = docker_config(memory.address, "alice", "password")
    async with Store(tmp_path) as store:
        old = await store.get(memory.push_index("a", own), login)
        new = await store.get(name := memory.push_index("a", own, other), login, cached=False)
    assert old.source_digest != new.source_digest == memory.tags["a"]["digest"]
    assert (old.config.volumes, old.config.stop_signal) == (("/data",), "SIGINT")
    async with Store(tmp_path, docker_pull_policy="never") as store:
        assert (await store.get(name, login)).source_digest == new.source_digest
        for digest in (old.digest, old.source_digest, new.source_digest):
            image = await store.get(f"{name}@{digest}", login)
            assert (image, image.source_digest) == (old, digest)
            with pytest.raises(Refused):
                await store.get(f"{name}@{digest}")


async def test_each_request_is_retried_after_a_server_error(store, memory, monkeypatch):
    monkeypatch.setattr(retries, "DELAYS_S", (0,))
    name = memory.push("a", [TAR])
    memory.fail_once = set(memory.content)
    await store.get(name)
    assert (memory.requests["a"], memory.requests[digest_of(TAR)]) == (2, 2)
