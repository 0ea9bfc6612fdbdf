"""The migration of the checkpoint to format 4, and the rollback to its backup."""

import os
import shutil
import stat
import tarfile

import pytest

from agent.checkpoint import cleanup, migrate, store
from agent.checkpoint.copies import opened
from agent.core.state.journal import AGENT_KEY, Kind
from agent.core.state.volume_mounts import VolumeKey
from agent.daemon import floor
from agent.volumes.store import VolumeStore
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.procfs import start_ticks
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.model.task_features import TASK_FEATURES
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.compat.release import RELEASES
from tests.kit.agent import core
from tests.kit.agent.core import AgentWorld, command, for_executor
from tests.kit.agent.old_checkpoints import FIXTURES, contents, copy_fixture, write
from tests.kit.agent.volumes import VolumeWorld, ads_volume, agent_with_disk
from tests.kit.master.reserving import create, destroy

MESSAGES = {
    Kind.AGENT: checkpoint_pb2.Agent,
    Kind.CONTAINER: checkpoint_pb2.Container,
    Kind.TASK: checkpoint_pb2.Task,
}


@pytest.fixture(autouse=True)
def with_disk(monkeypatch):
    monkeypatch.setattr(core, "agent_info", agent_with_disk)


def edit(world, kind, change):
    """Apply `change` to the parsed records of one kind."""
    for key in [each for each in world.records if each[0] is kind]:
        message = MESSAGES[kind].FromString(world.records[key])
        change(message)
        world.records[key] = message.SerializeToString()


def restart_from(world, work_dir):
    world.records = {(kind, key): data for kind, key, data in contents(work_dir / store.NAME)[1]}
    return world.restart()


@pytest.fixture
def upgrade(tmp_path, monkeypatch):
    """Return a function that stores a world's records as format 3, migrates them and restarts."""

    def run(world):
        monkeypatch.setattr(migrate, "SystemClock", lambda: world.clock)
        write(tmp_path, world.records, 3)
        migrate.migrate(tmp_path)
        assert restart_from(world, tmp_path).damaged == []
        world.register()

    return run


# --- Stored data ---------------------------------------------------------------------------------


@pytest.mark.parametrize("format", [1, 2, 3])
def test_checkpoint_of_each_format_is_recovered_after_the_migration(tmp_path, format):
    copy_fixture(tmp_path, format)
    migrate.migrate(tmp_path)
    world = AgentWorld(registered=False)
    restored = restart_from(world, tmp_path)
    assert restored.damaged == []
    assert restored.info is not None
    assert restored.info.id.value == "A1"
    volumes = ({VolumeKey("ads", "v1")}, 3) if format >= 3 else (set(), 0)
    assert world.core.saved_volumes() == volumes
    assert restored.boot_id == "00000000-0000-4000-8000-000000000001"
    pids = {each.executor_id: each.pid for each in world.core.saved_containers()}
    assert pids == {"running": 1234, "ending": 1235, "ex": 1236}
    world.register()
    assert world.states("ended") == ["STARTING"]
    world.acknowledge_all("ended")
    assert world.states("ended") == ["STARTING", "RUNNING", "FAILED"]
    assert world.last("ended").exit_status.exit_code == 3


@pytest.mark.parametrize("version", RELEASES)
def test_checkpoints_of_each_release_are_backed_up_and_keep_every_field(tmp_path, version):
    with tarfile.open(FIXTURES / version / "cluster/work-dirs.tar.gz") as archive:
        (archived := tmp_path / "archived").write_bytes(
            archive.extractfile(f"a/{store.NAME}").read()
        )
    for number, fixture in enumerate([archived, *(FIXTURES / version).rglob(store.NAME)]):
        (work_dir := tmp_path / str(number)).mkdir()
        shutil.copy(fixture, path := work_dir / store.NAME)
        before = contents(path)
        assert before[1]
        migrate.migrate(work_dir)
        assert contents(work_dir / migrate.BACKUP) == before
        format, records = contents(path)
        assert format == 4
        for old, new in zip(before[1], records, strict=True):
            assert_only_gains_fields(old, new)


def assert_only_gains_fields(old, new):
    if old.kind not in MESSAGES:
        assert old == new
        return
    then, now = (MESSAGES[old.kind].FromString(each.data) for each in (old, new))
    assert all(getattr(now, field.name) == value for field, value in then.ListFields())
    assert now.origin if old.kind is Kind.AGENT else now.HasField("owner")


# --- Conversions ---------------------------------------------------------------------------------


def test_migration_fixes_the_owner_and_role_that_the_framework_has(upgrade):
    world = AgentWorld()
    world.framework.user, world.framework.role = "daemon", "ads"
    world.run(command("t"), for_executor("u"))
    world.forget_owners()
    edit(world, Kind.TASK, lambda task: task.ClearField("role"))
    upgrade(world)
    world.framework.user, world.framework.role = "root", "other"
    world.run(command("later"))
    world.restart()
    assert [world.core.user_of(world.container(each)) for each in ("t", "ex")] == ["daemon"] * 2
    assert world.core.state.tasks["F1", "t"].role == "ads"


def test_migration_moves_a_launch_time_to_the_monotonic_clock(upgrade):
    world = AgentWorld()
    world.run(command("t", max_completion_time=pb.DurationInfo(nanoseconds=100 * 10**9)))
    world.started("t")
    world.advance(40)
    edit(world, Kind.TASK, lambda task: task.ClearField("launched_monotonic"))
    upgrade(world)
    world.advance(59)
    assert world.kills() == []
    world.advance(2)
    assert world.kills() != []


@pytest.mark.parametrize(("wall_deadline_in_s", "left_s"), [(30, 30), (None, 5)])
def test_migration_gives_a_stopping_container_its_deadline(upgrade, wall_deadline_in_s, left_s):
    world = AgentWorld()
    world.run(command("t"))
    world.started("t")
    world.kill("t", 1000)
    edit(world, Kind.CONTAINER, lambda container: container.ClearField("deadline_monotonic"))
    if wall_deadline_in_s is not None:
        old = checkpoint_pb2.ContainerBeforeFormat4(
            deadline=world.clock.now().wall_s + wall_deadline_in_s
        )
        world.records[Kind.CONTAINER, ("c1",)] += old.SerializeToString()
    upgrade(world)
    world.advance(left_s - 1)
    assert [signal for _, signal in world.kills()] == ["TERM"]
    world.advance(2)
    assert [signal for _, signal in world.kills()] == ["TERM", "KILL"]


def test_migration_moves_a_health_failure_from_the_container_to_its_task(upgrade):
    world = AgentWorld()
    world.run(command("t"))
    world.started("t")
    world.kill("t", 1000)
    world.acknowledge_all("t")
    old = checkpoint_pb2.ContainerBeforeFormat4(unhealthy="the port is closed")
    world.records[Kind.CONTAINER, ("c1",)] += old.SerializeToString()
    upgrade(world)
    world.ended("t", 15)
    world.acknowledge_all("t")
    assert world.last("t").healthy is False
    assert "the port is closed; Command terminated" in world.last("t").message


def test_damaged_record_stays_damaged_and_the_others_are_migrated(tmp_path):
    path = copy_fixture(tmp_path, 1)
    with opened(path) as db:
        db.execute(
            "UPDATE records SET crc = crc + 1 WHERE kind = 'task' AND key LIKE '%/running/%'"
        )
    migrate.migrate(tmp_path)
    tasks = {key[1]: data for kind, key, data in contents(path)[1] if kind is Kind.TASK}
    assert tasks.pop("running") is None
    assert {checkpoint_pb2.Task.FromString(each).HasField("owner") for each in tasks.values()} == {
        True
    }


# --- The backup ----------------------------------------------------------------------------------


def test_new_or_current_checkpoint_gets_no_backup(tmp_path):
    migrate.migrate(tmp_path)
    assert list(tmp_path.iterdir()) == []
    (tmp_path / store.NAME).touch()
    migrate.migrate(tmp_path)
    write(tmp_path, {}, 4)
    migrate.migrate(tmp_path)
    assert [each.name for each in tmp_path.iterdir()] == [store.NAME]


def test_backup_includes_the_transactions_in_the_wal(tmp_path):
    (live := tmp_path / "live").mkdir()
    with opened(copy_fixture(live, 1)) as db:
        db.execute("DELETE FROM records WHERE kind = 'update'")
        crashed = shutil.copytree(live, tmp_path / "crashed")
    assert (crashed / f"{store.NAME}-wal").stat().st_size
    migrate.migrate(crashed)
    assert sorted(each.name for each in crashed.iterdir()) == [store.NAME, migrate.BACKUP]
    assert contents(crashed / migrate.BACKUP) == contents(live / store.NAME)


def test_backup_and_restored_checkpoint_keep_the_owner_and_mode(tmp_path):
    path = copy_fixture(tmp_path, 1)
    owner = (1, 1) if os.geteuid() == 0 else (os.getuid(), os.getgid())
    os.chown(path, *owner)
    path.chmod(0o640)
    migrate.migrate(tmp_path)
    assert migrate.roll_back(tmp_path)
    for name in (store.NAME, migrate.BACKUP, migrate.ROLLED_BACK):
        found = (tmp_path / name).stat()
        assert (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (*owner, 0o640)


def test_second_migration_after_a_rollback_takes_a_fresh_backup(tmp_path):
    path = copy_fixture(tmp_path, 3)
    migrate.migrate(tmp_path)
    assert migrate.roll_back(tmp_path)
    with opened(path) as db:
        db.execute("DELETE FROM records WHERE kind = 'update'")
    later = contents(path)
    migrate.migrate(tmp_path)
    assert contents(tmp_path / migrate.BACKUP) == later


def test_cleanup_keeps_the_reservations_of_an_old_checkpoint(tmp_path):
    path = copy_fixture(tmp_path, 3)
    kept = [each for each in contents(path)[1] if each.kind in (Kind.RESERVED, Kind.VOLUMES)]
    cleanup._forget(tmp_path, keep_reserved=True)
    assert (len(kept), contents(path)) == (2, (4, kept))


# --- Tasks that 0.4.0 has frozen -----------------------------------------------------------------


@pytest.mark.parametrize("case", ["frozen", "0.5.0", "never paused", "exited", "rebooted"])
def test_only_a_live_task_that_0_4_0_has_paused_is_refused(tmp_path, case):
    def as_registered(agent):
        agent.info.task_features[:] = TASK_FEATURES if case == "0.5.0" else TASK_FEATURES[:4]

    def as_started(container):
        container.start_ticks = start_ticks(os.getpid()) + (case == "exited")

    world = AgentWorld(boot_id="another" if case == "rebooted" else store.boot_id())
    world.run(command("t"))
    world.started("t", os.getpid())
    if case != "never paused":
        world.pause("t", 60)
    edit(world, Kind.AGENT, as_registered)
    edit(world, Kind.CONTAINER, as_started)
    write(tmp_path, world.records, 1)
    assert migrate.may_have_frozen_tasks(tmp_path) is (case == "frozen")
    if case == "frozen":
        with pytest.raises(InvalidValue, match="Start the previous release"):
            floor.require_no_frozen_tasks(tmp_path)


# --- Rollback ------------------------------------------------------------------------------------


@pytest.fixture
def world(tmp_path, upgrade):
    """Return an upgraded agent, which had the task "old" and the volume v1 before."""
    made = VolumeWorld(VolumeStore(str(tmp_path)))
    made.apply(create(ads_volume("v1")))
    made.run(command("old"))
    made.started("old")
    made.acknowledge_all("old")
    upgrade(made)
    return made


def go_back(world, work_dir):
    """Stop the agent, roll it back and restart it. Return what `losses` has announced."""
    write(work_dir, world.records, 4)
    newer, announced = contents(work_dir / store.NAME), migrate.losses(work_dir)
    assert migrate.roll_back(work_dir)
    assert contents(work_dir / migrate.ROLLED_BACK) == newer
    assert contents(work_dir / store.NAME)[0] == 3
    assert restart_from(world, work_dir).damaged == []
    VolumeStore(str(work_dir)).recover(*world.core.saved_volumes())
    return announced


def test_rollback_right_after_the_upgrade_loses_nothing(world, tmp_path):
    assert go_back(world, tmp_path) == []
    assert contents(tmp_path / store.NAME) == contents(tmp_path / migrate.BACKUP)
    assert (migrate.losses(tmp_path), migrate.roll_back(tmp_path)) == ([], False)


def test_there_is_nothing_to_roll_back_without_a_backup_or_a_checkpoint(world, tmp_path):
    (tmp_path / migrate.BACKUP).rename(tmp_path / "aside")
    assert (migrate.losses(tmp_path), migrate.roll_back(tmp_path)) == ([], False)
    (tmp_path / "aside").rename(tmp_path / migrate.BACKUP)
    store.delete_checkpoint(tmp_path)
    assert (migrate.losses(tmp_path), migrate.roll_back(tmp_path)) == ([], False)


def test_rollback_is_refused_while_an_agent_runs(world, tmp_path):
    lock = DirectoryLock(tmp_path)
    with pytest.raises(Conflict, match="is in use"):
        migrate.roll_back(tmp_path)
    lock.release()
    assert contents(tmp_path / store.NAME)[0] == 4


def test_rollback_announces_the_tasks_that_have_started_or_changed(world, tmp_path):
    world.run(*(command(f"new{number}") for number in range(7)))
    world.kill("old", 1000)
    started, changed = go_back(world, tmp_path)
    assert "will be killed: new0, new1, new2, new3, new4 and 2 more." in started
    assert changed.endswith("kill requests since the upgrade: old.")
    assert [each.executor_id for each in world.core.saved_containers()] == ["old"]


@pytest.mark.parametrize("is_id_reused", [False, True])
def test_rollback_does_not_bring_back_a_task_that_has_finished(world, tmp_path, is_id_reused):
    world.ended("old")
    world.acknowledge_all("old")
    if is_id_reused:
        world.run(command("old"))
    assert len(go_back(world, tmp_path)) == is_id_reused
    assert {kind for kind, _ in world.records}.isdisjoint({Kind.TASK, Kind.CONTAINER, Kind.UPDATE})


def test_rollback_keeps_a_task_whose_end_is_not_acknowledged(world, tmp_path):
    world.ended("old")
    (loss,) = go_back(world, tmp_path)
    assert loss.endswith("exit statuses may be lost: old.")
    assert [each.pid for each in world.core.saved_containers()] == [100]


def test_rollback_keeps_the_data_of_a_new_volume_and_recreates_a_destroyed_one(world, tmp_path):
    world.apply(create(ads_volume("v2")), destroy(ads_volume("v1")))
    VolumeStore(str(tmp_path)).erase([world.core.saved_volumes()[1]])
    (data := tmp_path / "volumes/roles/ads/v2/data").write_text("results")
    created, destroyed, _ = go_back(world, tmp_path)
    assert "forgotten: 'v2' of the role 'ads'" in created
    assert "without their data: 'v1' of the role 'ads'" in destroyed
    assert world.core.saved_volumes()[0] == {VolumeKey("ads", "v1")}
    assert data.read_text() == "results"


def test_rollback_does_not_bring_back_an_id_that_the_agent_has_given_up(world, tmp_path):
    world.records = {
        k: v for k, v in world.records.items() if k[0] in (Kind.RESERVED, Kind.VOLUMES)
    }
    world.restart()
    world.register("A2")
    assert go_back(world, tmp_path) == ["The agent loses its ID A2, and registers as a new agent."]
    assert (Kind.AGENT, AGENT_KEY) not in world.records


def test_rollback_replaces_a_corrupt_checkpoint_and_keeps_it(world, tmp_path):
    (tmp_path / store.NAME).write_bytes(rubbish := b"rubbish " * 1000)
    assert "every change since the upgrade is lost" in migrate.losses(tmp_path)[0]
    assert migrate.roll_back(tmp_path)
    assert contents(tmp_path / store.NAME) == contents(tmp_path / migrate.BACKUP)
    assert (tmp_path / migrate.ROLLED_BACK).read_bytes() == rubbish
