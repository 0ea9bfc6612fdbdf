"""Merging a re-registering agent's state with the master's; the agent's is authoritative."""

import pytest

from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.scenes import ReturningScene

Event = agent_pb2.Event
MULTI_ROLE = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)
ONE = Resources.parse("cpus:1;mem:32")
REREGISTERED = pb.TaskStatus.REASON_AGENT_REREGISTERED
RECONCILIATION = pb.TaskStatus.REASON_RECONCILIATION


@pytest.fixture
def scene():
    made = ReturningScene()
    yield made
    made.world.check()


@pytest.fixture(params=[False, True], ids=["non-PA", "PA"])
def aware(request):
    return request.param


def kinds(events):
    return [Event.Type.Name(event.type) for event in events]


# ---- Back after a moment -------------------------------------------------------------------


def test_running_task_is_unchanged_by_reregistration(scene):
    scene.agent.report("t1", pb.TASK_RUNNING, scene.framework)
    scene.framework.take()
    assert scene.reregister(scene.task(pb.TASK_RUNNING)) == []
    assert scene.updates() == []
    assert scene.record.tasks["t1"].state == pb.TASK_RUNNING
    assert scene.used == ONE


def test_task_that_finished_while_disconnected_frees_its_resources_at_once(scene):
    scene.reregister(scene.task(pb.TASK_FINISHED))
    assert scene.used == EMPTY
    assert scene.record.tasks["t1"].state == pb.TASK_FINISHED
    # The framework learns of it from the update, which the agent resends.
    assert scene.updates() == []


def test_task_missing_from_reregistration_is_reconciled_and_stays_allocated(scene):
    (event,) = scene.reregister(frameworks=[])
    (expected,) = event.reconcile.tasks
    assert (expected.framework_id.value, expected.task_id.value) == (scene.framework.id, "t1")
    assert not expected.partition_aware
    assert scene.used == ONE
    scene.agent.report("t1", pb.TASK_LOST, scene.framework)
    assert scene.used == EMPTY


def test_reconcile_request_carries_the_partition_aware_flag():
    scene = ReturningScene(aware=True)
    (event,) = scene.reregister(frameworks=[])
    assert event.reconcile.tasks[0].partition_aware


def test_reconcile_request_is_repeated_on_each_reregistration(scene):
    for _ in range(2):
        assert kinds(scene.reregister(frameworks=[])) == ["RECONCILE"]


def test_terminal_state_forgotten_by_the_agent_is_sent_by_the_master(scene):
    scene.agent.report("t1", pb.TASK_STARTING, scene.framework, latest=pb.TASK_FINISHED)
    scene.framework.take()
    assert scene.reregister(frameworks=[]) == []
    assert scene.updates() == [("t1", pb.TASK_FINISHED, RECONCILIATION)]
    assert scene.record.tasks == {}


def test_framework_info_changed_while_disconnected_is_sent_on_reregistration(scene):
    old = pb.FrameworkInfo()
    old.CopyFrom(scene.framework.info)
    scene.agent.disconnect()
    scene.framework.info.name = "new name"
    scene.framework.subscribe()
    (event,) = scene.reregister(scene.task(pb.TASK_RUNNING), frameworks=[old])
    assert event.update_framework.framework_info == scene.record.info
    assert scene.reregister(scene.task(pb.TASK_RUNNING), frameworks=[scene.record.info]) == []


def test_older_task_state_in_reregistration_is_ignored(scene):
    scene.agent.report("t1", pb.TASK_RUNNING, scene.framework)
    scene.reregister(scene.task(pb.TASK_STARTING))
    assert scene.record.tasks["t1"].state == pb.TASK_RUNNING


def test_finished_task_reported_running_on_reregistration_returns_to_running(scene):
    """Simulate an agent whose disk is older than its reports: the running task is charged again."""
    scene.agent.report("t1", pb.TASK_FINISHED, scene.framework)
    scene.framework.take()
    assert scene.used == EMPTY
    scene.reregister(scene.task(pb.TASK_RUNNING))
    task = scene.record.tasks["t1"]
    assert (task.state, task.update_state, task.ended_wall_s) == (pb.TASK_RUNNING, None, None)
    assert scene.used == ONE
    assert scene.updates() == [("t1", pb.TASK_RUNNING, REREGISTERED)]
    scene.agent.report("t1", pb.TASK_FINISHED, scene.framework)
    assert scene.used == EMPTY


# ---- Back from unreachable -----------------------------------------------------------------


def test_unreachable_tasks_are_reported_running_when_their_agent_reregisters(aware):
    scene = ReturningScene(aware)
    scene.cut_off()
    scene.reregister(scene.task(pb.TASK_RUNNING))
    assert scene.updates() == [("t1", pb.TASK_RUNNING, REREGISTERED)]
    task = scene.record.tasks["t1"]
    assert (task.state, scene.record.unreachable_tasks) == (pb.TASK_RUNNING, {})
    assert scene.used == ONE
    assert scene.world.cluster.agents[scene.agent.id].unreachable is None


def test_reregistration_update_uses_the_oldest_unacknowledged_state(scene):
    """Leave STARTING unacknowledged, with RUNNING queued behind it on the agent."""
    scene.cut_off()
    waiting = scene.task(
        pb.TASK_RUNNING,
        status_update_state=pb.TASK_STARTING,
        status_update_uuid=b"u" * 16,
    )
    scene.reregister(waiting)
    assert scene.updates() == [("t1", pb.TASK_STARTING, REREGISTERED)]
    assert scene.record.tasks["t1"].update_uuid == b"u" * 16


def test_master_sends_no_update_for_a_task_that_finished_while_unreachable(scene):
    scene.cut_off()
    scene.reregister(scene.task(pb.TASK_FINISHED))
    assert scene.updates() == []
    assert scene.record.tasks["t1"].state == pb.TASK_FINISHED
    uuid = scene.agent.report("t1", pb.TASK_FINISHED, scene.framework)
    scene.framework.acknowledge(scene.agent, "t1", uuid)
    assert [t.state for t in scene.record.completed_tasks] == [pb.TASK_FINISHED]


def test_unreachable_task_missing_from_reregistration_becomes_gone_or_lost(aware):
    scene = ReturningScene(aware)
    scene.cut_off()
    scene.reregister(frameworks=[])
    # A framework that already got TASK_LOST gets no second update.
    expected = [("t1", pb.TASK_GONE, RECONCILIATION)] if aware else []
    assert scene.updates() == expected
    assert scene.record.unreachable_tasks == {}
    (task,) = scene.record.completed_tasks
    assert task.state == (pb.TASK_GONE if aware else pb.TASK_LOST)


def test_unreachable_tasks_of_other_agents_are_left_alone(scene):
    other = scene.world.agent()
    (offer,) = [o for o in scene.framework.offers() if o.agent_id.value == other.id]
    scene.framework.launch(offer, scene.world.task("t2"))
    for agent in (scene.agent, other):
        agent.disconnect()
    scene.world.advance(75)
    scene.reregister(frameworks=[])
    assert list(scene.record.unreachable_tasks) == ["t2"]


def test_pending_kill_of_an_unreachable_task_is_sent_on_reregistration(scene):
    scene.agent.disconnect()
    scene.framework.kill("t1")
    scene.world.advance(75)
    assert kinds(scene.reregister(scene.task(pb.TASK_RUNNING))) == ["KILL_TASK"]


def test_unreachable_task_moved_to_completed_tasks_is_restored_on_reregistration(scene):
    scene.cut_off()
    unreachable = scene.record.unreachable_tasks["t1"]
    scene.world.cluster.complete(scene.record, unreachable, scene.world.clock.now())
    scene.reregister(scene.task(pb.TASK_RUNNING))
    assert scene.record.tasks["t1"] is unreachable
    assert not scene.record.completed_tasks
    assert unreachable.state == pb.TASK_RUNNING
    assert unreachable.launched_wall_s is not None


def test_removed_agent_can_reregister_with_its_tasks(scene):
    scene.agent.call(type=agent_pb2.Call.UNREGISTER)
    scene.framework.take()
    scene.reregister(scene.task(pb.TASK_RUNNING))
    assert scene.updates() == [("t1", pb.TASK_RUNNING, REREGISTERED)]
    assert not scene.record.completed_tasks


# ---- Tasks that were started anew elsewhere ------------------------------------------------


def test_old_copy_of_a_relaunched_task_is_killed_and_charged_until_it_exits(scene):
    scene.agent.call(type=agent_pb2.Call.UNREGISTER)
    other = scene.world.agent()
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.task("t1"))
    other.report("t1", pb.TASK_RUNNING, scene.framework)
    scene.framework.take()
    events = scene.reregister(scene.task(pb.TASK_RUNNING))
    assert kinds(events) == ["KILL_TASK"]
    assert scene.used == ONE
    assert scene.record.tasks["t1"].agent_id == other.id
    # The copy's terminal update is not the task's, so the framework does not get it.
    uuid = scene.agent.report("t1", pb.TASK_KILLED, scene.framework)
    assert scene.used == EMPTY
    assert scene.updates() == []
    assert scene.record.tasks["t1"].state == pb.TASK_RUNNING
    (event,) = scene.agent.take(Event.ACKNOWLEDGE)
    assert event.acknowledge.uuid == uuid


def test_old_copy_is_killed_even_if_the_relaunched_task_is_unreachable(scene):
    scene.agent.call(type=agent_pb2.Call.UNREGISTER)
    other = scene.world.agent()
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.task("t1"))
    other.disconnect()
    scene.world.advance(75)
    assert kinds(scene.reregister(scene.task(pb.TASK_RUNNING))) == ["KILL_TASK"]
    assert scene.record.unreachable_tasks["t1"].agent_id == other.id


def test_finished_old_copy_of_a_relaunched_task_is_not_killed(scene):
    scene.agent.call(type=agent_pb2.Call.UNREGISTER)
    scene.world.agent()
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.task("t1"))
    assert scene.reregister(scene.task(pb.TASK_FINISHED)) == []
    assert scene.used == EMPTY
    assert scene.world.cluster.lingering == {}


def test_old_copy_of_a_relaunched_task_is_adopted_after_the_new_copy_finishes(scene):
    scene.agent.call(type=agent_pb2.Call.UNREGISTER)
    other = scene.world.agent()
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.task("t1"))
    scene.reregister(scene.task(pb.TASK_RUNNING))
    uuid = other.report("t1", pb.TASK_FINISHED, scene.framework)
    scene.framework.acknowledge(other, "t1", uuid)
    assert scene.used == ONE
    scene.reregister(scene.task(pb.TASK_RUNNING))
    assert scene.record.tasks["t1"].agent_id == scene.agent.id
    scene.agent.report("t1", pb.TASK_KILLED, scene.framework)
    assert scene.used == EMPTY


def test_task_that_never_reached_its_agent_is_dropped_and_its_resources_freed(aware):
    """Disconnect between ACCEPT and the agent, so that RUN_TASKS is lost with the stream."""
    scene = ReturningScene(aware)
    scene.agent.disconnect()
    (event,) = scene.reregister(frameworks=[])
    assert event.type == Event.RECONCILE
    state = pb.TASK_DROPPED if aware else pb.TASK_LOST
    uuid = scene.agent.report("t1", state, scene.framework, reason=RECONCILIATION)
    assert scene.updates() == [("t1", state, RECONCILIATION)]
    scene.framework.acknowledge(scene.agent, "t1", uuid)
    assert scene.record.tasks == {}
    assert scene.used == EMPTY
