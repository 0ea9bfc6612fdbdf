"""The status history of a task."""

from master.core.state.status_history import MAX_STATUSES, StatusHistory
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING, TASK_STARTING, TASK_UNREACHABLE
from mesos_py.v1 import types_pb2 as pb

HEALTH = pb.TaskStatus.REASON_TASK_HEALTH_CHECK_STATUS_UPDATED


def kept(*statuses: pb.TaskStatus) -> list[pb.TaskStatus]:
    made = StatusHistory()
    for each in statuses:
        made.keep(each)
    return list(made)


def status(state, message="", **more) -> pb.TaskStatus:
    return pb.TaskStatus(state=state, message=message, **more)


def test_newest_task_status_per_state_is_kept_without_its_data():
    starting, first = status(TASK_STARTING), status(TASK_RUNNING, "a", data=b"x")
    second = status(TASK_RUNNING, "b", data=b"y")
    assert kept(starting, first, second) == [starting, status(TASK_RUNNING, "b")]


def test_health_updates_do_not_replace_the_first_running_status():
    running = status(TASK_RUNNING, timestamp=1)
    ill = status(TASK_RUNNING, reason=HEALTH, healthy=False, timestamp=2)
    well = status(TASK_RUNNING, reason=HEALTH, healthy=True, timestamp=3)
    ended = status(TASK_FINISHED)
    assert kept(running, ill, well, ended) == [running, well, ended]


def test_flapping_task_history_is_bounded_and_keeps_first_and_last():
    states = [TASK_RUNNING, TASK_UNREACHABLE] * 50
    found = kept(*(status(state, str(n)) for n, state in enumerate(states)))
    assert len(found) == MAX_STATUSES
    assert [found[0].message, found[-1].message] == ["0", "99"]
