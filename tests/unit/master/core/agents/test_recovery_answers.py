"""A new leader's handling of frameworks known only from agents, and of reconciliation."""

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeAgent
from tests.kit.master.scenes import PARTITION_AWARE, LeaderScene, agent_record, recovered

# ---- Frameworks that only agents know ----------------------------------------------------------


def named(failover_timeout, agent_timeout_s=75.0):
    """Return a scene with a framework that an agent reported and whose scheduler has not
    subscribed.
    """
    scene = LeaderScene(1, agent_timeout_s=agent_timeout_s)
    info = pb.FrameworkInfo(name="old", user="nobody", failover_timeout=failover_timeout)
    info.id.value = "old"
    task = scene.agents[0].task("t1", "old", pb.TASK_RUNNING)
    scene.agents[0].register(tasks=[task], frameworks=[info])
    scene.agents[0].take()
    return scene, info


@pytest.mark.parametrize(("failover_s", "within_s"), [(0.0, 75), (30.0, 75), (150.0, 150)])
def test_recovered_framework_that_never_subscribes_is_removed(failover_s, within_s):
    scene, _ = named(failover_s)
    scene.answering([0], within_s - 15)
    scene.world.advance(14)
    scene.agents[0].take()
    assert "old" in scene.cluster.frameworks
    scene.world.advance(1)
    assert "SHUTDOWN_FRAMEWORK" in scene.agents[0].orders()
    (task,) = scene.cluster.completed_frameworks["old"].tasks.values()
    assert task.state == pb.TASK_KILLING
    assert task.statuses[-1].message == (
        f"the framework has not subscribed to this master within {within_s} s"
    )
    scene.world.check()


def test_recovered_frameworks_timeout_counts_from_the_first_agent_report():
    scene, info = named(0.0)
    scene.answering([0], 60)
    scene.agents[0].register(frameworks=[info])
    scene.world.advance(15)
    assert "old" not in scene.cluster.frameworks


def test_recovered_framework_that_subscribes_gets_its_own_failover_timeout():
    scene, _ = named(0.0)
    scene.world.advance(70)
    scene.agents[0].pong()
    framework = scene.world.framework("old", id=pb.FrameworkID(value="old"))
    scene.answering([0], 300)
    assert "old" in scene.cluster.frameworks
    framework.disconnect()
    assert "old" not in scene.cluster.frameworks


def test_master_stall_extends_a_recovered_frameworks_timeout():
    scene, _ = named(0.0)
    scene.world.clock.advance(1000)
    scene.world.core.tick(scene.world.clock.now())
    scene.world.advance(74)
    assert "old" in scene.cluster.frameworks
    framework = scene.world.framework("old", id=pb.FrameworkID(value="old"))
    assert framework.kinds() == []


def test_kills_deferred_after_failover_are_cleared_when_the_tasks_agent_reregisters():
    scene = LeaderScene(2)
    framework = scene.world.framework("old", id=pb.FrameworkID(value="old"), failover_timeout=1e6)
    framework.kill("t1", scene.agents[0].id)
    framework.kill("t2")
    assert framework.updates() == []
    tasks = [scene.agents[0].task(name, "old", pb.TASK_RUNNING) for name in ("t1", "t2")]
    scene.agents[0].register(tasks=tasks, frameworks=[framework.info])
    assert scene.agents[0].take() == []
    assert scene.cluster.frameworks["old"].early_kills == {}


# ---- Reconciliation --------------------------------------------------------------------------


MOMENT = pb.TimeInfo(nanoseconds=1_500_000_000 * 10**9)


@pytest.fixture(params=[False, True], ids=["non-PA", "PA"])
def asked(request):
    """Return a world with each kind of agent, a framework, and a function that asks about an
    unknown task.
    """
    world = recovered(
        {
            "agent/expected": agent_record("expected"),
            "agent/away": agent_record("away", unreachable_time=MOMENT),
            "agent/gone": agent_record("gone", gone_time=MOMENT),
        }
    )
    capabilities = [PARTITION_AWARE] if request.param else []
    framework = world.framework(
        id=pb.FrameworkID(value="old"), failover_timeout=1e6, capabilities=capabilities
    )

    def ask(agent_id, state):
        wanted = state if request.param else pb.TASK_LOST
        found = framework.reconcile(("x", agent_id))
        assert [s.state for s in found] == ([wanted] if state is not None else [])
        killed = (framework.kill("x", agent_id), framework.updates())[1]
        assert [s.state for s in killed] == [s.state for s in found]
        return found[0] if found else None

    return world, framework, ask


def test_reconciliation_is_unanswered_while_the_tasks_agent_may_still_reregister(asked):
    world, framework, ask = asked
    ask("expected", None)
    ask("", None)
    assert list(world.cluster.frameworks[framework.id].early_kills) == ["x"]


def test_tasks_on_unreachable_gone_or_unknown_agents_reconcile_during_recovery(asked):
    _, _, ask = asked
    status = ask("away", pb.TASK_UNREACHABLE)
    assert status.unreachable_time == MOMENT
    assert not ask("gone", pb.TASK_GONE_BY_OPERATOR).HasField("unreachable_time")
    ask("nowhere", pb.TASK_UNKNOWN)


def test_reconciliation_is_answered_once_the_recovered_agent_reregisters(asked):
    world, _, ask = asked
    agent = FakeAgent(world, "web1", "cpus:4", {})
    agent.info.CopyFrom(agent_record("expected").info)
    agent.register()
    ask("expected", pb.TASK_GONE)
    ask("", pb.TASK_UNKNOWN)


def test_reconciliation_is_answered_once_the_recovered_agent_is_unreachable(asked):
    world, _, ask = asked
    world.advance(75)
    ask("expected", None)
    world.stored()
    ask("expected", pb.TASK_UNREACHABLE)
    ask("", pb.TASK_UNKNOWN)


def test_reconciliation_is_unanswered_while_the_agent_is_being_admitted(asked):
    world, _, ask = asked
    agent = FakeAgent(world, "web9", "cpus:4", {})
    agent.info.id.value = "stranger"
    agent.register()
    ask("stranger", None)
    world.stored()
    ask("stranger", pb.TASK_GONE)


def test_task_reconciles_as_unreachable_until_its_agents_reregistration_is_persisted(asked):
    world, _, ask = asked
    agent = FakeAgent(world, "web1", "cpus:4", {})
    agent.info.CopyFrom(agent_record("away").info)
    agent.register()
    ask("away", pb.TASK_UNREACHABLE)
    world.stored()
    ask("away", pb.TASK_GONE)


def test_unknown_task_reconciles_immediately_when_the_registry_expects_no_agents():
    world = recovered({})
    framework = world.framework(id=pb.FrameworkID(value="old"), failover_timeout=1e6)
    (status,) = framework.reconcile(("x", ""))
    assert status.state == pb.TASK_LOST
