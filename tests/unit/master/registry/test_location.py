"""Adding and removing --zk, and changes to ZooKeeper's registry by other processes."""

import os
from unittest import mock

import pytest

from master.registry import location, watch
from master.registry.sqlite import NAME, SqliteStorage
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.formats import UnsupportedFormat
from mesos_py.v1.registry_pb2 import Head
from tests.kit.master.backups import RECORDS
from tests.kit.master.fake_tree import World
from tests.kit.master.on_fake_tree import PATH, OnFake


async def fill(storage, records):
    await storage.claim()
    await storage.write([records])
    await storage.close()


async def start_with_zk(work_dir, world):
    found = location.Location(work_dir)
    await found.use_zookeeper(parse_url("zk://u:secret@127.0.0.1:1/mesos"), lambda: OnFake(world))
    return found


@pytest.mark.parametrize("fresh_leader", [False, True])
async def test_registry_is_carried_over_and_removing_zk_is_reported(tmp_path, fresh_leader):
    await fill(SqliteStorage(tmp_path), RECORDS)
    world = World()
    if fresh_leader:
        await fill(OnFake(world), {"agent/1": b"", "cluster": b"\n\x03new"})
    assert not (await start_with_zk(tmp_path, world)).unused()
    assert RECORDS.items() < (await OnFake(world).peek_all()).records.items()
    assert not (tmp_path / NAME).exists()
    assert "secret" not in (tmp_path / location.MARKER).read_text()
    (again := location.Location(tmp_path)).use_sqlite()
    assert "ran with --zk before" in again.unused()


@pytest.mark.parametrize(
    ("records", "reason"),
    [
        ({"jobs/job/b": b"{}"}, "holds jobs"),
        ({"role/b": b"x"}, "holds role policies"),
        ({"cluster": RECORDS["cluster"]}, "is newer"),
        ({"agent/1": b""}, "over a week old"),
    ],
)
async def test_registry_in_use_is_untouched_and_the_file_is_reported(tmp_path, records, reason):
    await fill(SqliteStorage(tmp_path), RECORDS)
    os.utime(tmp_path / NAME, (0, 0))
    await fill(OnFake(world := World()), records)
    before = world.nodes
    assert reason in (await start_with_zk(tmp_path, world)).unused()
    assert world.nodes == before
    # A later loss of ZooKeeper's data must not bring the file back.
    found = await start_with_zk(tmp_path, World())
    assert "has used ZooKeeper before" in found.unused()
    (tmp_path / NAME).unlink()
    assert not found.unused()


@pytest.mark.parametrize("has_agents", [False, True])
async def test_bare_identity_is_carried_over_unless_zookeeper_has_agents(tmp_path, has_agents):
    await fill(SqliteStorage(tmp_path), {"cluster": RECORDS["cluster"]})
    await fill(OnFake(world := World()), {"agent/1": b""} if has_agents else {})
    assert not (await start_with_zk(tmp_path, world)).unused()
    assert ("cluster" in (await OnFake(world).peek_all()).records) != has_agents


async def test_damaged_file_does_not_stop_a_master_with_zk(tmp_path):
    (tmp_path / NAME).write_text("rubbish" * 100)
    assert "cannot be read" in (await start_with_zk(tmp_path, World())).unused()


async def test_standby_fails_on_a_newer_registry_format():
    world = World([{f"{PATH}/head": (Head(format=99).SerializeToString(), 0)}])
    with pytest.raises(UnsupportedFormat, match="has format 99"):
        await watch.watch(OnFake(world), mock.Mock(term=None), bytes)


@pytest.mark.parametrize("change", ["epoch", "claim", "removal"])
async def test_idle_leader_steps_down_only_if_its_claim_is_gone(monkeypatch, change):
    monkeypatch.setattr(watch, "POLL_S", 0)
    await (leader := OnFake(world := World())).claim()
    await (OnFake(world).claim() if change == "claim" else leader.raise_epoch(5))
    leadership, claims = mock.Mock(), mock.Mock(side_effect=[leader.own_claim, EOFError])
    with pytest.raises(EOFError):
        await watch.watch(OnFake(World() if change == "removal" else world), leadership, claims)
    assert leadership.term.lease.end.called == (change != "epoch")
