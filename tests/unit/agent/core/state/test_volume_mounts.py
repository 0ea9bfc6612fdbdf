"""Mounting of persistent volumes for tasks and executors."""

import pytest

from agent.core.state.effects import LinkVolumes, UnlinkVolumes
from agent.core.state.volume_mounts import VolumeKey, VolumeMount
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Event
from tests.kit.agent import core
from tests.kit.agent.core import command, executor_info, for_executor
from tests.kit.agent.core import status as status_of
from tests.kit.agent.volumes import (
    ADS,
    RecordingStorage,
    VolumeWorld,
    ads_volume,
    agent_with_disk,
    using,
)
from tests.kit.master.reserving import create, destroy, volume

KEY = VolumeKey("ads", "v1")


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr(core, "agent_info", agent_with_disk)
    return VolumeWorld(RecordingStorage())


def seen(path, **more):
    return VolumeMount(KEY, path, **more)


def docker(info):
    info.container.type = pb.ContainerInfo.DOCKER
    info.container.docker.image = "debian"
    return info


@pytest.fixture
def with_docker(world):
    world.apply(create(ads_volume()))
    world.restart(provided=frozenset({"docker"}))
    world.register()
    return world


def test_command_task_gets_its_volume_at_the_requested_path(world):
    world.apply(create(ads_volume()))
    world.run(using(command("t1"), volume(ADS, 10, path="mine")))
    assert world.specs()[0].volumes == [seen("mine")]


def test_executor_volumes_are_linked_at_its_start_and_task_volumes_at_task_launch(world):
    world.apply(create(ads_volume() + ads_volume("v2")))
    executor = using(executor_info(), ads_volume())
    world.run(using(for_executor("t1", executor), volume(ADS, 10, "v2", "other")))
    assert world.specs()[0].volumes == [seen("data")]
    world.started("ex")
    world.subscribe("ex")
    (linked,) = world.of(LinkVolumes)
    assert linked.volumes == [VolumeMount(VolumeKey("ads", "v2"), "other")]
    assert linked.event.launch.task.task_id.value == "t1"
    assert world.executor_event_types("ex") == ["SUBSCRIBED"]
    world.report("ex", status_of("t1", pb.TASK_FINISHED))
    (unlinked,) = world.of(UnlinkVolumes)
    assert (unlinked.sandbox, unlinked.volumes) == (linked.sandbox, linked.volumes)


def test_launch_resent_after_agent_restart_links_its_volumes_again(world):
    world.apply(create(ads_volume()))
    world.run(using(for_executor("t1"), ads_volume()))
    world.started("ex")
    world.subscribe("ex")
    world.restart()
    world.subscribe("ex")
    assert [each.tasks for each in world.of(LinkVolumes)] == [(("F1", "t1"),)]


def test_volume_link_failure_fails_the_task_but_not_its_executor(world):
    world.apply(create(ads_volume()))
    world.run(using(for_executor("t1"), ads_volume()))
    world.started("ex")
    world.subscribe("ex")
    (linked,) = world.of(LinkVolumes)
    world.core.on_volumes_not_linked(linked, "something else is there", world.clock.now())
    world.collect()
    reported = world.last("t1")
    assert (reported.state, reported.message) == (pb.TASK_FAILED, "something else is there")
    assert reported.reason == pb.TaskStatus.REASON_CONTAINER_UPDATE_FAILED
    assert world.kills() == []
    assert world.limits()[-1] == "cpus:0.5"
    # A repeated failure report has no effect.
    world.core.on_volumes_not_linked(linked, "again", world.clock.now())
    assert not world.apply(destroy(ads_volume()))


def test_volume_link_failure_fails_the_whole_group_of_a_custom_executor(world):
    world.apply(create(ads_volume() + ads_volume("v2")))
    first = using(for_executor("t1"), ads_volume())
    world.run_group(first, using(for_executor("t2"), volume(ADS, 10, "v2", "other")))
    world.started("ex")
    world.subscribe("ex")
    (linked,) = world.of(LinkVolumes)
    assert [use.container_path for use in linked.volumes] == ["data", "other"]
    world.core.on_volumes_not_linked(linked, "no", world.clock.now())
    world.collect()
    assert world.last("t1").state == world.last("t2").state == pb.TASK_FAILED


def test_agent_does_not_link_volumes_for_tasks_of_the_default_executor(world):
    world.apply(create(ads_volume()))
    world.restart(default_executor=("python",))
    world.register()
    executor = pb.ExecutorInfo(type=pb.ExecutorInfo.DEFAULT, executor_id=pb.ExecutorID(value="ex"))
    task = using(for_executor("t1", executor), ads_volume())
    task.command.value = "true"
    world.run_group(task)
    assert world.specs()[0].volumes == []
    world.started("ex")
    world.subscribe("ex")
    assert world.executor_event_types("ex") == ["SUBSCRIBED", "LAUNCH_GROUP"]
    assert world.of(LinkVolumes) == []
    world.report("ex", status_of("t1", pb.TASK_FINISHED))
    assert world.of(UnlinkVolumes) == []


@pytest.mark.parametrize(
    ("use", "why"),
    [
        ({"path": "/data"}, "not an absolute one"),
        ({"path": "stdout"}, "reserved for the agent"),
        ({"read_only": True}, "is supported only with an image"),
    ],
)
@pytest.mark.parametrize("whose", ["command", "task", "executor"])
def test_volume_mount_that_a_symlink_cannot_provide_is_a_task_error(world, whose, use, why):
    world.apply(create(ads_volume()))
    own = volume(ADS, 10, **use)
    if whose == "command":
        world.run(using(command("t1"), own))
    elif whose == "task":
        world.run(using(for_executor("t1"), own))
    else:
        world.run(for_executor("t1", using(executor_info(), own)))
    assert world.specs() == []
    assert world.last("t1").state == pb.TASK_ERROR
    assert why in world.last("t1").message


def test_docker_task_can_mount_a_volume_read_only_at_an_absolute_path(with_docker):
    own = volume(ADS, 10, path="/data", read_only=True)
    with_docker.run(using(docker(command("t1")), own))
    assert with_docker.specs()[0].volumes == [seen("/data", read_only=True)]


def test_task_volume_is_rejected_for_an_executor_in_docker(with_docker):
    with_docker.run(using(for_executor("t1", docker(executor_info())), ads_volume()))
    assert with_docker.specs() == []
    assert "attach it to the executor" in with_docker.last("t1").message


def test_drain_terminates_an_executor_whose_last_task_fails_to_link_a_volume(world):
    world.apply(create(ads_volume()))
    world.run(for_executor("t0"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status_of("t0", pb.TASK_FINISHED))
    world.run(using(for_executor("t1"), ads_volume()))
    (linked,) = world.of(LinkVolumes)
    order = Event.Drain(config=pb.DrainConfig())
    world.master(Event(type=Event.DRAIN, drain=order))
    assert not world.core.state.executors[linked.key].terminating
    world.core.on_volumes_not_linked(linked, "no room", world.clock.now())
    assert world.core.state.executors[linked.key].terminating


def test_finished_tasks_volume_link_is_removed_after_an_agent_restart(world):
    world.apply(create(ads_volume()))
    world.run(using(for_executor("t1"), ads_volume()), for_executor("t2"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status_of("t1", pb.TASK_FINISHED))
    # The task's end is checkpointed, but its effects may not have run.
    world.restart()
    (gone,) = world.of(UnlinkVolumes)
    assert gone.volumes == [VolumeMount(VolumeKey("ads", "v1"), "data")]


def test_restart_keeps_a_volume_link_that_a_later_task_reuses(world):
    world.apply(create(ads_volume()))
    world.run(using(for_executor("t1"), ads_volume()))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status_of("t1", pb.TASK_FINISHED))
    assert len(world.of(UnlinkVolumes)) == 1
    world.run(using(for_executor("t2"), ads_volume()))
    world.restart()
    # The terminal update of t1 is unacknowledged, and t2 uses the same path.
    assert world.of(UnlinkVolumes) == []
