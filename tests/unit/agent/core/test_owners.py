"""A container keeps the user and principal that it was launched under."""

import pytest

from agent.core.state.journal import Kind
from agent.core.tasks import nested
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    FRAMEWORK,
    AgentWorld,
    command,
    executor_info,
    for_executor,
    framework_info,
)

Event = agent_pb2.Event


@pytest.fixture
def world():
    world = AgentWorld()
    world.framework = owned("daemon", "ann")
    world.run(command("t1"), for_executor("t2"))
    world.started("t1")
    world.started("ex")
    return world


def owned(user, principal):
    info = framework_info(user=user)
    info.principal = principal
    return info


def update_framework(world, info):
    update = Event.UpdateFramework(framework_info=info)
    world.master(Event(type=Event.UPDATE_FRAMEWORK, update_framework=update))


def launch_as(world, info):
    world.framework = info
    world.run(command("t3"))


def users_of(world, executor_id):
    s = world.core.state
    executor = s.executors[FRAMEWORK, executor_id]
    return {
        world.core.user_of(executor.container_id),
        nested.parent_context(s, executor).user,
        *(world.core.find_task(task.key).user for task in executor.tasks.values()),
    }


@pytest.mark.parametrize("replace", [update_framework, launch_as])
@pytest.mark.parametrize("restart", ["never", "before", "after"])
def test_later_framework_info_does_not_change_a_running_containers_user(world, replace, restart):
    if restart == "before":
        world.restart()
        world.register()
    replace(world, owned("root", "bob"))
    if restart == "after":
        world.restart()
    assert users_of(world, "t1") == users_of(world, "ex") == {"daemon"}
    world.subscribe("ex")
    reported = world.executor_events("ex")[0].subscribed.framework_info
    assert (reported.user, reported.principal) == ("daemon", "ann")


def test_launch_as_a_new_user_does_not_change_existing_containers_users(world):
    launch_as(world, owned("bin", "ann"))
    assert world.specs()[-1].user == "bin"
    owners = world.core.register_call("0", 1).register.owners
    assert {each.executor_id.value: each.user for each in owners} == {
        "t1": "daemon",
        "ex": "daemon",
    }


@pytest.mark.parametrize("restart", [False, True])
def test_a_task_stays_in_the_role_that_it_was_launched_in(world, restart):
    moved = owned("daemon", "ann")
    moved.role = "ads"
    launch_as(world, moved)
    if restart:
        world.restart()
    tasks = world.core.register_call("0", 1).register.tasks
    assert {each.name: each.allocation_role for each in tasks} == {
        "t1": "*",
        "t2": "*",
        "t3": "ads",
    }


def test_an_executor_refuses_tasks_that_were_authorized_for_another_user(world):
    world.framework = owned("bin", "ann")
    world.run(for_executor("t3"))
    assert world.last("t3").state == pb.TASK_ERROR
    assert "was started for a user other than 'bin'" in world.last("t3").message


def test_finished_container_keeps_its_user_when_the_framework_changes_user(world):
    container_id = world.container("t1")
    world.ended("t1")
    launch_as(world, owned("bin", "bob"))
    assert world.core.user_of(container_id) == "daemon"
    world.restart()
    assert world.core.user_of(container_id) == "daemon"


def test_container_user_survives_the_loss_of_the_framework_record(world):
    world.restart(damaged=[key for key in world.records if key[0] is Kind.FRAMEWORK])
    assert users_of(world, "t1") == {"daemon"}


def test_task_reports_its_executors_user_after_the_executor_exited():
    world = AgentWorld()
    world.run(for_executor("t", executor_info(command=pb.CommandInfo(value="x", user="bin"))))
    world.started("ex")
    world.ended("ex")
    assert [each.user for each in world.core.register_call("0", 1).register.tasks] == ["bin"]


def test_recovered_container_does_not_show_the_name_of_a_later_principals_framework(world):
    later = owned("daemon", "bob")
    later.name = "bobs-name"
    launch_as(world, later)
    world.restart()
    executors = world.core.state.executors
    assert executors[FRAMEWORK, "t3"].framework.info.name == "bobs-name"
    assert executors[FRAMEWORK, "t1"].framework.info.name != "bobs-name"
