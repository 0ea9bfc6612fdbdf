"""Timeouts while a master works through a backlog of connections, in virtual time."""

import pytest

from master.core.state.cluster import Options
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.scenes import LeaderScene, agent_record, recovered

Call = agent_pb2.Call


@pytest.mark.long
@pytest.mark.parametrize("count", [500, pytest.param(50_000, marks=pytest.mark.extended)])
def test_failover_of_375_seconds_marks_only_the_dead_agent_unreachable(count):
    records = {f"agent/a{n}": agent_record(f"a{n}") for n in range(count + 1)}
    for key, record in records.items():
        record.info.hostname = key.removeprefix("agent/")
    world = recovered(records)
    c, pong = world.cluster, Call(type=Call.PONG)
    # With no failover timeout, the framework is removed unless it returns in time too.
    framework = pb.FrameworkInfo(id=pb.FrameworkID(value="f"), name="f", user="nobody")

    for number in range(count):
        register = Call.Register(
            agent_info=records[f"agent/a{number}"].info, frameworks=[framework]
        )
        task = register.tasks.add(framework_id=framework.id, state=pb.TASK_RUNNING)
        task.task_id.value, task.status_update_state = f"t{number}", pb.TASK_RUNNING
        call = Call(type=Call.REGISTER, register=register)
        world.core.agent_call(world.link(), call, world.clock.now())
        if (number + 1) % (count // 250) == 0:
            world.advance(1.5)
            world.stored()
        if (number + 1) % (count // 10) == 0:
            for link in c.agent_of_link:
                world.core.agent_call(link, pong, world.clock.now())

    assert c.counters["agents_unreachable"] == 0
    link = world.framework(id=framework.id).link
    world.core.framework_call(link, sched.Call(type=sched.Call.SUPPRESS), world.clock.now())
    world.advance(30)
    world.stored()
    assert list(c.unreachable) == [f"a{count}"]
    assert [task.state for task in c.frameworks["f"].tasks.values()] == [pb.TASK_RUNNING] * count


def test_agent_that_keeps_reconnecting_does_not_extend_the_timeout_of_a_dead_one():
    scene = LeaderScene(2)
    for _ in range(15):
        scene.reregister(0)
        scene.world.advance(5)
    scene.world.stored()
    assert scene.lost() == 1


def test_disconnected_peers_time_out_only_after_the_connection_backlog_has_cleared():
    world = World(Options(durable=True))
    c = world.cluster
    world.agent().disconnect()
    world.framework(failover_timeout=100).disconnect()
    for _ in range(200):
        world.advance(1)
        world.core.connections_waiting(world.clock.now())
    world.advance(29)
    world.stored()
    assert (len(c.unreachable), len(c.frameworks)) == (0, 1)
    assert c.counters["timeouts_extended"]
    world.advance(2)
    world.stored()
    assert (len(c.unreachable), len(c.frameworks)) == (1, 0)
