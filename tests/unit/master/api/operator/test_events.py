"""Operator events: each change is published once and in order, and only while there are
subscribers.
"""

import asyncio

import pytest

from master.api.operator.events import MAX_SUBSCRIBERS, EventPublisher, Subscriber
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

Event = op.Event


class Listener:
    """A subscriber whose snapshot is complete immediately."""

    def __init__(self, events, *, begun=True):
        self.cut = False
        self.subscriber = Subscriber(op.Event.SerializeToString, self._cut)
        events.join(self.subscriber)
        if begun:
            self.subscriber.begin()

    def _cut(self):
        self.cut = True

    def take(self):
        return [Event.FromString(each) for each in self.subscriber.queue.take()]


class Scene:
    def __init__(self):
        self.world = World()
        self.events = EventPublisher(lambda: self.world.cluster)

    def listener(self, **kind):
        return Listener(self.events, **kind)

    def watched(self):
        """Return whether the core publishes events."""
        return self.world.cluster.observer is self.events

    def received(self, listener):
        """Return the types and the events that the listener received since the last call."""
        self.events.flush()
        found = listener.take()
        return [Event.Type.Name(each.type) for each in found], found


@pytest.fixture
async def scene():
    made = Scene()
    yield made
    made.events.end()
    made.world.check()


async def test_no_events_are_published_without_subscribers(scene):
    assert not scene.watched()
    listener = scene.listener()
    assert scene.watched()
    scene.events.leave(listener.subscriber)
    scene.events.leave(listener.subscriber)
    assert not scene.watched()
    scene.world.agent()
    assert scene.received(listener) == ([], [])


async def test_rejected_task_publishes_no_event(scene):
    world = scene.world
    made = world.agent()
    framework = world.framework()
    listener = scene.listener()
    (offer,) = framework.offers()
    framework.launch(offer, world.task("t1", made.id, text="cpus:1000"))
    assert [update.state for update in framework.updates()] == [pb.TASK_ERROR]
    assert scene.received(listener) == ([], [])
    (ended,) = world.cluster.frameworks[framework.id].completed_tasks
    assert ended.state == pb.TASK_ERROR
    assert ended.ended_wall_s is not None


async def test_task_launch_and_state_changes_publish_added_and_updated(scene):
    world = scene.world
    agent = world.agent()
    framework = world.framework()
    listener = scene.listener()
    framework.start("t1")
    kinds, [added] = scene.received(listener)
    assert kinds == ["TASK_ADDED"]
    assert added.task_added.task.task_id.value == "t1"
    assert added.task_added.task.state == pb.TASK_STAGING
    agent.report("t1", pb.TASK_RUNNING, framework)
    kinds, [updated] = scene.received(listener)
    assert kinds == ["TASK_UPDATED"]
    assert updated.task_updated.framework_id.value == framework.id
    assert updated.task_updated.state == updated.task_updated.status.state == pb.TASK_RUNNING
    # A repeated update is not a state change.
    agent.report("t1", pb.TASK_RUNNING, framework)
    assert scene.received(listener)[0] == []
    agent.report("t1", pb.TASK_FINISHED, framework)
    assert scene.received(listener)[0] == ["TASK_UPDATED"]


async def test_agent_events_follow_registration_removal_and_reregistration(scene):
    world = scene.world
    listener = scene.listener()
    agent = world.agent("host1")
    kinds, [added] = scene.received(listener)
    assert kinds == ["AGENT_ADDED"]
    assert added.agent_added.agent.agent_info.hostname == "host1"
    # A broken link publishes nothing: the agent is still registered.
    agent.disconnect()
    assert scene.received(listener)[0] == []
    world.advance(world.cluster.options.agent_timeout_s + 1)
    world.stored()
    kinds, [removed] = scene.received(listener)
    assert kinds == ["AGENT_REMOVED"]
    assert removed.agent_removed.agent_id.value == agent.id
    agent.register()
    world.stored()
    assert scene.received(listener)[0] == ["AGENT_ADDED"]


async def test_unreachable_agent_publishes_agent_removed_and_task_updated(scene):
    world = scene.world
    agent = world.agent()
    aware = [pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.PARTITION_AWARE)]
    framework = world.framework(capabilities=aware)
    framework.start("t1")
    agent.report("t1", pb.TASK_RUNNING, framework)
    listener = scene.listener()
    agent.disconnect()
    world.advance(world.cluster.options.agent_timeout_s + 1)
    world.stored()
    kinds, found = scene.received(listener)
    assert kinds == ["AGENT_REMOVED", "TASK_UPDATED"]
    assert found[1].task_updated.state == pb.TASK_UNREACHABLE


async def test_framework_lifecycle_publishes_added_updated_and_removed(scene):
    world = scene.world
    listener = scene.listener()
    framework = world.framework("it", failover_timeout=60.0)
    kinds, [added] = scene.received(listener)
    assert kinds == ["FRAMEWORK_ADDED"]
    shown = added.framework_added.framework
    assert (shown.framework_info.name, shown.connected) == ("it", True)
    framework.disconnect()
    kinds, [updated] = scene.received(listener)
    assert kinds == ["FRAMEWORK_UPDATED"]
    assert updated.framework_updated.framework.connected is False
    world.core.teardown(framework.id, world.clock.now())
    kinds, [removed] = scene.received(listener)
    assert kinds == ["FRAMEWORK_REMOVED"]
    assert removed.framework_removed.framework_info.id.value == framework.id


async def test_existing_agents_and_frameworks_are_not_published_as_added(scene):
    world = scene.world
    agent = world.agent()
    framework = world.framework()
    listener = scene.listener()
    world.cluster.publish_agent(world.cluster.agents[agent.id], world.clock.now())
    world.cluster.publish_framework(world.cluster.frameworks[framework.id], world.clock.now())
    assert scene.received(listener)[0] == []


async def test_operator_events_during_the_state_snapshot_are_delivered_after_the_snapshot(scene):
    listener = scene.listener(begun=False)
    scene.world.agent()
    assert scene.received(listener)[0] == []
    snapshot = Event(type=Event.SUBSCRIBED).SerializeToString()
    listener.subscriber.begin(snapshot)
    assert scene.received(listener)[0] == ["SUBSCRIBED", "AGENT_ADDED"]
    scene.world.agent()
    assert scene.received(listener)[0] == ["AGENT_ADDED"]


async def test_operator_events_are_flushed_on_the_next_loop_iteration(scene):
    listener = scene.listener()
    scene.world.agent()
    assert listener.take() == []
    await asyncio.sleep(0)
    assert len(listener.take()) == 1


async def test_oldest_event_subscriber_is_evicted_at_the_limit(scene):
    first = scene.listener()
    for _ in range(MAX_SUBSCRIBERS):
        last = scene.listener()
    assert len(scene.events) == MAX_SUBSCRIBERS
    assert "more than 1000" in first.subscriber.queue.closed
    scene.world.agent()
    assert scene.received(last)[0] == ["AGENT_ADDED"]
    assert scene.received(first)[0] == []


async def test_slow_event_subscriber_is_disconnected(scene):
    listener = scene.listener()
    listener.subscriber.queue.max_items = 2
    for _ in range(3):
        scene.world.agent()
    scene.events.flush()
    assert listener.cut


async def test_failure_to_build_one_event_does_not_block_later_events(scene):
    listener = scene.listener()
    scene.events.framework_removed(None)
    scene.world.agent()
    assert scene.received(listener)[0] == ["AGENT_ADDED"]


async def test_event_streams_close_when_the_leader_term_ends(scene):
    listener = scene.listener()
    scene.events.end()
    scene.events.end()
    assert listener.subscriber.queue.closed == "the leadership has ended"
    late = scene.listener()
    assert late.subscriber.queue.closed == "the leadership has ended"
    assert not scene.watched()
