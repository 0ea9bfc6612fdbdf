"""Unreachable and removed agents, and executor exits."""

import pytest

from master.core.state.cluster import Options
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeAgent, World

Call = agent_pb2.Call
Event = agent_pb2.Event
PARTITION_AWARE = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.PARTITION_AWARE)


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


@pytest.fixture(params=[False, True], ids=["non-PA", "PA"])
def aware(request):
    return request.param


def subscribed(world, aware=False, **info):
    capabilities = [PARTITION_AWARE] if aware else []
    return world.framework(**{"failover_timeout": 1e6, "capabilities": capabilities, **info})


def row(agent):
    return agent.world.cluster.agents[agent.id]


# ---- Unreachable ------------------------------------------------------------------------------


def test_agent_that_unregisters_while_queued_for_removal_is_removed():
    world = World(Options(durable=True, removal_limit=1, removal_per_s=600.0))
    first, second = world.agent("a"), world.agent("b")
    world.stored()
    for agent in (first, second):
        agent.disconnect()
    world.advance(80)
    world.stored()
    # One is marked unreachable; the other is queued, unresponsive but still connected.
    assert list(world.cluster.unreachable) == [first.id]
    second.register()
    second.take_registration()
    world.advance(15 * 6)
    assert second.id in world.cluster.removals
    second.call(type=Call.UNREGISTER)
    world.advance(600)
    world.stored()
    assert second.id not in world.cluster.agents
    assert f"agent/{second.id}" not in world.records
    world.check()


def test_agent_and_its_tasks_become_unreachable_after_the_timeout(world, aware):
    agent = world.agent()
    framework = subscribed(world, aware)
    framework.start("t1", "t2", text="cpus:0.5;mem:32")
    agent.report("t1", pb.TASK_RUNNING, framework)
    agent.disconnect()
    framework.take()
    world.advance(75)
    guarantee, failure, *updates = framework.take()
    assert (guarantee.type, failure.type) == (sched.Event.GUARANTEE, sched.Event.FAILURE)
    assert failure.failure.agent_id.value == agent.id
    assert not failure.failure.HasField("executor_id")
    for event, task_id in zip(updates, ["t1", "t2"], strict=True):
        status = event.update.status
        assert status.task_id.value == task_id
        assert status.state == (pb.TASK_UNREACHABLE if aware else pb.TASK_LOST)
        assert status.reason == pb.TaskStatus.REASON_AGENT_REMOVED
        assert status.source == pb.TaskStatus.SOURCE_MASTER
        assert status.unreachable_time.nanoseconds > 0
        assert not status.HasField("uuid")
    record = world.cluster.frameworks[framework.id]
    assert record.tasks == {}
    assert {t.state for t in record.unreachable_tasks.values()} == {pb.TASK_UNREACHABLE}
    assert all(t.ended_wall_s is None for t in record.unreachable_tasks.values())
    assert not world.cluster.ledger.has(agent.id)
    assert world.cluster.counters["agents_unreachable"] == 1


def test_the_executors_of_an_unreachable_agent_are_forgotten(world):
    agent = world.agent()
    framework = subscribed(world)
    framework.launch(framework.offers()[0], world.custom_task("t1"))
    agent.disconnect()
    world.advance(75)
    assert world.cluster.frameworks[framework.id].executors == {}


def test_terminal_task_is_not_marked_unreachable(world):
    agent = world.agent()
    framework = subscribed(world)
    framework.start("t1")
    agent.report("t1", pb.TASK_FINISHED, framework)
    agent.disconnect()
    framework.take()
    world.advance(75)
    (status,) = framework.updates()
    assert status.state == pb.TASK_FINISHED
    record = world.cluster.frameworks[framework.id]
    assert (record.tasks, record.unreachable_tasks) == ({}, {})


def test_unreachable_tasks_are_capped_at_max_unreachable_tasks():
    world = World(Options(max_unreachable_tasks=2))
    agent = world.agent()
    framework = subscribed(world)
    framework.start("t1", "t2", "t3", text="cpus:0.1;mem:1")
    agent.disconnect()
    world.advance(75)
    record = world.cluster.frameworks[framework.id]
    assert list(record.unreachable_tasks) == ["t2", "t3"]
    assert [task.task_id for task in record.completed_tasks] == ["t1"]
    world.check()


def test_unreachable_agents_are_capped_at_max_remembered_agents():
    world = World(Options(max_remembered_agents=2))
    known = [world.agent() for _ in range(3)]
    for agent in known:
        agent.disconnect()
        world.advance(1)
    world.advance(75)
    assert list(world.cluster.agents) == [known[1].id, known[2].id]
    assert f"agent/{known[0].id}" not in world.cluster.registry
    assert world.cluster.counters["dropped/unreachable-agent-forgotten"] == 1


def test_task_status_history_stays_bounded_on_a_flapping_agent(world):
    agent = world.agent()
    framework = subscribed(world, aware=True)
    framework.start("t1")
    for _ in range(30):
        agent.report("t1", pb.TASK_RUNNING, framework)
        agent.disconnect()
        world.advance(75)
        running = agent.task("t1", framework, pb.TASK_RUNNING)
        agent.register(tasks=[running], frameworks=[framework.info])
    task = world.cluster.frameworks[framework.id].tasks["t1"]
    assert len(task.statuses) <= 16


def test_zero_agent_timeout_marks_a_disconnected_agent_unreachable_immediately():
    world = World(Options(agent_timeout_s=0.0))
    agent = world.agent()
    agent.disconnect()
    world.advance(0)
    assert row(agent).unreachable is not None


# ---- Removal ------------------------------------------------------------------------------------


def test_an_agent_that_unregisters_is_removed_and_its_tasks_are_lost(world, aware):
    agent = world.agent()
    framework = subscribed(world, aware)
    framework.start("t1")
    framework.take()
    agent.call(type=Call.UNREGISTER, unregister=Call.Unregister(message="maintenance"))
    failure, update = framework.take()
    assert failure.failure.agent_id.value == agent.id
    status = update.update.status
    assert status.state == pb.TASK_LOST
    assert status.reason == pb.TaskStatus.REASON_AGENT_REMOVED
    assert status.message == "agent removed: maintenance"
    assert not status.HasField("unreachable_time")
    assert world.cluster.agents == {}
    (task,) = world.cluster.frameworks[framework.id].completed_tasks
    assert (task.state, task.ended_wall_s) == (pb.TASK_LOST, world.clock.wall_s)
    assert "maintenance" in world.outbox.closed[agent.link]


def test_agent_unregister_without_a_message_uses_a_default_reason(world):
    agent = world.agent()
    agent.call(type=Call.UNREGISTER)
    assert world.outbox.closed[agent.link] == "agent removed: it unregistered"


def test_the_unreachable_tasks_of_a_removed_agent_are_lost(world, aware):
    old, other = world.agent("web1", "cpus:1;mem:32"), world.agent("web2", "cpus:1;mem:32")
    framework = subscribed(world, aware)
    offers = framework.offers()
    for number, offer in enumerate(offers):
        framework.launch(offer, world.task(f"t{number}"))
    for agent in (old, other):
        agent.disconnect()
    world.advance(75)
    framework.take()
    new = FakeAgent(world, "web1", "cpus:1", {})
    new.info.port = old.info.port
    new.register()
    updates = [e.update.status for e in framework.take() if e.type == sched.Event.UPDATE]
    assert [(u.state, u.agent_id.value) for u in updates] == [(pb.TASK_LOST, old.id)]
    record = world.cluster.frameworks[framework.id]
    assert [t.agent_id for t in record.unreachable_tasks.values()] == [other.id]


def test_agent_removal_drops_lingering_tasks_of_removed_frameworks(world):
    agent = world.agent()
    framework = subscribed(world)
    framework.start("t1")
    framework.call(type=sched.Call.TEARDOWN)
    assert world.cluster.lingering
    agent.call(type=Call.UNREGISTER)
    assert world.cluster.lingering == {}


# ---- Executors ----------------------------------------------------------------------------------


def test_executor_exit_frees_its_resources_and_notifies_the_framework(world):
    agent = world.agent()
    framework = subscribed(world)
    framework.launch(framework.offers()[0], world.custom_task("t1"))
    framework.take()
    agent.executor_exited("e1", framework, status=256)
    (event,) = framework.take()
    assert event.type == sched.Event.FAILURE
    assert event.failure.agent_id.value == agent.id
    assert event.failure.executor_id.value == "e1"
    assert event.failure.status == 256
    assert world.cluster.ledger.allocated(agent.id) == Resources.parse("cpus:1;mem:32")
    agent.report("t1", pb.TASK_FAILED, framework)
    assert world.cluster.ledger.allocated(agent.id) == EMPTY


@pytest.mark.parametrize("framework_known", [True, False])
def test_exit_of_an_unknown_executor_is_dropped(world, framework_known):
    agent = world.agent()
    framework = subscribed(world) if framework_known else "nobody"
    agent.executor_exited("e1", framework)
    agent.executor_exited("e1", framework)
    drops = [reason for reason, _ in world.outbox.drops]
    assert drops == ["unknown-executor-exited"] * 2


def test_executor_of_a_torn_down_framework_frees_its_resources_on_exit(world):
    agent = world.agent()
    framework = subscribed(world)
    framework.launch(framework.offers()[0], world.custom_task("t1"))
    framework.call(type=sched.Call.TEARDOWN)
    agent.executor_exited("e1", framework)
    assert world.cluster.ledger.allocated(agent.id) == Resources.parse("cpus:1;mem:32")


def test_duplicate_executor_exit_is_not_forwarded(world):
    agent = world.agent()
    framework = subscribed(world)
    framework.launch(framework.offers()[0], world.custom_task("t1"))
    agent.executor_exited("e1", framework)
    framework.take()
    agent.executor_exited("e1", framework)
    assert framework.take() == []
