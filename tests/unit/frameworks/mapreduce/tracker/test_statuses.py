"""Mapping of task statuses to attempt outcomes."""

from __future__ import annotations

import pytest

from frameworks.mapreduce.core.state.effects import Failed, Finished, Killed, Lost, Preempted
from frameworks.mapreduce.model.codec import encode
from frameworks.mapreduce.model.ids import AttemptName
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone
from frameworks.mapreduce.tracker.statuses import attempt_outcome, lacks_result
from mesos_py import TaskState, TaskStatus

MAP = AttemptName("job_1_0001", "map", 0, 0)
REDUCE = AttemptName("job_1_0001", "reduce", 0, 0)


def status(state: str, message: str = "", data: bytes = b"", reason: str = "") -> TaskStatus:
    found = TaskStatus(state=TaskState.Value(f"TASK_{state}"), message=message, data=data)
    if reason:
        found.reason = TaskStatus.Reason.Value(f"REASON_{reason}")
    return found


@pytest.mark.parametrize("state", ["STAGING", "STARTING", "RUNNING", "KILLING"])
def test_non_terminal_task_states_have_no_attempt_outcome(state):
    assert attempt_outcome(MAP, status(state)) is None


@pytest.mark.parametrize(
    "state",
    ["LOST", "DROPPED", "GONE", "GONE_BY_OPERATOR", "UNREACHABLE", "UNKNOWN"],
)
def test_lost_gone_and_unreachable_states_map_to_lost(state):
    assert attempt_outcome(MAP, status(state, "agent\nis gone")) == Lost("agent is gone")


def test_finished_status_is_decoded_as_a_map_or_reduce_result():
    assert attempt_outcome(MAP, status("FINISHED", data=encode(MapDone(part=3)))) == Finished(
        MapDone(part=3)
    )
    assert attempt_outcome(REDUCE, status("FINISHED", data=encode(ReduceDone(part=3)))) == Finished(
        ReduceDone(part=3)
    )
    broken = attempt_outcome(MAP, status("FINISHED", data=b"{"))
    assert isinstance(broken, Failed)
    assert broken.failure.blame == "place"
    assert str(MAP) in broken.failure.message


def test_attempt_failure_cause_comes_from_worker_data_or_else_the_agent_message():
    own = Failure(blame="program", message="ValueError")
    assert attempt_outcome(MAP, status("FAILED", data=encode(own))) == Failed(own)
    found = attempt_outcome(
        MAP, status("FAILED", "used 300 MB", reason="CONTAINER_LIMITATION_MEMORY")
    )
    assert found == Failed(
        Failure(blame="place", message="used 300 MB: container limitation memory")
    )
    broken = attempt_outcome(MAP, status("FAILED", data=b"[]"))
    assert isinstance(broken, Failed)
    assert broken.failure.blame == "place"


def test_time_limit_preemption_and_kill_are_not_failures():
    late = status("FAILED", "time is over", reason="MAX_COMPLETION_TIME_REACHED")
    assert attempt_outcome(MAP, late) == Lost("time is over: max completion time reached")
    taken = status("KILLED", "taken back", reason="CONTAINER_PREEMPTED")
    assert attempt_outcome(MAP, taken) == Preempted("taken back: container preempted")
    assert attempt_outcome(MAP, status("KILLED")) == Killed("task killed")


def test_rejected_launch_is_a_retryable_failure():
    """Cover a worker that has just exited when the offer has no capacity for a new one."""
    short = "resources.cpus: 1 wanted, the offers have 0.9 left"
    assert attempt_outcome(MAP, status("ERROR", short)) == Failed(
        Failure(blame="place", message=f"launch failed: {short}")
    )


@pytest.mark.parametrize("state", ["FINISHED", "FAILED"])
def test_finished_or_failed_status_from_reconciliation_is_flagged_as_missing_its_result(state):
    asked = status(state, reason="RECONCILIATION")
    assert lacks_result(asked)
    asked.uuid = b"u"
    assert not lacks_result(asked)
    assert not lacks_result(status(state, reason="EXECUTOR_TERMINATED"))


@pytest.mark.parametrize("state", ["RUNNING", "KILLED", "LOST", "UNREACHABLE"])
def test_reconciled_running_killed_or_lost_status_is_not_flagged_as_missing_a_result(state):
    assert not lacks_result(status(state, reason="RECONCILIATION"))
