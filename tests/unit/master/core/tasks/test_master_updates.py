"""Status updates that the master generates, and which statuses a task retains."""

import pytest

from master.core.state.records import Framework, Task
from master.core.state.status_history import MAX_STATUSES
from master.core.tasks import master_updates
from mesos_py.base.clock import Now
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World


@pytest.mark.parametrize("aware", [False, True])
def test_partition_aware_states_become_task_lost_without_the_capability(aware):
    framework = Framework("f", pb.FrameworkInfo(), ("*",), Now(0.0, 0.0), partition_aware=aware)
    for state in (pb.TASK_DROPPED, pb.TASK_UNREACHABLE, pb.TASK_GONE, pb.TASK_UNKNOWN):
        expected = state if aware else pb.TASK_LOST
        assert master_updates.for_framework(framework, state) == expected


def test_master_generated_update_is_sent_only_while_the_framework_is_connected():
    world = World()
    framework = world.framework(failover_timeout=60.0)
    record = world.cluster.frameworks[framework.id]
    assert master_updates.send(world.cluster, record, pb.TaskStatus(message="m"))
    (event,) = framework.take()
    assert (event.type, event.update.status.message) == (sched.Event.UPDATE, "m")
    framework.disconnect()
    assert not master_updates.send(world.cluster, record, pb.TaskStatus())


def a_status(state, timestamp=5.0):
    return pb.TaskStatus(state=state, timestamp=timestamp)


def a_task():
    return Task("f", "t", "a", "n", "*", EMPTY)


def test_consecutive_statuses_of_one_state_keep_only_the_newest():
    task = a_task()
    for number, state in enumerate([pb.TASK_RUNNING, pb.TASK_RUNNING, pb.TASK_FINISHED]):
        master_updates.record(World().cluster, task, a_status(state, float(number)), Now(0.0, 9.0))
    assert [(s.state, s.timestamp) for s in task.statuses] == [
        (pb.TASK_RUNNING, 1.0),
        (pb.TASK_FINISHED, 2.0),
    ]
    assert task.ended_wall_s == 2.0


def test_stored_task_status_is_a_copy_without_the_data():
    task = a_task()
    status = pb.TaskStatus(state=pb.TASK_RUNNING, message="m", data=b"secret")
    task.statuses.keep(status)
    (kept,) = task.statuses
    assert kept is not status
    assert kept.message == "m"
    assert not kept.HasField("data")
    assert status.data == b"secret"


def test_task_end_time_defaults_to_the_receive_time():
    task = a_task()
    master_updates.record(World().cluster, task, pb.TaskStatus(state=pb.TASK_FAILED), Now(0.0, 9.0))
    assert task.ended_wall_s == 9.0


def test_status_history_of_a_flapping_task_is_bounded():
    task = a_task()
    master_updates.record(World().cluster, task, a_status(pb.TASK_STARTING), Now(0.0, 0.0))
    for _ in range(100):
        task.statuses.keep(a_status(pb.TASK_RUNNING))
        task.statuses.keep(a_status(pb.TASK_UNREACHABLE))
    assert len(task.statuses) == MAX_STATUSES
    assert task.statuses[0].state == pb.TASK_STARTING
    assert task.statuses[-1].state == pb.TASK_UNREACHABLE
    assert task.ended_wall_s is None


def test_master_generated_task_status_omits_an_empty_agent_id():
    status = master_updates.master_status(
        "t", "", pb.TASK_LOST, pb.TaskStatus.REASON_INVALID_OFFERS, "why", Now(0.0, 7.0)
    )
    assert not status.HasField("agent_id")
    assert status.timestamp == 7.0
    assert status.source == pb.TaskStatus.SOURCE_MASTER
    assert not status.HasField("uuid")


def test_master_generated_task_status_includes_the_agent_id():
    status = master_updates.master_status(
        "t", "a", pb.TASK_LOST, pb.TaskStatus.REASON_AGENT_REMOVED, "why", Now(0.0, 7.0)
    )
    assert status.agent_id.value == "a"
