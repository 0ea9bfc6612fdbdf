"""Test batch runs and their dependencies."""

import pytest

from mesos_py.errors import Conflict
from mesos_py.model.task_output import PIPED_LABEL
from tests.kit.job_world.cluster import AGENT_TIMEOUT_S
from tests.kit.job_world.world import World, batch

pytestmark = pytest.mark.long


def indices(world):
    return sorted(each.index for each in world.launches())


def test_run_executes_each_index_once_within_parallel():
    world = World()

    assert world.apply(batch(instances=5, parallel=2))["run"] == 1
    run = world.finish_run()

    assert (run["state"], run["succeeded"], indices(world)) == ("succeeded", 5, [0, 1, 2, 3, 4])
    assert round(run["end_time"] - run["start_time"]) == 15


def test_index_fails_after_its_retries_even_across_a_failover():
    world = World()
    world.apply(batch(command="run_s=5 code=3", retries=2))
    world.run_for(5.5)

    world.fail_over()
    run = world.finish_run()

    assert (run["state"], run["failed_indices"]) == ("failed", "0")
    assert [each.env["MESOS_PY_ATTEMPT"] for each in world.launches()] == ["0", "1", "2"]


def test_array_with_a_broken_command_ends_at_max_failures():
    world = World()
    world.apply(batch(command="run_s=1 code=127", instances=100_000, parallel=1, max_failures=3))

    run = world.finish_run()

    assert (run["state"], run["failed_indices"], indices(world)) == ("failed", "0-2", [0, 1, 2])
    assert "max_failures = 3 is reached, so 99997 of 100000 indices" in run["message"]


@pytest.mark.parametrize(("new_limit", "succeeded"), [(1, 1), (2, 3)])
def test_max_failures_lets_running_tasks_finish_and_can_be_raised(new_limit, succeeded):
    world, job = World(), batch(command="run_s=60", instances=4, parallel=2)
    world.apply(job | {"max_failures": 1})
    world.run_for(5)
    world.alive()[0].exit(1)
    world.run_for(5)
    assert "max_failures = 1" in world.wait_reason(job["name"])

    world.fail_over()
    world.run_for(10)
    world.apply(job | {"max_failures": new_limit})
    run = world.finish_run()

    assert (run["run"], run["state"], run["succeeded"]) == (1, "failed", succeeded)
    assert not any(each.signals for each in world.launches())


def test_timeout_sends_sigterm_first_and_fails_the_attempt():
    world = World()
    world.apply(batch(command="stop_s=inf", timeout="20s"))

    assert world.finish_run()["state"] == "failed"

    (process,) = world.launches()
    assert (process.signals[0], process.signals[-1]) == ("TERM", "KILL")
    assert (round(process.signalled_s), round(process.ended_s)) == (20, 30)


@pytest.mark.parametrize("at_s", [0, 0.006, 0.03, 2, 5.06])
@pytest.mark.parametrize("down_s", [0.1, 30])
def test_failover_during_a_run_duplicates_nothing(at_s, down_s):
    world = World()
    world.apply(batch(instances=3, parallel=2, replace_after="never"))
    world.run_for(at_s)

    world.fail_over(down_s)

    assert world.finish_run()["state"] == "succeeded"
    assert (len(world.runs()), indices(world)) == (1, [0, 1, 2])


def test_finished_indices_stay_finished_after_the_history_is_pruned():
    world = World(max_completed_tasks=1)
    world.apply(batch(instances=16))
    world.run_for(7)

    world.fail_over()
    world.finish_run()
    assert not world.apply(batch(instances=16))["changed"]
    world.run_for(10)

    assert indices(world) == list(range(16))


def test_drain_reruns_only_the_killed_index_without_using_a_retry():
    world = World()
    world.apply(batch(instances=2, parallel=1))
    world.run_for(7)

    world.drain(world.alive()[0].host)

    assert world.finish_run()["state"] == "succeeded"
    assert indices(world) == [0, 1, 1]


@pytest.mark.parametrize(
    ("fields", "launches"), [({"replace_after": "0s"}, 2), ({"replace_after": "never"}, 1), ({}, 1)]
)
def test_partition_repeats_an_index_only_after_a_finite_replace_after(fields, launches):
    world = World()
    world.apply(batch(**fields))
    world.run_for(1)
    host = world.alive()[0].host

    host.partition()
    world.run_for(3 * AGENT_TIMEOUT_S)
    host.heal()
    world.run_for(5)

    assert (world.finish_run()["succeeded"], len(world.launches())) == (1, launches)


def test_paused_job_runs_only_on_start_with_its_variables():
    world = World()
    world.apply(batch(paused=True, env={"DAY": "default"}))
    world.run_for(10)
    assert (world.status("work")["state"], world.launches()) == ("paused", [])

    world.post("work", "start", env={"DAY": "monday"})

    assert world.finish_run()["cause"] == "start"
    assert [each.env["DAY"] for each in world.launches()] == ["monday"]


def test_stop_ends_the_run_and_its_tasks():
    world = World()
    world.apply(batch(command="forever", instances=3, parallel=2))
    world.run_for(1)

    world.post("work", "stop")

    assert world.finish_run()["state"] == "stopped"
    assert (world.alive(), len(world.launches())) == ([], 2)


def test_eleventh_active_run_is_a_conflict():
    world = World(0)
    world.apply(batch())
    for _ in range(9):
        world.post("work", "start")

    with pytest.raises(Conflict, match="10"):
        world.post("work", "start")


def test_child_runs_once_despite_a_failover_between_its_parents():
    world = World()
    world.apply(batch("first"))
    world.apply(batch("second", "run_s=30"))
    world.apply(batch("child", after=["first", "second"]))
    world.run_for(10)

    world.fail_over()
    world.run_for(15)
    assert world.launches("child") == []
    world.run_for(15)
    world.post("first", "start")
    world.fail_over()
    world.run_for(30)

    assert [(run["cause"], run["state"]) for run in world.runs("child")] == [("after", "succeeded")]


def test_child_does_not_run_after_a_failed_parent():
    world = World()
    world.apply(batch("parent", "run_s=1 code=1"))
    world.apply(batch("child", after=["parent"]))

    world.run_for(30)

    assert (world.status("child")["state"], world.runs("child")) == ("waiting", [])


def test_delete_after_removes_the_job_on_time_across_a_failover():
    world = World()
    world.apply(batch(delete_after="60s"))
    world.run_for(30)

    world.fail_over()
    world.run_for(34)
    assert world.names() == ["work"]

    world.run_for(2)
    assert world.names() == []


@pytest.mark.parametrize(("fields", "kept"), [({}, True), ({"delete_after": "1h"}, False)])
def test_upload_is_pinned_while_the_job_may_launch_with_it(fields, kept):
    world, digest = World(), "ab" * 32
    key = f"jobs/upload/{digest}/nobody"

    world.apply(batch(uris=[f"upload:{digest}"], user="nobody", **fields))
    assert key in world.shell.records
    world.finish_run()
    assert (key in world.shell.records) == kept

    world.delete("work")
    assert key not in world.shell.records


def test_index_with_a_volume_overtakes_those_without_and_they_still_run():
    world = World(1)
    world.create_volume(world.hosts["h0"], "db", "part-39")
    world.apply(batch(instances=40, role="db", volume="part-{index}"))
    world.run_for(10)

    world.fail_over()
    world.run_for(10)
    world.create_volume(world.hosts["h0"], "db", "part-3")
    world.run_for(10)

    assert (indices(world), world.status("work")["waiting"]) == ([3, 39], 38)


def test_task_gets_pipes_by_default():
    world = World(1)

    world.apply(batch(command="./job.sh"))

    assert world.until(world.alive)[0].spec.has_label(PIPED_LABEL)


@pytest.mark.parametrize("down_s", [1, 60])
def test_attempt_that_times_out_is_retried_even_after_an_outage(down_s):
    world = World()
    world.apply(batch(command="forever", timeout="20s", retries=1))
    world.run_for(5)

    world.fail_over(down_s)

    assert "timeout" in world.finish_run()["message"]
    assert [each["exit_code"] for each in world.status("work")["ended"]] == [124, 124]
    assert world.launches()[0].ended_s < 31


def test_drained_index_reruns_even_if_the_reason_is_lost_with_its_agent():
    world = World()
    world.apply(batch())
    world.run_for(1)
    host = world.alive()[0].host

    world.shell.crash(down_s=15)
    world.drain(host)
    world.run_for(14)
    host.partition()

    assert world.finish_run()["state"] == "succeeded"
