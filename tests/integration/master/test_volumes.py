"""Persistent volumes on a real cluster, whose data survives tasks and agent restarts until the
volume is destroyed.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_py import launch, reserve, reserved_for
from mesos_py.builders.tasks import command_task, custom_executor, default_executor, executor_task
from mesos_py.builders.volumes import create_volume, destroy_volume, volume_at, volume_on
from mesos_py.model.task_states import TASK_FAILED, TASK_FINISHED, TASK_KILLED, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import OPERATION_ERROR, OPERATION_FINISHED
from tests.kit import echo_executor
from tests.kit.cluster import Cluster, Daemon
from tests.kit.framework import Framework
from tests.kit.waiting import until

DISK = Resources.parse("disk:10")
MINE = reserved_for(DISK, "ads")
VOLUME = volume_on(MINE, "v1", "data")
PART = Resources.parse("cpus:0.5;mem:32")


class World:
    """A one-agent cluster and a framework whose volume there holds a file."""

    def __init__(self, cluster: Cluster, framework: Framework, agent: Daemon) -> None:
        self.cluster = cluster
        self.framework = framework
        self.agent = agent
        self.work_dir = agent.work_dir
        self.place = agent.work_dir / "volumes/roles/ads/v1"
        offer = framework.offer(has=DISK + PART)
        made = create_volume(MINE, "v1", "data", operation_id="made")
        writes = command_task("w", "w", offer, "echo hello > data/file", resources=PART + VOLUME)
        framework.driver.accept_offers(offer, [reserve(DISK, "ads"), made, launch(writes)])
        framework.status("w", TASK_FINISHED)
        assert framework.outcome("made").state == OPERATION_FINISHED


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent("a", "cpus:2;mem:256;disk:60", tasks_on_exit="keep")
        with Framework(cluster.address, roles=["ads"]) as framework:
            yield World(cluster, framework, agent)


def test_volume_data_survives_an_agent_restart_until_the_volume_is_destroyed(world: World) -> None:
    framework = world.framework
    # Wait for this offer. The restart rescinds it, so the next one is new.
    framework.gather(VOLUME + PART)
    world.agent.kill()
    world.cluster.wait_for_agent("a", "disconnected")
    world.agent.start()
    elsewhere = volume_at(VOLUME, "deep/mine")
    offer = framework.gather(VOLUME + PART)
    reads = 'test "$(cat deep/mine/file)" = hello'
    task = command_task("r", "r", offer, reads, resources=PART + elsewhere)
    framework.driver.launch_tasks(offer, task)
    framework.status("r", TASK_FINISHED)
    offer = framework.gather(VOLUME + PART + Resources.parse("cpus:0.1;mem:32;disk:32"))
    pod = command_task("g", "g", offer, reads, resources=PART + elsewhere)
    executor = default_executor("pod", mem=32)
    framework.driver.launch_group(offer, executor, [pod])
    framework.status("g", TASK_FINISHED)
    offer = framework.gather(VOLUME)
    gone = destroy_volume(VOLUME, operation_id="gone")
    framework.driver.accept_offers(offer, [gone])
    assert framework.outcome("gone").state == OPERATION_FINISHED
    assert not world.place.exists()
    trash = world.work_dir / "volumes/.trash"
    until(lambda: trash.is_dir() and not list(trash.iterdir()))


def test_task_keeps_its_volume_across_agent_restarts(world: World) -> None:
    framework = world.framework
    offer = framework.gather(VOLUME + PART)
    program = "while [ ! -e data/go ]; do sleep 0.1; done; echo after >> data/file"
    task = command_task("u", "u", offer, program, resources=PART + VOLUME)
    framework.driver.launch_tasks(offer, task)
    framework.status("u", TASK_RUNNING)
    for _ in range(2):
        world.agent.kill()
        world.cluster.wait_for_agent("a", "disconnected")
        world.agent.start()
    # A volume in use is in no offer, old or new.
    gone = destroy_volume(VOLUME, operation_id="gone")
    framework.driver.accept_offers(framework.offer(), [gone])
    assert framework.outcome("gone").state == OPERATION_ERROR
    (world.place / "go").touch()
    framework.status("u", TASK_FINISHED)
    assert (world.place / "file").read_text() == "hello\nafter\n"
    framework.gather(VOLUME + PART)


def test_volume_is_linked_into_the_executor_sandbox_only_while_its_task_runs(world: World) -> None:
    framework = world.framework
    offer = framework.gather(VOLUME + PART + PART)
    echo = custom_executor("echo", [sys.executable, echo_executor.__file__], cpus=0.5, mem=32)
    task = executor_task("t", "t", offer, echo, data=b"run", resources=PART + VOLUME)
    framework.driver.launch_tasks(offer, task)
    framework.status("t", TASK_RUNNING)
    (link,) = world.work_dir.glob("agents/*/frameworks/*/executors/echo/runs/latest/data")
    assert (link / "file").read_text() == "hello\n"
    framework.driver.kill_task("t")
    framework.status("t", TASK_KILLED)
    until(lambda: not link.is_symlink())
    assert (world.place / "file").read_text() == "hello\n"


def test_task_fails_when_its_volume_path_collides_with_a_file(world: World) -> None:
    """Fetch a file to the path that the volume needs as a directory."""
    framework = world.framework
    offer = framework.gather(VOLUME + PART)
    (source := world.work_dir.parent / "fetched").write_text("x")
    taken = volume_at(VOLUME, "fetched/data")
    task = command_task("t", "t", offer, "true", uris=[str(source)], resources=PART + taken)
    framework.driver.launch_tasks(offer, task)
    assert "traverses a link or a file" in framework.status("t", TASK_FAILED).message
