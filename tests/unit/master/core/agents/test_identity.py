"""Test how a leader detects an empty, outdated or foreign registry, and what it then withholds."""

import pytest

from master.core.agents import identity, maintenance
from master.core.agents.recovery import findings
from mesos_py.base.cluster_ids import drill_id
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Call, Event
from mesos_py.v1.registry_pb2 import Position
from tests.kit.job_world.rewinds import RewindWorld
from tests.kit.job_world.world import batch, service

pytestmark = pytest.mark.long

FOREIGN = Position(cluster_id="other", mark=1)
FROM_A_COPY = Position(cluster_id="m0", mark=2**62)


class Visitor:
    """An agent that registers once, with a task of a framework that never subscribes."""

    def __init__(self, world, name, position, epoch=0):
        self.events, self.link = [], world.connect(self)
        cpus = Resources.of(cpus=1).to_proto()
        info = pb.AgentInfo(hostname=name, id={"value": name}, resources=cpus)
        call = Call.Register(agent_info=info, position=position, epoch=epoch)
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


def test_agent_without_a_position_is_admitted_and_gets_no_new_event(world):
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


def restart(world):
    world.memory = world.identity.position or world.memory
    world.fail_over()


def test_agent_from_a_copy_is_refused_while_another_agent_agrees(world):
    for _ in range(3):
        [event] = Visitor(world, "spare", FROM_A_COPY, epoch=9).events

    assert "only this agent has seen" in event.refused.message
    assert (event.refused.final, event.refused.shut_down) == (False, False)
    world.deploy(service())
    assert world.alive()


@pytest.mark.parametrize("away_s", [1, 100])
@pytest.mark.parametrize("restarts", [False, True])
def test_agreeing_agent_ends_the_suspicion_of_an_agent_that_came_first(world, restarts, away_s):
    world.deploy(service())
    [task] = world.alive()
    world.hosts["h0"].partition()
    restart(world)
    assert Visitor(world, "spare", FROM_A_COPY).types == [Event.REFUSED]
    world.run_for(away_s)
    if restarts:
        restart(world)
    assert Visitor(world, "stray", FOREIGN).types == [Event.REFUSED]
    assert "until another agent agrees" in world.identity.warning

    world.hosts["h0"].heal()
    world.run_for(5)
    Visitor(world, "spare", FROM_A_COPY)
    world.deploy(service("second"))
    assert world.alive() == world.launches()
    assert (task.alive, len(world.alive())) == (True, 2)

    restart(world)
    assert not world.identity.is_suspect


def test_agents_that_come_from_copies_at_different_times_do_not_add_up(world):
    Visitor(world, "first", FROM_A_COPY)
    world.run_for(60)
    Visitor(world, "second", FROM_A_COPY)

    assert not world.identity.is_suspect


def test_own_agent_with_another_cluster_id_does_not_outvote_an_agreeing_agent(world):
    Visitor(world, "spare", Position())
    world.run_for(1)
    Visitor(world, "spare", FOREIGN)

    assert not world.identity.is_suspect


def rolled_back():
    """Return a world whose registry lacks a service. All agents are away, and h0 missed it too."""
    world = RewindWorld(3)
    world.hosts["h0"].partition()
    snapshot = world.snapshot()
    world.deploy(service(instances=2, max_per={"hostname": 1}))
    world.set_role("lost", weight=2)
    world.run_for(2)
    for host in world.hosts.values():
        host.partition()
    world.replace_registry(snapshot, run_s=1)
    return world


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("order", ["012", "102", "120"])
def test_two_agents_reveal_a_rollback_although_a_third_agrees(order, restarts):
    world = rolled_back()
    for number in order:
        world.hosts[f"h{number}"].heal()
        world.run_for(5)
        if restarts:
            restart(world)
    world.run_for(600)

    assert world.identity.is_confirmed
    assert (len(world.core.cluster.agents), len(world.alive())) == (3, 2)


def test_new_agent_does_not_refute_a_rollback_and_accept_admits_the_only_witness():
    world = rolled_back()
    world.hosts["h1"].heal()
    world.run_for(5)
    world.add_host()
    world.run_for(600)
    assert world.identity.is_suspect

    world.accept()

    assert world.core.cluster.agents[world.hosts["h1"].id].connected
    assert len(world.alive()) == 2


@pytest.mark.parametrize("is_restored", [False, True])
def test_any_number_of_agents_from_a_drill_are_refused(world, is_restored):
    if is_restored:
        world.restore(world.snapshot(), run_s=1)
    position = Position(cluster_id=drill_id("m0", "1"), mark=1)
    for name in ("a", "b", "c", world.hosts["h0"].id):
        [event] = Visitor(world, name, position).events
        assert "belongs to cluster m0+drill-1" in event.refused.message

    assert not world.identity.is_suspect


def test_drill_refuses_the_original_agents_and_runs_only_the_jobs_that_are_started(world):
    world.deploy(service(replace_after="never"))
    world.apply(batch("nightly", schedule={"every": "1m"}))
    world.apply(batch("unfinished", command="forever", instances=3, parallel=1))
    world.run_for(5)
    before = world.alive()

    world.restore_as_new_cluster(world.snapshot())
    spare = world.add_host()
    world.run_for(300)
    assert list(world.core.cluster.agents) == [spare.id]
    assert world.launches() == world.alive() == before

    world.post("web", "start")
    world.run_for(10)
    restart(world)
    world.run_for(60)
    assert [each.host for each in world.alive() if each not in before] == [spare]
