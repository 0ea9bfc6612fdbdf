"""Slot limits and the opportunistic policies."""

import random

import pytest

from frameworks.mapreduce.core.allocation.opportunism import Capacity, Remaining, plan_slots
from frameworks.mapreduce.core.state.job_options import SlotOptions, parse_job_options
from frameworks.mapreduce.tracker.capacity import capacity_of
from mesos_py.errors import InvalidValue
from tests.kit.mapreduce.core import Shell, spec, splits
from tests.kit.sdk.cell import agent, view

POLICIES = ("max-parallelism", "relative-job-size", "global-cap")


def cpus(total, taken=0):
    return Capacity({"cpus": total * 1000, "mem": 10**12}, {"cpus": taken * 1000})


def remaining(policy, requested=2, maps=100, reduces=0, map_s=1.0):
    return Remaining(SlotOptions(requested, policy), maps, reduces, map_s, 1.0, {"cpus": 1000})


@pytest.mark.parametrize(
    ("taken", "expected"), [(0, [50, 8, 30]), (30, [20, 8, 2]), (50, [2, 2, 2])]
)
def test_each_opportunistic_policy_derives_a_jobs_slot_count_from_the_free_cpus(taken, expected):
    assert [plan_slots([remaining(policy)], cpus(50, taken))[0] for policy in POLICIES] == expected


def test_idle_slots_go_to_the_jobs_that_save_the_most_time():
    # The optimum is proportional to the square root of the work.
    jobs = [remaining(POLICIES[0], 1, map_s=9), remaining(POLICIES[0], 1)]
    assert plan_slots(jobs, cpus(20)) == [15, 5]


def test_opportunistic_policy_speedups_are_ordered_and_bounded():
    rng = random.Random(1)
    for _ in range(300):
        shape = rng.randint(1, 9), rng.randint(0, 60), rng.randint(1, 9)
        capacity = cpus(100, rng.randint(0, 100))
        jobs = [remaining(policy, *shape) for policy in POLICIES]
        most, relative, capped = (
            job.finish_s(shape[0]) / job.finish_s(plan_slots([job], capacity)[0]) for job in jobs
        )
        assert most >= relative >= 1
        assert relative <= 4 + 1e-9
        assert capped == 1 or capacity.taken["cpus"] < 60_000
        assert most == 1 or jobs[0].runnable > shape[0]


def test_opportunistic_slot_count_follows_free_capacity_without_killing_attempts():
    shell = Shell()
    shell.agent("a", cpus=8.1, mem=9000)
    shell.submit(
        spec(reduces=0, mesos__slots="2", mesos__opportunistic__policy="max-parallelism"),
        splits(20),
    )
    shell.offer_all()
    assert len(shell.running()) == 2
    shell.core.set_capacity(cpus(8, 3))
    shell.drain()
    shell.offer_all()
    assert len(shell.running()) == 5
    shell.core.set_capacity(cpus(8, 7))
    for expected in (4, 3, 2, 2):
        shell.finish(shell.running()[0])
        shell.offer_all()
        assert len(shell.running()) == expected
    shell.run()
    assert not shell.core.wants_capacity()


def test_opportunistic_capacity_excludes_own_tasks_and_unusable_agents():
    cell = view(agent("a", "cpus:1;mem:400", tasks=(0, 0)), agent("b", roles=()))
    assert capacity_of(cell, "other") == Capacity(
        {"cpus": 4000, "mem": 400_000}, {"cpus": 1000, "mem": 0}
    )


@pytest.mark.parametrize(
    "conf",
    [
        {"mesos.opportunistic.policy": "global-cap"},
        {"mesos.opportunistic.policy": "greedy"},
        {"mesos.opportunistic.factor": "2"},
        {"mesos.opportunistic.utilization": "0.5"},
    ],
)
def test_invalid_or_ineffective_opportunistic_setting_is_rejected(conf):
    with pytest.raises(InvalidValue) as raised:
        parse_job_options(conf, 1)
    assert [raised.value.field] == list(conf)
