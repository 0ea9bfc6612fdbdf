"""The records that the agent core adds to its history."""

import pytest

from mesos_py.base.clock import Now
from mesos_py.resources import Resources
from mesos_py.v1.agent_pb2 import Event
from tests.kit.agent.core import AgentWorld, command, executor_info, for_executor


class Records(list):
    existed = False
    add = list.append


def launch_and_restart(task):
    """Launch a task at time 1000 on the master's clock, and restart the agent 5 s later."""
    world = AgentWorld()
    run = Event.RunTasks(framework_info=world.framework, tasks=[task], launched_time=1000)
    world.master(Event(type=Event.RUN_TASKS, run_tasks=run))
    world.started(task.executor.executor_id.value or task.task_id.value)
    world.advance(5)
    world.restart()
    records = world.core.state.archive = Records()
    return world, records


def test_task_and_executor_keep_the_masters_launch_time_across_a_restart():
    executor = executor_info()
    executor.resources.extend(Resources.of(disk=1).to_proto())
    world, records = launch_and_restart(for_executor("t", executor))
    register = world.core.register_call("", 1).register
    assert register.tasks[0].launched_time == register.executor_launches[0].launched_time == 1000
    world.ended("ex")
    found = [(each.executor, each.task.launched_time, each.task.ended_time) for each in records]
    assert found == [(False, 1000, 1005), (True, 1000, 1005)]


def test_end_time_after_a_reboot_is_an_estimate_from_the_wall_clock():
    world, records = launch_and_restart(command("t"))
    world.core.on_rebooted(world.clock.now())
    assert [(each.estimated, each.task.ended_time) for each in records] == [
        (True, world.clock.wall_s)
    ]


@pytest.mark.parametrize(("age_s", "ran_s"), [(2, 3), (60, 0)])
def test_task_ends_at_the_last_heartbeat_before_a_reboot_but_not_before_its_launch(age_s, ran_s):
    world, records = launch_and_restart(command("t"))
    monotonic_s, wall_s = world.clock.now()
    world.core.on_rebooted(Now(7, wall_s + 86400), Now(monotonic_s - age_s, wall_s - age_s))
    [record] = records
    assert (record.estimated, record.task.ended_time) == (True, 1000 + ran_s)
    assert record.task.statuses[-1].timestamp == wall_s - 5 + ran_s
