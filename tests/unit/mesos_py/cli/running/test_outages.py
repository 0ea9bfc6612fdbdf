"""An attached run waits for an unreachable agent."""

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.sdk.runs import FAILED, FINISHED, KILLED, RUNNING, Run

UNREACHABLE = {"state": pb.TASK_UNREACHABLE, "source": "SOURCE_MASTER"}


def cut_off(arguments):
    """Start a run of two instances, and make the agent of the second unreachable."""
    run = Run(f"-n 2 --cpus 2 {arguments}")
    assert run.start() if run.placement else run.offer()
    run.update(0, RUNNING)
    run.update(1, RUNNING)
    assert "`mesos-py gone " in run.update(1, UNREACHABLE).text
    return run


@pytest.mark.parametrize(("arguments", "waits"), [("", True), ("--preemptible", False)])
def test_only_a_run_that_is_not_preemptible_asks_to_hear_of_partitions(arguments, waits):
    types = [each.type for each in Run(arguments).settings.framework.capabilities]
    assert (pb.FrameworkInfo.Capability.PARTITION_AWARE in types) == waits


def test_unreachable_task_needs_no_resources_and_is_taken_back():
    run = cut_off("")
    assert (run.job.queued, run.job.needs()[0].count) == (0, 1)
    assert not run.update(1, UNREACHABLE).pause_changed

    assert "has returned" in run.update(1, RUNNING).text
    assert run.job.needs()[0].count == 2


@pytest.mark.parametrize("state", [pb.TASK_GONE, pb.TASK_GONE_BY_OPERATOR, pb.TASK_UNKNOWN])
def test_task_runs_again_once_it_is_known_to_be_gone(state):
    run = cut_off("")
    assert run.update(1, UNREACHABLE | {"state": state}).again


def test_interrupted_run_does_not_wait_for_the_agent():
    run = cut_off("")
    run.job.give_up(130)
    run.update(0, KILLED)
    run.update(1, UNREACHABLE)
    assert run.job.done


def test_gang_restarts_without_a_retry_only_after_its_unreachable_member_has_ended():
    run = cut_off("--together")
    assert not run.update(0, FAILED).again
    assert [each.index for each in run.update(1, RUNNING).kill] == [1]
    assert run.update(1, KILLED).again


def test_gang_whose_leader_succeeds_does_not_wait_for_an_unreachable_worker():
    run = cut_off("--together --until-leader-exits")
    run.update(0, FINISHED)
    assert (run.job.done, run.job.exit_code) == (True, 0)
