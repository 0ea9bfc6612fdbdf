"""The agent's state as operator API messages."""

from agent.core import operator_views
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command, executor_info, for_executor


def ids(tasks):
    return [each.task_id.value for each in tasks]


def test_tasks_are_grouped_as_queued_launched_terminated_or_completed():
    world = AgentWorld()
    world.run(command("runs"), command("waits"), command("settled"), for_executor("queued"))
    for task_id in ("waits", "settled"):
        world.started(task_id, pid=7)
        world.ended(task_id)
    world.acknowledge_all("settled")
    found = operator_views.tasks(world.core.state)
    assert ids(found.launched_tasks) == ["runs"]
    assert ids(found.terminated_tasks) == ["waits"]
    assert ids(found.completed_tasks) == ["settled"]
    assert ids(found.queued_tasks) == ["queued"]
    assert not found.pending_tasks
    (settled,) = found.completed_tasks
    assert settled.status_update_state == pb.TASK_FINISHED
    assert settled.status_update_uuid == settled.statuses[-1].uuid
    (waits,) = found.terminated_tasks
    assert [each.state for each in waits.statuses] == [
        pb.TASK_STARTING,
        pb.TASK_RUNNING,
        pb.TASK_FINISHED,
    ]
    assert (waits.state, waits.user, waits.agent_id.value) == (pb.TASK_FINISHED, "root", "A1")
    assert waits.status_update_state == pb.TASK_STARTING  # the one in flight


def test_task_view_shows_the_commands_user():
    world = AgentWorld()
    world.run(command("t1", command=pb.CommandInfo(value="true", user="nobody")))
    (task,) = operator_views.tasks(world.core.state).launched_tasks
    assert task.user == "nobody"


def test_executor_view_synthesizes_command_executors_and_omits_data():
    world = AgentWorld()
    labels = pb.Labels(labels=[pb.Label(key="a")])
    custom = executor_info(data=b"secret", name="mine")
    world.run(command("t1", "sleep 9", labels=labels), for_executor("a", custom), command("t2"))
    world.started("t2")
    world.ended("t2")
    found = operator_views.executors(world.core.state)
    of_command, mine = (each.executor_info for each in found.executors)
    assert (of_command.executor_id.value, of_command.source) == ("t1", "t1")
    assert of_command.framework_id.value == "F1"
    assert (of_command.command.value, of_command.labels) == ("sleep 9", labels)
    assert (mine.name, mine.data) == ("mine", b"")
    assert not mine.HasField("data")
    assert [each.executor_info.name for each in found.completed_executors] == ["t2"]


def test_executor_view_hides_the_commands_environment_and_uris():
    world = AgentWorld()
    variable = pb.Environment.Variable(name="PASSWORD", value="secret")
    command_info = pb.CommandInfo(
        value="true",
        user="root",
        environment=pb.Environment(variables=[variable]),
        uris=[pb.CommandInfo.URI(value="http://me:secret@h/x")],
    )
    world.run(command("t1", command=command_info))
    (shown,) = operator_views.executors(world.core.state).executors
    assert shown.executor_info.command == pb.CommandInfo(value="true", user="root")
    (task,) = world.core.state.tasks.values()
    assert task.info.command == command_info


def test_framework_is_listed_as_completed_after_its_last_task_ends():
    world = AgentWorld()
    world.run(command("t1"), command("t2"))
    world.started("t1")
    world.ended("t1")

    def shown():
        found = operator_views.frameworks(world.core.state)
        return len(found.frameworks), len(found.completed_frameworks)

    assert shown() == (1, 0)
    world.started("t2")
    world.ended("t2")
    assert shown() == (0, 1)


def test_agent_view_reports_the_http_port_and_drain_config():
    world = AgentWorld()
    assert operator_views.agent(world.core.state).agent_info == world.core.state.info
    world.core.state.info.port, world.core.state.info.http_port = 5061, 5051
    drain = agent_pb2.Event.Drain(config=pb.DrainConfig(mark_gone=True))
    world.master(agent_pb2.Event(type=agent_pb2.Event.DRAIN, drain=drain))
    found = operator_views.agent(world.core.state)
    assert found.agent_info.port == 5051
    assert found.drain_config.mark_gone
    assert world.core.state.info.port == 5061
