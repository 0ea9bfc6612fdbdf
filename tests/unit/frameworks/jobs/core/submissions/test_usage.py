"""The peak memory and CPU time in the records of submissions."""

import pytest

USE = "peak_mb=2 cpu_s=3"


def usage(world, number):
    (record,) = world.get(number)["records"]
    return record.get("peak_memory"), record.get("cpu_time")


@pytest.mark.parametrize("program", ["run_s=1", "run_s=1 code=1", "run_s=500"])
def test_usage_of_any_ending_survives_a_failover(world, program):
    number = world.submit(f"{program} {USE}", timeout="5s")
    world.finish(number)
    world.fail_over()
    assert usage(world, number) == (2 << 20, 3)


def test_unmeasured_task_has_no_usage(world):
    world.finish(number := world.submit())
    assert usage(world, number) == (None, None)


@pytest.mark.parametrize("gang", [{}, {"until_leader_exits": True}])
@pytest.mark.parametrize("code", [0, 1])
def test_gang_has_the_largest_peak_and_total_cpu_time_of_its_last_start(world, gang, code):
    command = f"run_s=1 code={code} {USE}"
    number = world.submit(command, instances=3, cpus=0.1, gang=gang, retries=1)
    world.finish(number)
    assert usage(world, number) == (2 << 20, 9)


def test_cancelled_gang_counts_every_member(world):
    number = world.submit(f"run_s=500 {USE}", instances=3, cpus=0.1, gang={})
    world.run_for(2)
    world.act(number, "cancel")
    world.finish(number)
    assert usage(world, number) == (2 << 20, 9)
