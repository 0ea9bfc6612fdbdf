"""The upload store's limits and permissions, and the agent's download from it."""

import contextlib
import hashlib
import math
import random

import pytest

from agent.fetcher import uploads
from master.uploads import service as service_module
from master.uploads import store as store_module
from master.uploads.flags import UploadFlags
from master.uploads.service import UploadService
from master.uploads.store import KEEP_S, LEASE_S, UploadStore
from mesos_py.errors import InvalidValue, NotFound, NotLeader, Refused
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1.transfer_pb2 import GetUploadRequest, PutUploadRequest

A, B, C = (letter * 100 for letter in (b"a", b"b", b"c"))


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(store_module, "MIN_FREE_BYTES", 0)
    made = UploadStore(tmp_path, UploadFlags(100, 200, 300))
    yield made
    made.close()


def request(content, **fields):
    digest = hashlib.sha256(content).hexdigest()
    whole = {"user": "ann", "digest": digest, "size": len(content), "data": content}
    return PutUploadRequest(**whole | fields)


def read(store, content, user="ann"):
    return store.read(user, request(content).digest, 0, 1000).data


def test_repeated_and_early_chunks_are_ignored_and_only_a_whole_upload_is_served(store):
    for offset in (0, 0, 60):
        assert store.put(request(A, offset=offset, data=A[:40]), 0) == (40, False)
    assert read(store, A) == b""
    assert store.put(request(A, offset=40, data=A[40:]), 0) == (100, True)
    assert read(store, A) == A


def test_upload_of_one_user_is_invisible_to_another(store, tmp_path):
    store.put(request(A), 0)
    with pytest.raises(NotFound):
        read(store, A, "bob")
    assert store.put(request(A, user="bob", data=b""), 0) == (0, False)
    assert read(store, A, "bob") == b""
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("fields", "name"),
    [
        ({"data": B}, "digest"),
        ({"digest": "../x"}, "digest"),
        ({"size": 101}, "size"),
        ({"offset": 1}, "data"),
    ],
)
def test_invalid_request_names_the_field_and_stores_nothing(store, fields, name):
    with pytest.raises(InvalidValue, match=f"^{name}"):
        store.put(request(A, **fields), 0)
    with pytest.raises(NotFound):
        read(store, A)


def test_leased_uploads_are_never_evicted_and_a_full_user_does_not_block_others(store):
    store.put(request(A), 0)
    store.put(request(B), 0)
    with pytest.raises(Refused, match="--upload-user-size"):
        store.put(request(C), 1)
    store.put(request(A, user="bob"), 1)
    with pytest.raises(Refused, match="--upload-store-size"):
        store.put(request(B, user="bob"), 1)
    assert (read(store, A), read(store, B)) == (A, B)


@pytest.mark.parametrize(("release", "now_s"), [(True, 2), (False, 1 + LEASE_S)])
def test_released_or_lapsed_upload_makes_room(store, release, now_s):
    store.put(request(A), 0)
    store.put(request(B), 0)
    store.put(request(B, data=b"", release=release), 1)
    store.put(request(A, data=b""), 2)
    store.put(request(C), now_s)
    assert (read(store, A), read(store, C)) == (A, C)


def test_unused_upload_is_deleted_after_an_hour(store):
    store.put(request(A), 0)
    store.expire(KEEP_S)
    assert read(store, A) == A
    store.expire(LEASE_S + KEEP_S)
    with pytest.raises(NotFound):
        read(store, A)


def test_upload_that_would_fill_the_disk_is_refused(store, monkeypatch):
    monkeypatch.setattr(store_module, "MIN_FREE_BYTES", 1 << 60)
    with pytest.raises(Refused, match=r"disk is full: it has no room .* must leave .* free"):
        store.put(request(A), 0)


def test_total_below_the_limit_of_one_upload_is_refused_at_start():
    with pytest.raises(InvalidValue, match="--upload-user-size"):
        UploadStore(None, UploadFlags(upload_max_size_bytes=5 << 30))


@pytest.fixture
def service(store, monkeypatch):
    monkeypatch.setattr(service_module, "_MAX_READ_BYTES", 7)
    monkeypatch.setattr(uploads, "RETRY_S", 0)
    with contextlib.closing(UploadService(store)) as made:
        yield made


@pytest.mark.parametrize("seed", range(5))
async def test_download_resumes_after_each_failover(store, service, tmp_path, seed):
    rng = random.Random(seed)
    content = rng.randbytes(100)

    async def source(asked):
        if rng.random() < 0.7:
            at = rng.choice([0, 50])
            await service.put(request(content, offset=at, data=content[at:][:50]), UNRESTRICTED)
        async with contextlib.aclosing(service.get(asked, UNRESTRICTED)) as chunks:
            async for chunk in chunks:
                if rng.random() < 0.2:
                    store.expire(math.inf)
                    raise NotLeader(None)
                yield chunk

    asked = GetUploadRequest(user="ann", digest=request(content).digest)
    with (tmp_path / "file").open("wb") as file:
        await uploads.download(source, asked, file.fileno(), math.inf, lambda _: None)
    assert (tmp_path / "file").read_bytes() == content


async def test_download_of_an_unknown_upload_fails_at_the_stall_timeout(service):
    asked = GetUploadRequest(user="bob", digest=request(A).digest)
    with pytest.raises(Refused, match="does not have it for user 'bob'"):
        await uploads.download(lambda each: service.get(each, UNRESTRICTED), asked, -1, 0, print)
