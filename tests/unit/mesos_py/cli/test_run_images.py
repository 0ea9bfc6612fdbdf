"""Image digests and launch waits in `mesos-py run`."""

import pytest

from tests.kit.sdk.runs import FAILED, FINISHED, KILLED, RUNNING, Run

OLD, NEW = ({"container_status": {"image_digest": each}} for each in ("old", "new"))


def pins(run):
    return [(each.container.image_digest, each.container.refresh_image) for each in run.tasks]


@pytest.mark.parametrize("option", ["", "--until-leader-exits"])
@pytest.mark.parametrize("end", [FINISHED, FAILED, KILLED])
def test_gang_with_mixed_digests_restarts_pinned_however_its_members_end(end, option):
    run = Run(f"--together -n 2 --image app {option}")
    run.start()
    assert pins(run) == [("", True)] * 2
    run.update(0, RUNNING | OLD)
    assert len(run.update(1, RUNNING | NEW).kill) == 2
    run.update(0, end | OLD)
    assert run.update(1, end | NEW).again

    run.start()
    assert pins(run) == [("old", False)] * 2
    for rank in (0, 1):
        run.update(rank, FINISHED | OLD)
    assert (run.job.done, run.job.exit_code) == (True, 0)


def test_gang_restarts_if_only_its_last_update_shows_another_digest():
    run = Run("--together -n 2 --image app")
    run.start()
    run.update(0, FINISHED | OLD)
    assert run.update(1, FINISHED | NEW).again


def test_array_asks_the_registry_until_it_has_a_digest():
    run = Run("-n 2 --image app")
    run.offer()
    assert pins(run) == [("", True)] * 2


def test_retry_of_a_single_task_is_pinned():
    run = Run("--retry 1 --image app")
    run.offer()
    assert pins(run) == [("", False)]
    outcome = run.update(0, FAILED | OLD)
    if outcome.delay_s:
        run.job.release(outcome.instance)
    run.offer()
    assert pins(run) == [("old", False)]


def test_launch_waits_are_grouped_by_reason_until_the_tasks_run():
    run = Run("-n 2")
    run.offer()
    for rank in (0, 1):
        run.update(rank, {"state": "TASK_STARTING", "wait_reason": "pulling"})
    assert run.job.launch_waits == "true.0 (on a) and 1 more are starting: pulling"
    for rank in (0, 1):
        run.update(rank, RUNNING)
    assert run.job.launch_waits == ""
