"""Marking agents unreachable: persisted before anyone is notified, and rate-limited."""

import itertools

import pytest

from master.core.state.cluster import Options
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command
from tests.kit.master.core import World
from tests.kit.master.scenes import PARTITION_AWARE

Event = agent_pb2.Event


class Scene:
    """An agent with a running task, and the task's framework."""

    def __init__(self, **options):
        self.world = World(Options(durable=True, **options), epoch=1)
        self.agent = self.world.agent()
        self.framework = self.world.framework(failover_timeout=1e6, capabilities=[PARTITION_AWARE])
        self.framework.start("t1")
        self.uuid = self.agent.report("t1", pb.TASK_RUNNING, self.framework)
        self.framework.acknowledge(self.agent, "t1", self.uuid)
        self.framework.take()
        self.agent.take()

    @property
    def record(self):
        return reg.Agent.FromString(self.world.records[f"agent/{self.agent.id}"])

    @property
    def row(self):
        return self.world.cluster.agents[self.agent.id]

    def reregister(self):
        """Register the agent with its task and return the event types that it gets immediately."""
        task = self.agent.task("t1", self.framework, pb.TASK_RUNNING)
        events = self.agent.register(tasks=[task], frameworks=[self.framework.info])
        return [Event.Type.Name(event.type) for event in events]

    def reported(self):
        """Return the task states that the framework received since the last call."""
        return [pb.TaskState.Name(status.state) for status in self.framework.updates()]

    def state(self):
        (status,) = self.framework.reconcile(("t1", self.agent.id))
        return pb.TaskState.Name(status.state)


def silence(scene):
    """Let the agent miss its pings while its link stays open."""
    scene.world.advance(15 * 6)


# ---- One ---------------------------------------------------------------------------------


def test_frameworks_are_notified_only_after_the_unreachable_mark_is_persisted():
    scene = Scene()
    scene.agent.disconnect()
    scene.world.advance(75)
    assert scene.reported() == []
    assert scene.state() == "TASK_RUNNING"
    since = scene.world.clock.wall_s
    scene.world.advance(5)
    scene.world.stored()
    assert scene.record.unreachable_time.nanoseconds == int(since * 1e9)
    failure, update = scene.framework.take()
    assert failure.type == sched.Event.FAILURE
    assert update.update.status.state == pb.TASK_UNREACHABLE
    assert update.update.status.unreachable_time.nanoseconds == int(since * 1e9)
    scene.world.check()


def test_launch_refused_during_a_partition_ends_as_dropped_and_never_as_gone():
    world = World()
    agent, framework = world.agent(), world.framework(capabilities=[PARTITION_AWARE])
    framework.start("t")
    host = AgentWorld()
    host.framework.CopyFrom(framework.info)
    host.core.state.unhealthy = "the disk is full"
    host.run(command("t"))
    agent.disconnect()
    world.advance(80)
    assert [each.state for each in framework.updates()] == [pb.TASK_UNREACHABLE]

    report = host.core.register_call("v", 1).register
    agent.register(tasks=report.tasks, frameworks=report.frameworks)

    assert framework.updates() == []
    assert [each.state for each in framework.reconcile(("t", agent.id))] == [pb.TASK_DROPPED]
    framework.acknowledge(agent, "t", host.last("t").uuid)
    (task,) = world.cluster.frameworks[framework.id].completed_tasks
    assert "the disk is full" in task.statuses[-1].message
    assert world.cluster.counters["launches_returned"] == 1
    world.check()


def test_unreachable_mark_is_cleared_before_registered_is_sent():
    scene = Scene()
    scene.agent.disconnect()
    scene.world.advance(75)
    scene.world.stored()
    scene.framework.take()
    assert scene.reregister() == []
    # It still counts as unreachable until the write completes.
    assert scene.state() == "TASK_UNREACHABLE"
    scene.world.stored()
    assert [Event.Type.Name(e.type) for e in scene.agent.take_registration()] == ["REGISTERED"]
    assert not scene.record.HasField("unreachable_time")
    assert scene.reported() == ["TASK_RUNNING"]
    scene.world.check()


def test_agent_disconnecting_again_during_readmission_stays_unreachable():
    scene = Scene()
    scene.agent.disconnect()
    scene.world.advance(75)
    scene.world.stored()
    marked = scene.record
    scene.framework.take()
    scene.reregister()
    scene.agent.disconnect()
    scene.world.stored()
    assert scene.record == marked
    assert scene.reported() == []
    assert scene.state() == "TASK_UNREACHABLE"
    assert list(scene.world.cluster.unreachable) == [scene.agent.id]
    scene.world.check()


def test_agent_reregistering_while_being_marked_unreachable_causes_no_task_updates():
    scene = Scene()
    scene.agent.disconnect()
    scene.world.advance(75)
    assert scene.reregister() == []
    scene.world.stored()
    assert [Event.Type.Name(e.type) for e in scene.agent.take_registration()] == ["REGISTERED"]
    assert not scene.record.HasField("unreachable_time")
    assert scene.reported() == []
    assert scene.state() == "TASK_RUNNING"
    assert scene.world.cluster.counters["agents_unreachable"] == 0
    scene.world.check()


def test_agent_that_flaps_while_being_marked_unreachable_gets_a_new_timeout():
    scene = Scene()
    scene.agent.disconnect()
    scene.world.advance(75)
    scene.reregister()
    scene.agent.disconnect()
    scene.world.stored()
    scene.world.advance(74)
    scene.world.stored()
    assert scene.reported() == []
    scene.world.advance(1)
    scene.world.stored()
    assert scene.reported() == ["TASK_UNREACHABLE"]
    scene.world.check()


def test_unresponsive_agent_that_pongs_while_being_marked_unreachable_is_kept():
    scene = Scene()
    silence(scene)
    assert scene.world.outbox.writes
    scene.agent.pong()
    scene.world.stored()
    assert scene.row.connected
    assert not scene.record.HasField("unreachable_time")
    assert scene.reported() == []
    scene.framework.call(type=sched.Call.REVIVE)
    offers = scene.framework.offers()
    assert [offer.agent_id.value for offer in offers] == [scene.agent.id]
    scene.world.check()


def test_unresponsive_agent_is_not_offered_and_is_disconnected_once_marked_unreachable():
    scene = Scene()
    offers = scene.framework.offers()
    assert offers
    scene.world.advance(15 * 5 + 10)
    scene.framework.take()
    scene.world.advance(5)
    assert scene.agent.link not in scene.world.outbox.closed
    assert scene.framework.offers() == []
    scene.world.stored()
    assert "pings went unanswered" in scene.world.outbox.closed[scene.agent.link]
    assert scene.reported() == ["TASK_UNREACHABLE"]


# Agent steps in any order relative to registry writes: the frameworks, the registry and the master
# always end up agreeing.
STEPS = ("back", "vanish", "stored", "wait", "pong")


@pytest.mark.long
@pytest.mark.parametrize("first", STEPS)
@pytest.mark.extended
def test_scheduler_registry_and_master_agree_on_agent_reachability_in_any_event_order(first):
    for others in itertools.product(STEPS, repeat=3):
        _play((first, *others))


def _play(steps):
    scene = Scene()
    scene.agent.disconnect()
    scene.world.advance(75)
    last = ""
    for step in steps:
        match step:
            case "back":
                scene.reregister()
            case "vanish":
                scene.agent.disconnect()
            case "stored":
                scene.world.stored()
            case "wait":
                scene.world.advance(80)
            case "pong" if scene.row.link == scene.agent.link:
                scene.agent.pong()
        scene.world.check()
        last = (scene.reported() or [last])[-1]
    scene.world.stored()
    last = (scene.reported() or [last])[-1]
    away = scene.row.unreachable is not None
    assert scene.record.HasField("unreachable_time") == away, steps
    assert (last == "TASK_UNREACHABLE") == away, steps
    scene.reregister()
    scene.world.stored()
    assert scene.state() == "TASK_RUNNING", steps
    assert not scene.record.HasField("unreachable_time"), steps
    assert scene.row.connected, steps
    assert not scene.row.leaving, steps
    scene.world.check()


# ---- Many ------------------------------------------------------------------------------------


def limited(**options):
    """Return four agents, of which one per ten minutes may be marked unreachable."""
    world = World(Options(removal_limit=1, removal_per_s=600.0, **options), epoch=1)
    return world, [world.agent(f"h{n}") for n in range(4)]


def lost(world):
    return world.cluster.counters["agents_unreachable"]


def answering(world, agents, seconds):
    """Advance time while these agents answer their pings."""
    for _ in range(int(seconds / 15)):
        world.advance(15)
        for agent in agents:
            agent.pong()


def test_without_a_rate_limit_all_agents_are_marked_unreachable_together():
    world = World()
    for agent in [world.agent(f"h{n}") for n in range(4)]:
        agent.disconnect()
    world.advance(75)
    assert lost(world) == 4


def test_rate_limit_marks_agents_unreachable_one_at_a_time():
    world, known = limited()
    for agent in known:
        agent.disconnect()
    world.advance(75)
    assert lost(world) == 1
    world.advance(599)
    assert lost(world) == 1
    world.advance(1)
    assert lost(world) == 2
    world.advance(1200)
    assert lost(world) == 4
    assert len(world.cluster.removals) == 0
    world.advance(2)
    assert world.core.next_deadline_s() is None
    world.check()


def test_reregistering_agent_leaves_the_removal_queue():
    world, known = limited()
    for agent in known:
        agent.disconnect()
    world.advance(75)
    for agent in known[1:]:
        agent.register()
    assert len(world.cluster.removals) == 0
    answering(world, known[1:], 1500)
    assert lost(world) == 1


def test_agent_that_pongs_leaves_the_removal_queue_and_is_offered_again():
    world, (first, second, *others) = limited()
    answering(world, others, 90)
    assert lost(world) == 1
    assert first.link in world.outbox.closed
    assert second.id in world.cluster.removals
    framework = world.framework()
    assert {o.agent_id.value for o in framework.offers()} == {agent.id for agent in others}
    assert second.take(Event.PING)
    second.pong()
    assert second.id not in world.cluster.removals
    assert [o.agent_id.value for o in framework.offers()] == [second.id]
    answering(world, (second, *others), 900)
    assert lost(world) == 1


def test_queued_agent_that_disconnects_stays_in_the_removal_queue():
    world, (first, second, *_) = limited()
    first.disconnect()
    world.advance(75)
    world.advance(15)
    second.disconnect()
    assert second.id in world.cluster.removals
    world.advance(700)
    assert lost(world) == 2


def test_agent_queued_for_removal_that_unregisters_is_removed():
    world, (first, second, *_) = limited()
    first.disconnect()
    world.advance(90)
    assert second.id in world.cluster.removals
    second.call(type=agent_pb2.Call.UNREGISTER)
    assert second.id not in world.cluster.removals
    assert second.id not in world.cluster.agents


@pytest.mark.parametrize("stall_s", [30.0, 3000.0])
def test_master_stall_gives_agents_queued_for_removal_time_to_reregister(stall_s):
    world, known = limited()
    for agent in known:
        agent.disconnect()
    world.advance(75)
    assert lost(world) == 1
    world.clock.advance(590 + stall_s)
    world.core.tick(world.clock.now())
    assert lost(world) == 1
    world.advance(74)
    assert lost(world) == 1
    for agent in known[1:]:
        agent.register()
    answering(world, known[1:], 1500)
    assert lost(world) == 1
