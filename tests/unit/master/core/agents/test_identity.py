"""Test how a leader detects an empty, outdated or foreign registry, and what it then withholds."""

import pytest

from master.core.agents import identity, maintenance
from master.core.agents.recovery import findings
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Call, Event
from mesos_py.v1.registry_pb2 import Position
from tests.kit.job_world.rewinds import RewindWorld
from tests.kit.job_world.world import service

pytestmark = pytest.mark.long

FOREIGN = Position(cluster_id="other", mark=1)


class Visitor:
    """An agent that registers once, with a task of a framework that never subscribes."""

    def __init__(self, world, name, position):
        self.events, self.link = [], world.connect(self)
        cpus = Resources.of(cpus=1).to_proto()
        info = pb.AgentInfo(hostname=name, id={"value": name}, resources=cpus)
        call = Call.Register(agent_info=info, position=position)
        framework = call.frameworks.add(id={"value": "f"}, name="f", user="nobody")
        call.tasks.add(
            task_id={"value": name},
            framework_id=framework.id,
            agent_id=info.id,
            state=pb.TASK_RUNNING,
            resources=cpus,
        )
        world.agent_call(self.link, Call(type=Call.REGISTER, register=call))

    def receive(self, event):
        self.events.append(event)

    def closed(self, reason):
        self.link = None

    @property
    def types(self):
        return [each.type for each in self.events]


@pytest.fixture
def world():
    return RewindWorld(1)


def test_failovers_with_a_wrong_clock_raise_no_suspicion(world):
    for number in range(identity.MAX_TERMS + 2):
        world.start_wall_s += 1000 if number % 3 else -5000
        world.memory = world.memory or world.identity.position
        world.fail_over()
        world.run_for(4)

    assert not world.identity.is_suspect


def test_empty_registry_stays_suspect_across_a_failover_until_it_is_accepted(world):
    world.replace_registry()
    world.hosts["h0"].partition()
    world.fail_over()
    assert "it was empty, but agent h0 belongs to cluster m0" in findings(world.core.cluster)[0]

    world.accept()
    world.fail_over()
    world.hosts["h0"].heal()
    world.run_for(30)

    assert findings(world.core.cluster) == []


def test_old_snapshot_is_detected_after_it_has_had_more_terms_and_changes(world):
    snapshot = world.snapshot()
    world.set_role("lost", weight=2)
    world.run_for(2)
    world.hosts["h0"].partition()
    world.replace_registry(snapshot)
    for number in range(5):
        world.set_role(f"new{number}", weight=2)
        world.run_for(2)
        world.fail_over()

    world.hosts["h0"].heal()
    world.run_for(1)

    assert "older than the registry that agent h0 has seen" in world.identity.warning


@pytest.mark.parametrize("is_empty", [False, True])
def test_master_detects_a_loss_without_agents_and_a_restore_ends_the_suspicion(is_empty):
    world = RewindWorld(0)
    snapshot = world.snapshot()
    world.fail_over()
    world.memory = world.identity.position

    world.replace_registry(({}, {}) if is_empty else snapshot)
    assert world.identity.is_suspect

    world.restore(snapshot)
    world.fail_over()
    assert not world.identity.is_suspect


def test_return_of_the_right_registry_ends_the_suspicion(world):
    right = world.snapshot()
    world.replace_registry()
    world.memory = world.identity.position

    world.replace_registry(right)

    assert not world.identity.is_suspect


def test_accept_changes_nothing_on_a_healthy_cluster(world):
    before = world.snapshot()
    world.accept()
    assert world.snapshot() == before


def test_stray_agent_is_refused_and_does_not_freeze_the_cluster(world):
    world.hosts["h0"].partition()
    world.run_for(60)
    for _ in range(3):
        [event] = Visitor(world, "stray", FOREIGN).events

    assert "belongs to cluster other" in event.refused.message
    assert not (event.refused.final)
    assert not (event.refused.shut_down)
    assert not (world.identity.is_suspect)


def test_majority_of_foreign_agents_makes_the_registry_suspect(world):
    world.fail_over()
    Visitor(world, "first", FOREIGN)
    Visitor(world, "second", FOREIGN)

    assert "it belongs to cluster m0, but agent second" in world.identity.warning


def test_agent_of_an_older_release_is_admitted_and_gets_no_new_event(world):
    agent = Visitor(world, "old", None)
    world.run_for(5)

    assert agent.types == [Event.REGISTERED]


def test_failover_timeout_of_a_framework_waits_until_the_registry_is_accepted():
    world = RewindWorld(0)
    agent = Visitor(world, "a", FOREIGN)
    world.run_for(600)
    assert agent.types == [Event.REGISTERED]
    assert not agent.events[0].registered.HasField("position")

    world.accept()

    assert Event.SHUTDOWN_FRAMEWORK in agent.types


def test_kill_is_withheld_until_the_registry_is_accepted(world):
    world.deploy(service())
    world.replace_registry()
    world.teardown(next(iter(world.core.cluster.frameworks)))
    world.run_for(60)
    assert world.alive()

    world.accept()

    assert not world.alive()


@pytest.mark.parametrize("deadline_s", [None, 10])
@pytest.mark.parametrize("accepts", [False, True])
def test_drain_that_has_ended_since_the_snapshot_kills_nothing(world, accepts, deadline_s):
    world.deploy(service())
    world.drain(world.hosts["h0"], deadline_s)
    snapshot = world.snapshot()
    world.reactivate(world.hosts["h0"])
    world.run_for(60)
    [task] = world.alive()

    (world.replace_registry if accepts else world.restore)(snapshot)
    world.accept()

    assert world.alive() == [task]


def test_maintenance_that_has_ended_since_the_backup_shuts_down_no_agent(world):
    world.schedule_maintenance(world.hosts["h0"])
    world._operate(maintenance.start, [pb.MachineID(hostname="h0")])
    position = world.identity.position
    world.restore(world.snapshot())

    [event] = Visitor(world, "h0", position).events

    assert "down for maintenance" in event.refused.message
    assert not (event.refused.final)
    assert not (event.refused.shut_down)
