"""A master migrates an old registry once, and loses nothing if it is killed meanwhile."""

import errno
import random
import shutil

import pytest

from master.backup import file
from master.registry import migrate, restoring, sqlite
from master.registry.base import FORMAT, RESTORING
from master.registry.migrate import MigratedStorage
from master.registry.snapshot import Snapshot
from mesos_py.errors import InvalidValue, Superseded, Unavailable
from tests.compat.samples import FIXTURES
from tests.kit.master.fake_tree import World
from tests.kit.master.on_fake_tree import OnFake

MARKERS = {"owners": b"", "role-limits": b"", "accounts": b""}
KEPT = {f"jobs/job/{n}": random.Random(n).randbytes(200_000) for n in range(4)}


def read_backup(directory):
    with (directory / migrate.BACKUP).open("rb") as opened:
        return file.read(opened, "the backup").snapshot


async def lead(work_dir):
    storage = MigratedStorage(sqlite.SqliteStorage(work_dir), work_dir)
    try:
        return await storage.claim()
    finally:
        await storage.close()


async def old_leader(world):
    storage = OnFake(world)
    await storage.claim()
    await storage.write([{key: value} for key, value in (KEPT | MARKERS).items()])
    await storage.stamp(8)
    return storage


@pytest.mark.parametrize("number", range(1, FORMAT))
async def test_registry_of_each_old_format_is_backed_up_converted_and_stamped(tmp_path, number):
    shutil.copy(FIXTURES / f"registry-format-{number}.sqlite", tmp_path / sqlite.NAME)
    before = sqlite.peek_all(tmp_path)

    claimed = await lead(tmp_path)

    assert claimed == sqlite.peek_all(tmp_path)
    assert claimed.format == FORMAT
    assert claimed.records == {k: v for k, v in before.records.items() if k not in MARKERS}
    backup = read_backup(tmp_path)
    assert (backup.format, backup.records) == (number, before.records)
    assert (tmp_path / migrate.BACKUP).stat().st_mode & 0o777 == 0o600


async def test_new_or_migrated_registry_gets_no_further_backup(tmp_path):
    assert (await lead(tmp_path)).format == FORMAT
    assert (await lead(tmp_path)).format == FORMAT
    assert not (tmp_path / migrate.BACKUP).exists()


async def test_migration_that_stops_after_any_transaction_is_completed_by_the_next(tmp_path):
    await old_leader(world := World())
    start, stages = len(world.states), set()
    await MigratedStorage(OnFake(world), tmp_path).claim()

    for nodes in world.states[start:]:
        crashed = World([nodes])
        raw = await OnFake(crashed).peek_all()
        if raw.format == 8:
            # The previous release may still claim this registry, so it must find all its records.
            assert raw.records.items() >= (KEPT | MARKERS).items()
        stages.add((raw.format, RESTORING in raw.records))
        claimed = await MigratedStorage(OnFake(crashed), tmp_path).claim()
        assert (claimed.format, claimed.records) == (FORMAT, KEPT)
        assert read_backup(tmp_path).records == KEPT | MARKERS
    assert stages == {(8, False), (8, True), (FORMAT, True), (FORMAT, False)}


async def test_previous_leader_cannot_write_once_the_migration_has_begun(tmp_path):
    previous = await old_leader(world := World())
    await MigratedStorage(OnFake(world), tmp_path).claim()

    with pytest.raises(Superseded):
        await previous.write([{"agent/1": b""}])


async def test_registry_is_unchanged_if_its_backup_cannot_be_written(tmp_path, monkeypatch):
    def full_disk(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    await old_leader(world := World())
    monkeypatch.setattr(file.os, "fsync", full_disk)

    with pytest.raises(Unavailable, match="No space left on device; the registry is unchanged"):
        await MigratedStorage(OnFake(world), tmp_path).claim()

    stored = await OnFake(world).peek_all()
    assert (stored.format, stored.records) == (8, KEPT | MARKERS)
    assert not list(tmp_path.iterdir())


async def test_restoring_the_backup_returns_the_old_format_until_a_master_leads(tmp_path):
    await old_leader(world := World())
    await (storage := MigratedStorage(OnFake(world), tmp_path)).claim()
    await storage.write([{"jobs/job/later": b""}])
    backup = restoring.with_restoration(read_backup(tmp_path), 0, resume_runs=False)

    await restoring.restore(OnFake(world), backup, force=True)

    stored = await OnFake(world).peek_all()
    assert (stored.format, stored.records) == (8, backup.records)
    claimed = await MigratedStorage(OnFake(world), tmp_path).claim()
    assert (claimed.format, claimed.records.keys()) == (FORMAT, {*KEPT, "restoration"})
    assert len(list(tmp_path.glob("registry.before-format-*.backup"))) == 2


def test_backup_of_a_newer_registry_is_refused():
    with pytest.raises(InvalidValue, match="upgrade mesos-py"):
        Snapshot.unpack(Snapshot(1, {}, FORMAT + 1).pack(), "the backup")
