"""Relaunching a job whose proxy did not start."""

import pytest

from frameworks.common.gang import GangRequest
from frameworks.mpi.core.job import Host, Job
from frameworks.mpi.core.relaunch import Relaunch
from mesos_py import Resources, TaskStatus


@pytest.mark.parametrize(("ranks", "avoided"), [(4, {"a"}), (5, set())])
def test_relaunch_avoids_the_failed_agent_only_if_the_others_fit_all_ranks(ranks, avoided):
    relaunch = Relaunch(GangRequest(ranks, Resources.of(cpus=1)))
    relaunch.failed("a", 0.0)
    assert relaunch.avoided(dict.fromkeys("abc", Resources.of(cpus=2)), 1.0) == avoided


@pytest.mark.parametrize(
    ("fields", "failed_agent"),
    [
        ({"state": "TASK_FAILED", "exit_status": {"exit_code": 9}}, "A"),
        ({"reason": "REASON_CONTAINER_LAUNCH_FAILED", "not_on_agent": True}, ""),
        ({"reason": "REASON_AGENT_REMOVED", "source": "SOURCE_AGENT"}, ""),
    ],
)
def test_result_tells_a_failed_start_from_a_launch_that_was_handed_back(fields, failed_agent):
    job = Job([Host("A", "a", "t", 1)], start_timeout_s=30, now_s=0, start_failure_codes=[9])
    job.status(TaskStatus(task_id={"value": "t"}, **{"state": "TASK_LOST", **fields}), 0.0)
    job.poll(2.0)
    assert job.result is not None
    assert job.result.retryable
    assert (job.result.failed_agent, job.result.interrupted) == (failed_agent, not failed_agent)


def test_preemption_of_all_proxies_before_they_run_does_not_count_as_a_launch():
    job = Job([Host("A", "a", "t", 1), Host("B", "b", "u", 1)], start_timeout_s=30, now_s=0)
    for task_id in "tu":
        fields = {"state": "TASK_KILLED", "reason": "REASON_CONTAINER_PREEMPTED"}
        job.status(TaskStatus(task_id={"value": task_id}, **fields), 0.0)
    job.poll(2.0)
    assert job.result is not None
    assert (job.result.retryable, job.result.interrupted) == (True, True)
