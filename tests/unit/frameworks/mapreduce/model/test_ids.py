"""Names of jobs, tasks and attempts."""

import pytest

from frameworks.mapreduce.model import ids
from frameworks.mapreduce.model.ids import AttemptName
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue

JOB = "job_20261128141500_0001"


def test_mapreduce_ids_use_the_hadoop_format():
    assert ids.job_id("20261128141500", 1) == JOB
    assert ids.task_id(JOB, "map", 7) == "task_20261128141500_0001_m_000007"
    attempt = AttemptName(JOB, "reduce", 7, 2)
    assert str(attempt) == "attempt_20261128141500_0001_r_000007_2"
    assert attempt.task_id == "task_20261128141500_0001_r_000007"


@pytest.mark.parametrize("number", [1, 9999, 10_000, 123_456])
def test_job_and_attempt_ids_round_trip(number):
    job = ids.job_id("1", number)
    attempt = AttemptName(job, "map", number, 12)
    assert ids.checked_job_id("job", job) == job
    assert ids.parse_attempt(str(attempt)) == attempt
    # The attempt id is also the task id in the cluster.
    assert check_id("task_id", str(attempt)) == str(attempt)


@pytest.mark.parametrize(
    "text",
    [
        "",
        JOB,
        "attempt_1_0001_m_000007",
        "attempt_1_0001_x_000007_0",
        "attempt_1_0001_m_000007_0/..",
        "attempt_1_0001_m_000007_0\n",
        " attempt_1_0001_m_000007_0",
        f"attempt_{'9' * 30}_0001_m_000007_0",
    ],
)
def test_parse_attempt_returns_none_for_invalid_ids(text):
    assert ids.parse_attempt(text) is None


@pytest.mark.parametrize("text", ["", "job_1_1", "job_1_0001/..", "../job_1_0001", "job_1_0001\n"])
def test_invalid_job_id_is_rejected_with_the_field_name(text):
    with pytest.raises(InvalidValue) as caught:
        ids.checked_job_id("JOB", text)
    assert caught.value.field == "JOB"
