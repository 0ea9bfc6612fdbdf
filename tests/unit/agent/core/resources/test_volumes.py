"""Persistent volumes on the agent: operations, use by tasks and checkpointing."""

import pytest

from agent.core.recovery import require_compatible
from agent.core.state import operation_updates
from agent.core.state.effects import EraseVolumes, UpdateContainer
from agent.core.state.journal import RESERVED_KEY, VOLUMES_KEY, Kind
from agent.core.state.volume_mounts import VolumeKey
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent import core as agent_core
from tests.kit.agent.core import AgentWorld, command, executor_info, for_executor
from tests.kit.agent.core import status as status_of
from tests.kit.agent.volumes import (
    ADS,
    DISK,
    RecordingStorage,
    VolumeWorld,
    ads_volume,
    agent_with_disk,
    using,
)
from tests.kit.master.reserving import amount, create, destroy, grow, shrink, unreserve, volume

KEY = VolumeKey("ads", "v1")
CREATE_2 = create(ads_volume() + ads_volume("v2"), "op")


@pytest.fixture
def directories():
    return RecordingStorage()


@pytest.fixture
def world(directories, monkeypatch):
    monkeypatch.setattr(agent_core, "agent_info", agent_with_disk)
    return VolumeWorld(directories)


def has(world):
    return world.core.state.total


def erased(world):
    return [effect.generation for effect in world.of(EraseVolumes)]


def test_created_volume_is_reported_and_survives_a_restart(world, directories):
    (reported,) = world.apply(CREATE_2)
    assert reported.state == pb.OPERATION_FINISHED
    assert directories.done == ["create ads v1", "create ads v2"]
    assert has(world).contains(ads_volume() + ads_volume("v2") + amount(ADS, disk=80))
    world.restart()
    assert world.core.saved_volumes() == ({KEY, VolumeKey("ads", "v2")}, 1)
    observed = Resources.from_proto("it", world.core.register_call("v", 1).register.reserved)
    assert observed.contains(ads_volume() + ads_volume("v2"))


def test_agent_registers_with_the_resize_volume_capability(world):
    capabilities = world.core.register_call("v", 1).register.capabilities
    assert pb.AgentInfo.Capability.RESIZE_VOLUME in [each.type for each in capabilities]


def test_destroyed_volume_is_moved_aside_and_then_erased(world, directories):
    world.apply(create(ads_volume()))
    world.apply(destroy(ads_volume()))
    assert directories.done == ["create ads v1", "destroy ads v1"]
    assert erased(world) == [2]
    assert has(world).contains(DISK)
    world.restart()
    assert world.core.saved_volumes() == (set(), 2)


def test_volume_grows_and_shrinks_in_place(world, directories):
    world.apply(create(ads_volume()))
    world.apply(grow(ads_volume(), amount(ADS, disk=5)), shrink(ads_volume(disk_mb=15), 8))
    assert has(world).contains(ads_volume(disk_mb=7) + amount(ADS, disk=93))
    assert directories.done == ["create ads v1"]
    world.restart()
    assert has(world).contains(ads_volume(disk_mb=7))


def test_destroy_matches_a_volume_regardless_of_its_container_path(world):
    world.apply(create(ads_volume()))
    world.apply(destroy(volume(ADS, 10, path="elsewhere")))
    assert world.core.saved_volumes()[0] == set()


def test_volume_create_is_dropped_if_the_directory_cannot_be_made(world, directories):
    before = has(world)
    directories.full = True
    (reported,) = world.apply(create(ads_volume()))
    assert (reported.state, reported.message) == (pb.OPERATION_DROPPED, "no space left")
    assert has(world) == before
    assert (Kind.VOLUMES, VOLUMES_KEY) not in world.records


def test_volume_destroy_is_dropped_if_the_directory_cannot_be_moved(world, directories):
    world.apply(create(ads_volume()))
    directories.full = True
    (reported,) = world.apply(destroy(ads_volume()))
    assert reported.state == pb.OPERATION_DROPPED
    assert world.core.saved_volumes()[0] == {KEY}
    assert erased(world) == []


def test_duplicate_volume_id_within_a_role_is_rejected(world, directories):
    world.apply(create(ads_volume()))
    (reported,) = world.apply(create(ads_volume(disk_mb=20)))
    assert "already has a volume with this id" in reported.message
    assert directories.done == ["create ads v1"]


def test_disk_backing_a_volume_cannot_be_unreserved(world):
    world.apply(create(ads_volume(disk_mb=100)))
    (reported,) = world.apply(unreserve(amount(ADS, disk=1)))
    assert reported.state == pb.OPERATION_DROPPED


@pytest.mark.parametrize(
    "operation", [destroy(ads_volume()), shrink(ads_volume(), 5)], ids=["away", "less"]
)
@pytest.mark.parametrize("whose", ["command", "task", "executor"])
def test_volume_in_use_cannot_be_destroyed_or_shrunk(world, whose, operation):
    world.apply(create(ads_volume()))
    # The user of the volume chooses a different container path.
    own = volume(ADS, 10, path="mine")
    if whose == "command":
        world.run(using(command("t1"), own))
    elif whose == "task":
        world.run(using(for_executor("t1"), own))
    else:
        world.run(for_executor("t1", using(executor_info(), own)))
    (reported,) = world.apply(operation)
    assert reported.state == pb.OPERATION_DROPPED
    assert "the volume 'v1' of the role 'ads' is in use on this agent" in reported.message
    assert has(world).contains(ads_volume())


def test_volume_can_be_destroyed_after_its_command_task_ends(world):
    world.apply(create(ads_volume()))
    world.run(using(command("t1"), ads_volume()))
    world.started("t1")
    world.ended("t1")
    assert not world.apply(destroy(ads_volume()))


def test_volume_can_be_destroyed_after_its_executors_task_finishes(world):
    world.apply(create(ads_volume()))
    world.run(using(for_executor("t1"), ads_volume()))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status_of("t1", pb.TASK_FINISHED))
    assert not world.apply(destroy(ads_volume()))


@pytest.mark.parametrize("asked", [ads_volume("v2"), ads_volume(disk_mb=11)], ids=["other", "size"])
@pytest.mark.parametrize("kind", [command, for_executor])
def test_task_using_a_missing_volume_is_lost_without_starting(world, asked, kind):
    """Cover a master that assumed the operation was done before the agent confirmed it."""
    world.apply(create(ads_volume()))
    world.run(using(kind("t1"), asked))
    assert world.specs() == []
    reported = world.last("t1")
    assert reported.state == pb.TASK_LOST
    assert reported.reason == pb.TaskStatus.REASON_RESOURCES_UNKNOWN
    assert "this agent has no volume" in reported.message


def test_executor_using_a_missing_volume_is_not_started(world):
    world.run(for_executor("t1", using(executor_info(), ads_volume())))
    assert world.specs() == []
    assert world.last("t1").reason == pb.TaskStatus.REASON_RESOURCES_UNKNOWN


def test_task_group_using_a_missing_volume_is_not_started(world):
    tasks = [for_executor("t1"), using(for_executor("t2"), ads_volume())]
    world.run_group(*tasks)
    assert world.specs() == []
    reason = pb.TaskStatus.REASON_RESOURCES_UNKNOWN
    assert [world.last(each).reason for each in ("t1", "t2")] == [reason, reason]


@pytest.mark.parametrize(
    "operation",
    [
        destroy(ads_volume()),
        create(ads_volume()),
        grow(ads_volume(), amount(ADS, disk=999)),
        shrink(ads_volume(), 99),
    ],
    ids=["destroy", "create", "grow", "shrink"],
)
@pytest.mark.parametrize("whose", ["command", "task", "executor"])
def test_task_is_lost_if_an_earlier_operation_on_its_volume_failed(
    world, directories, whose, operation
):
    """Reject such tasks, because they may depend on the failed operation."""
    world.apply(create(ads_volume() + ads_volume("v2")))
    directories.full = True
    (reported,) = world.apply(operation)
    assert reported.state == pb.OPERATION_DROPPED
    # The user of the volume chooses a different container path.
    own = volume(ADS, 10, path="mine")
    if whose == "command":
        world.run(using(command("t1"), own))
    elif whose == "task":
        world.run(using(for_executor("t1"), own))
    else:
        world.run(for_executor("t1", using(executor_info(), own)))
    assert world.specs() == []
    observed = world.last("t1")
    assert observed.state == pb.TASK_LOST
    assert observed.reason == pb.TaskStatus.REASON_RESOURCES_UNKNOWN
    why = "an operation on the volume 'v1' of the role 'ads' failed: "
    assert observed.message == why + reported.message
    world.run(using(command("t2"), ads_volume("v2")))
    assert len(world.specs()) == 1


def test_task_group_using_a_volume_whose_operation_failed_is_not_started(world, directories):
    world.apply(create(ads_volume()))
    directories.full = True
    world.apply(destroy(ads_volume()), create(ads_volume()))
    world.run_group(for_executor("t1"), using(for_executor("t2"), ads_volume()))
    assert world.specs() == []
    # The first failed operation is reported as the cause of the others.
    assert [world.last(each).message[-13:] for each in ("t1", "t2")] == ["no space left"] * 2


def test_volume_blocked_by_a_failed_operation_is_usable_after_the_agent_reregisters(
    world, directories
):
    world.apply(create(ads_volume()))
    directories.full = True
    world.apply(destroy(ads_volume()))
    world.core.on_disconnected()
    world.register()
    world.run(using(command("t1"), ads_volume()))
    assert len(world.specs()) == 1


def test_dropped_operations_are_reported_again_at_the_next_registration(world, directories):
    """Repeat them, because the master closes the stream at the first one and may miss the rest."""
    directories.full = True
    world.apply(
        create(ads_volume(), "op1"), create(ads_volume("v2")), create(ads_volume("v3"), "op2")
    )
    world.core.on_disconnected()
    reported = world.core.register_call("v", 1).register.not_done
    assert [each.uuid.value[-1] for each in reported] == [2, 4]
    named = [each.latest_status.operation_id.value for each in reported]
    assert named == ["op1", "op2"]
    assert {each.latest_status.state for each in reported} == {pb.OPERATION_DROPPED}
    assert {each.latest_status.message for each in reported} == {"no space left"}
    world.register()
    assert not world.core.register_call("v", 1).register.not_done


def test_list_of_dropped_operations_in_an_agent_registration_is_bounded(
    monkeypatch, world, directories
):
    monkeypatch.setattr(operation_updates, "MAX_REMEMBERED", 2)
    directories.full = True
    world.apply(*(create(ads_volume(f"v{number}"), f"op{number}") for number in range(3)))
    reported = world.core.register_call("v", 1).register.not_done
    assert [each.latest_status.operation_id.value for each in reported] == ["op1", "op2"]


def test_dropped_operation_without_a_valid_volume_id_leaves_existing_volumes_usable(world):
    broken = destroy(ads_volume())
    broken.destroy.volumes[0].disk.persistence.id = "a/b"
    world.apply(create(ads_volume()))
    for operation in (broken, unreserve(amount(ADS, disk=500))):
        (reported,) = world.apply(operation)
        assert reported.state == pb.OPERATION_DROPPED
    world.run(using(command("t1"), ads_volume()))
    assert len(world.specs()) == 1


def test_volume_disk_is_excluded_from_the_containers_resources(world):
    world.apply(create(ads_volume()))
    (launched,) = [using(command("t1"), ads_volume() + amount(ADS, disk=3))]
    world.run(launched)
    assert world.specs()[0].resources() == Resources.of(cpus=1, disk=3)


def test_volume_disk_is_excluded_from_executor_resource_updates(world):
    world.apply(create(ads_volume()))
    world.run(using(for_executor("t1"), ads_volume()))
    world.started("ex")
    world.subscribe("ex")
    assert world.of(UpdateContainer)[-1].resources == Resources.of(cpus=1.5)


def test_task_with_a_remapped_volume_path_is_recovered_after_restart(world):
    world.apply(create(ads_volume()))
    world.run(using(command("t1"), volume(ADS, 10, path="mine")))
    world.started("t1")
    world.restart()
    core = world.core
    saved, reserved = core.saved_containers(), core.state.reserved
    require_compatible(core.state.info, agent_with_disk(), saved, reserved)
    assert world.apply(destroy(ads_volume()))[0].state == pb.OPERATION_DROPPED


def test_corrupt_volumes_record_prevents_agent_start(world):
    """Refuse to start, because volume data could be erased or given to the next user."""
    world.apply(create(ads_volume()))
    with pytest.raises(InvalidValue, match=r"volumes record.*cannot be read"):
        world.restart(damaged={(Kind.VOLUMES, VOLUMES_KEY)})


def test_agent_without_volumes_checkpoints_no_volumes_record(world):
    assert (Kind.RESERVED, RESERVED_KEY) in world.records
    assert (Kind.VOLUMES, VOLUMES_KEY) not in world.records


def test_volume_create_is_rejected_by_an_agent_without_volume_support(monkeypatch):
    monkeypatch.setattr(agent_core, "agent_info", agent_with_disk)
    world = VolumeWorld(AgentWorld().directories)
    (reported,) = world.apply(create(ads_volume()))
    assert "does not support persistent volumes" in reported.message
