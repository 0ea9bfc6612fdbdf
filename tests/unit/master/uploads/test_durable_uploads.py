"""Uploads that outlive their client and a restart of the master."""

import asyncio
import contextlib
import errno
import hashlib
import os
import time
from unittest import mock

import psutil
import pytest

from master.uploads import pins
from master.uploads import store as store_module
from master.uploads.flags import UploadFlags
from master.uploads.service import UploadService
from master.uploads.store import KEEP_STORED_S, PIN_S, UploadStore
from mesos_py.errors import InvalidValue, Refused
from mesos_py.v1.transfer_pb2 import PutUploadRequest

A, B = b"a" * 100, b"b" * 100
DIGEST = hashlib.sha256(A).hexdigest()
LATER_S = 10 * KEEP_STORED_S


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Return a function that opens the store, which has room for one upload."""
    monkeypatch.setattr(store_module, "MIN_FREE_BYTES", 0)
    with contextlib.ExitStack() as stack:
        limits = UploadFlags(100, 100, 100)
        yield lambda: stack.enter_context(contextlib.closing(UploadStore(tmp_path, limits)))


def request(content, **fields):
    whole = {"digest": hashlib.sha256(content).hexdigest(), "size": 100, "data": content}
    return PutUploadRequest(**{"user": "ann", "durable": True} | whole | fields)


@pytest.mark.parametrize("soft_bytes", [0, 40, 100])
@pytest.mark.parametrize("user", ["ann", "../" + "é" * 250], ids=["plain", "odd"])
def test_durable_upload_survives_a_restart_in_a_private_file(start, tmp_path, soft_bytes, user):
    store = start()
    store.put(request(A, user=user, data=A[:soft_bytes], durable=False), 0)
    store.put(request(A, user=user, data=A[soft_bytes:], offset=soft_bytes), 0)
    store = start()
    store.expire(LATER_S)
    assert store.read(user, DIGEST, 0, 100).data == A
    assert store.put(request(A, user=user), 0) == (100, False)
    assert sorted(each.stat().st_mode & 0o777 for each in tmp_path.rglob("*")) == [0o600, 0o700]


def test_partial_corrupt_and_unsynced_uploads_leave_no_file(start, tmp_path, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space")

    start().put(request(A, data=A[:40]), 0)
    store = start()
    with pytest.raises(InvalidValue, match="does not match"):
        store.put(request(A, data=B), 0)
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(Refused, match="No space"):
        store.put(request(A), 0)
    assert not list(tmp_path.glob("uploads/*"))


@pytest.mark.parametrize(("needed", "read_s"), [([], PIN_S - 1), ([("ann", DIGEST)], PIN_S + 1)])
def test_new_or_needed_upload_is_neither_expired_nor_evicted(start, needed, read_s):
    store = start()
    store.put(request(A), 0)
    store.put(request(A, data=b"", release=True), 1)
    store.pin(needed, read_s)
    store.expire(LATER_S)
    with pytest.raises(Refused, match="running jobs"):
        store.put(request(B), LATER_S)


def test_upload_is_deleted_an_hour_after_its_users_last_job(start, tmp_path):
    store = start()
    store.put(request(A), 0)
    store.pin([("bob", DIGEST)], LATER_S)
    store.expire(LATER_S + KEEP_STORED_S - 3600)
    assert not store.is_empty()
    store.expire(LATER_S + KEEP_STORED_S)
    assert not list(tmp_path.glob("uploads/*"))


@pytest.mark.parametrize("is_used_again", [False, True])
def test_restart_remembers_when_a_job_last_used_an_upload(start, tmp_path, is_used_again):
    start().put(request(A), 0)
    [path] = tmp_path.glob("uploads/*")
    os.utime(path, (time.time() - 20 * 86_400,) * 2)
    if is_used_again:
        start().pin([("ann", DIGEST)], 1)
    store = start()
    store.pin([], 1)
    store.expire(9 * 86_400)
    assert path.exists()
    store.expire(11 * 86_400)
    assert path.exists() == is_used_again


@pytest.mark.parametrize(
    ("keys", "kept"), [(None, True), ([f"jobs/upload/{DIGEST}/ann"], True), ([], False)]
)
async def test_only_a_registry_without_its_record_unpins_an_upload(start, monkeypatch, keys, kept):
    monkeypatch.setattr(pins, "POLL_S", 0)
    start().put(request(A), 0)
    store = start()
    monkeypatch.setattr(pins, "_standby_keys", mock.AsyncMock(side_effect=[keys, EOFError]))
    with contextlib.closing(UploadService(store)) as service:
        with pytest.raises(EOFError):
            await pins.follow(
                service,
                mock.Mock(term=None),
                "zk",
                1,
                copier=mock.AsyncMock(),
                leader_changed=asyncio.Event(),
            )
        store.expire(asyncio.get_running_loop().time() + LATER_S)
        assert store.is_empty() != kept


def test_stored_uploads_have_their_own_limit_and_hold_no_descriptor(tmp_path, monkeypatch):
    for name, value in (("MIN_FREE_BYTES", 0), ("MAX_PER_USER", 1), ("MAX_STORED_PER_USER", 3)):
        monkeypatch.setattr(store_module, name, value)
    with contextlib.closing(UploadStore(tmp_path, UploadFlags())) as store:
        for letter in (b"a", b"b", b"c"):
            store.put(request(letter * 100), 0)
        assert not [each for each in psutil.Process().open_files() if str(tmp_path) in each.path]
        assert store.read("ann", DIGEST, 0, 100).data == A
        with pytest.raises(Refused, match="or 3 uploads"):
            store.put(request(b"d" * 100), 0)


def test_upload_whose_file_was_deleted_can_be_sent_again(start, tmp_path):
    store = start()
    store.put(request(A), 0)
    store_module.path_of(tmp_path, "ann", DIGEST).unlink()
    assert store.put(request(A), 0) == (100, True)
