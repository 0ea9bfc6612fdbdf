import pytest

from mesos_py import (
    TASK_DROPPED,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_GONE,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    TASK_UNREACHABLE,
    TaskStatus,
)
from mesos_py.scheduler.outcomes import describe_status, has_ended, is_fault


@pytest.mark.parametrize(
    ("state", "ended", "fault"),
    [
        (TASK_FINISHED, True, True),
        (TASK_FAILED, True, True),
        (TASK_KILLED, True, True),
        (TASK_LOST, True, False),
        (TASK_GONE, True, False),
        (TASK_DROPPED, True, False),
        (TASK_UNREACHABLE, True, False),
    ],
)
def test_terminal_state_is_the_tasks_fault_unless_the_cluster_lost_the_task(state, ended, fault):
    status = TaskStatus(state=state)
    assert (has_ended(status), is_fault(status)) == (ended, fault)


def test_has_ended_is_false_for_a_running_task():
    assert not has_ended(TaskStatus(state=TASK_RUNNING))


def test_command_failure_is_the_tasks_fault_but_agent_draining_is_not():
    drained = TaskStatus(state=TASK_FAILED, reason=TaskStatus.REASON_AGENT_DRAINING)
    own = TaskStatus(state=TASK_FAILED, reason=TaskStatus.REASON_COMMAND_EXECUTOR_FAILED)
    assert not is_fault(drained)
    assert is_fault(own)


@pytest.mark.parametrize(("message", "words"), [("", "failed"), ("it is\n so", "failed: it is so")])
def test_status_description_is_a_single_line(message, words):
    assert describe_status(TaskStatus(state=TASK_FAILED, message=message)) == words
