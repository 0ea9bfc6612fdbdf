"""Retry decisions and backoff."""

import math

import pytest

import mesos_py
from mesos_py import Backoff, InvalidValue, Retry, RetryPolicy, TaskStatus


def status(state, reason=None, **fields):
    reason = reason and f"REASON_{reason}"
    return TaskStatus(state=getattr(mesos_py, f"TASK_{state}"), reason=reason, **fields)


FREE, COUNTED = Retry(1, 0.0), Retry(2, 1.0)


@pytest.mark.parametrize(
    ("update", "plain", "restartable"),
    [
        (status("RUNNING"), None, None),
        (status("FINISHED", "AGENT_DRAINING"), None, None),
        (status("ERROR", "TASK_INVALID"), None, None),
        (status("KILLED"), None, None),
        (status("KILLED", healthy=True), None, None),
        (status("KILLED", healthy=False), COUNTED, COUNTED),
        (status("FAILED"), COUNTED, COUNTED),
        (status("FAILED", "MAX_COMPLETION_TIME_REACHED"), COUNTED, COUNTED),
        (status("KILLED", "CONTAINER_PREEMPTED"), FREE, FREE),
        (status("LOST", "INVALID_OFFERS"), FREE, FREE),
        (status("DROPPED", "INVALID_OFFERS"), FREE, FREE),
        (status("LOST", "AGENT_REMOVED"), COUNTED, FREE),
        (status("LOST", "CONTAINER_LAUNCH_FAILED"), COUNTED, FREE),
        (status("UNREACHABLE"), COUNTED, FREE),
        (status("KILLED", "AGENT_DRAINING"), FREE, FREE),
    ],
)
def test_retry_policy_decides_by_task_state_and_reason(update, plain, restartable):
    assert RetryPolicy(2).after(update, 1) == plain
    assert RetryPolicy(2, restartable=True).after(update, 1) == restartable


@pytest.mark.parametrize("state", ["LOST", "DROPPED"])
@pytest.mark.parametrize(
    "fields",
    [
        {"reason": "CONTAINER_LAUNCH_FAILED", "not_on_agent": True, "source": "SOURCE_MASTER"},
        {"reason": "CONTAINER_LAUNCH_FAILED", "not_on_agent": True, "source": "SOURCE_AGENT"},
        {"reason": "AGENT_DRAINING", "source": "SOURCE_AGENT"},
        {"reason": "AGENT_REMOVED", "source": "SOURCE_AGENT"},
    ],
)
def test_launch_handed_back_by_its_agent_is_repeated_without_retries(state, fields):
    assert RetryPolicy().after(status(state, **fields), 0) == Retry(0, 0.0)


@pytest.mark.parametrize(
    "update",
    [
        status("KILLED", "AGENT_DRAINING"),
        status("FAILED", "AGENT_DRAINING"),
        status("GONE_BY_OPERATOR", "AGENT_DRAINING"),
        status("LOST", "AGENT_REMOVED", machine_down=True),
    ],
)
def test_maintenance_uses_no_retry_and_reruns_no_task_without_retries(update):
    assert RetryPolicy(1).after(update, 1) == FREE
    assert RetryPolicy(0).after(update, 0) is None


def test_retry_delay_doubles_up_to_its_limit_until_the_retries_are_used_up():
    policy = RetryPolicy(5, first_delay_s=1, max_delay_s=5)
    decisions = [policy.after(status("FAILED"), failures) for failures in range(6)]
    assert decisions == [Retry(1, 1), Retry(2, 2), Retry(3, 4), Retry(4, 5), Retry(5, 5), None]


def test_retry_delay_does_not_overflow_after_many_failures():
    assert RetryPolicy(10**6).after(status("FAILED"), 5000) == Retry(5001, 60)


@pytest.mark.parametrize(
    "answer",
    [
        status("LOST", "RECONCILIATION", not_on_agent=True, message="reworded"),
        status("GONE", "RECONCILIATION", not_on_agent=True),
    ],
)
def test_task_missing_from_its_agent_costs_no_retry_only_if_it_never_ran(answer):
    assert RetryPolicy().after(answer, 0, ran=False) == Retry(0, 0.0)
    assert RetryPolicy().after(answer, 0, ran=True) is None


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("retries", -1),
        ("retries", 1.5),
        ("first_delay_s", "1"),
        ("first_delay_s", 61),
        ("max_delay_s", math.nan),
    ],
)
def test_invalid_retry_policy_error_names_the_field(field, value):
    with pytest.raises(InvalidValue, match=f"^{field}"):
        RetryPolicy(**{field: value})


def test_backoff_doubles_and_resets_after_a_quiet_period():
    backoff, ends = Backoff(1, 4), []
    for now_s in (0, 1, 3, 7, 100):
        backoff.failed(now_s)
        ends.append(backoff.until_s)
    assert ends == [1, 3, 7, 11, 101]
