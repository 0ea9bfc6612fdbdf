"""Shared cluster state helpers that no other test covers."""

from master.core.state import cluster
from master.core.state.ledger import Holder
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeAgent, World


def test_events_are_not_sent_to_a_disconnected_agent_or_framework():
    world = World()
    agent, framework = world.agent(), world.framework(failover_timeout=60.0)
    c = world.cluster
    assert c.to_agent(c.agents[agent.id], agent_pb2.Event())
    assert c.to_framework(c.frameworks[framework.id], sched.Event())
    agent.disconnect()
    framework.disconnect()
    assert not c.to_agent(c.agents[agent.id], agent_pb2.Event())
    assert not c.to_framework(c.frameworks[framework.id], sched.Event())


def test_repeated_framework_call_refusals_are_counted_in_a_bounded_table():
    world = World()
    record = world.cluster.frameworks[world.framework().id]
    for number in range(cluster.MAX_TALLIES + 1):
        for _ in range(2):
            now = world.clock.advance(1)
            world.cluster.tally(record, "code", "x" * 1000, now, f"agent{number}")
    assert len(record.refusals) == cluster.MAX_TALLIES
    assert ("code", "agent0") not in record.refusals
    tally = record.refusals["code", "agent1"]
    assert (tally.count, tally.agent_id, len(tally.message)) == (2, "agent1", 500)


def test_resources_of_a_removed_frameworks_task_are_released_only_once():
    world = World()
    agent, framework = world.agent(), world.framework()
    framework.start("t1")
    framework.call(type=sched.Call.TEARDOWN)
    c, now = world.cluster, world.clock.now()
    assert c.lingers(agent.id, framework.id, "task", "t1")
    assert c.release_lingering(agent.id, framework.id, "task", "t1", now)
    assert not c.release_lingering(agent.id, framework.id, "task", "t1", now)
    assert not c.lingers(agent.id, framework.id, "task", "t1")
    assert c.ledger.allocated(agent.id) == EMPTY
    world.check()


def test_completed_task_is_restored_only_if_its_agent_and_task_ids_match():
    world = World()
    agent, framework = world.agent(), world.framework()
    record = world.cluster.frameworks[framework.id]
    framework.start("t1")
    uuid = agent.report("t1", pb.TASK_FINISHED, framework)
    framework.acknowledge(agent, "t1", uuid)
    assert world.cluster.restore_completed(record, "elsewhere", "t1") is None
    assert world.cluster.restore_completed(record, agent.id, "t2") is None
    task = world.cluster.restore_completed(record, agent.id, "t1")
    assert task is not None
    assert not record.completed_tasks
    ended_s = task.ended_wall_s
    world.cluster.complete(record, task, world.clock.advance(5))
    assert task.ended_wall_s == ended_s
    task.ended_wall_s = None
    world.cluster.complete(record, task, world.clock.advance(5))
    assert task.ended_wall_s == task.released_wall_s == ended_s
    task.ended_wall_s = task.released_wall_s = None
    world.cluster.complete(record, task, world.clock.advance(5))
    assert task.ended_wall_s == world.clock.wall_s


def test_generated_ids_skip_ids_supplied_by_frameworks_and_agents():
    world = World()
    world.framework(id=pb.FrameworkID(value="m-0000"))
    world.framework(id=pb.FrameworkID(value="m-0001")).call(type=sched.Call.TEARDOWN)
    assert world.cluster.new_framework_id() == "m-0002"
    agent = FakeAgent(world, "web1", "cpus:1", {})
    agent.info.id.value = "m-S0"
    agent.register()
    assert world.cluster.new_agent_id() == "m-S1"


def test_scheduler_call_refusal_fields_are_truncated_to_500_characters():
    world = World()
    framework = world.framework()
    error = InvalidValue("x" * 10_000, "y" * 10_000, "z" * 10_000)
    record = world.cluster.frameworks[framework.id]
    world.cluster.refuse_call(record, sched.Call.KILL, error, world.clock.now())
    (refusal,) = framework.refusals()
    assert [len(text) for text in (refusal.field, refusal.value, refusal.message)] == [500] * 3
    unknown = NotFound("agent", "S1")
    world.cluster.refuse_call(record, sched.Call.MESSAGE, unknown, world.clock.now())
    (refusal,) = framework.refusals()
    assert (refusal.field, refusal.value) == ("agent", "S1")


def test_releasing_an_unknown_task_does_not_trigger_allocation():
    world = World()
    agent = world.agent()
    world.settle()
    world.cluster.release(agent.id, Holder("f", "*", "task", "t"), world.clock.now())
    assert world.cluster.allocation.wanted_since_s is None


def test_task_of_an_unregistered_agent_moves_to_completed_tasks():
    world = World()
    agent, framework = world.agent(), world.framework(failover_timeout=60.0)
    framework.start("t1")
    agent.call(type=agent_pb2.Call.UNREGISTER)
    record = world.cluster.frameworks[framework.id]
    assert [task.task_id for task in record.completed_tasks] == ["t1"]


def test_history_of_ended_offers_is_bounded(monkeypatch):
    monkeypatch.setattr(cluster, "MAX_ENDED_OFFERS", 2)
    world = World()
    for number in range(3):
        world.cluster.remember_offer(f"o{number}", "why")
    assert list(world.cluster.ended_offers) == ["o1", "o2"]
