"""A WAL is replayed only over the file that it continues."""

import contextlib
import shutil
import sqlite3
import zlib
from unittest import mock

import pytest

from master.registry import wal
from master.registry.sqlite import NAME, SqliteStorage, peek_all


@contextlib.asynccontextmanager
async def term(work_dir):
    work_dir.mkdir(exist_ok=True)
    storage = SqliteStorage(work_dir)
    try:
        yield storage, (await storage.claim()).records
    finally:
        await storage.close()


async def records_in(work_dir):
    peeked = peek_all(work_dir).records
    async with term(work_dir) as (_, records):
        assert records == peeked
        return records


@pytest.mark.parametrize("checkpoint_bytes", [wal.MAX_BYTES, 20_000])
async def test_crash_keeps_every_commit_unless_a_backup_is_copied_back(
    tmp_path, monkeypatch, checkpoint_bytes
):
    monkeypatch.setattr(wal, "MAX_BYTES", checkpoint_bytes)
    async with term(live := tmp_path / "live") as (storage, _):
        await storage.write([{"a": b"backup"}])
    backup = (live / NAME).read_bytes()
    async with term(live) as (storage, _):
        for number in range(6):
            await storage.write([wanted := {"a": bytes([number]) * 5000}])
            assert await records_in(shutil.copytree(live, tmp_path / f"crashed{number}")) == wanted
            restored = shutil.copytree(live, tmp_path / f"restored{number}")
            (restored / NAME).write_bytes(backup)
            assert await records_in(restored) == {"a": b"backup"}
            assert (restored / f"{NAME}-wal.foreign").exists()


async def test_unstamped_wal_is_replayed(tmp_path):
    async with term(live := tmp_path / "live"):
        pass
    with contextlib.closing(sqlite3.connect(live / NAME, isolation_level=None)) as db:
        db.execute("INSERT INTO records VALUES ('a', ?, ?)", (zlib.crc32(b"x"), b"x"))
        assert await records_in(shutil.copytree(live, tmp_path / "crashed")) == {"a": b"x"}


async def test_registry_on_nfs_is_locked_and_uses_no_shared_memory(tmp_path, monkeypatch):
    mounts = [mock.Mock(mountpoint=str(tmp_path), fstype="nfs4"), mock.Mock(mountpoint="/")]
    monkeypatch.setattr(wal.psutil, "disk_partitions", lambda all: mounts)
    async with term(tmp_path) as (storage, _):
        await storage.write([{"a": b"x"}])
        with (
            contextlib.closing(sqlite3.connect(tmp_path / NAME, timeout=0)) as other,
            pytest.raises(sqlite3.OperationalError, match="locked"),
        ):
            other.execute("SELECT * FROM records")
        assert not (tmp_path / f"{NAME}-shm").exists()
    assert await records_in(tmp_path) == {"a": b"x"}
