"""Check nightly pipelines in random scenarios, and that the checks detect faults."""

from collections import Counter

import pytest

from frameworks.jobs.core.control import nights, parents, runs, schedules
from frameworks.jobs.core.state.records import Job
from tests.kit.job_world.invariants import Violation
from tests.kit.job_world.pipelines import FIRST_WAITING_SEED, run
from tests.kit.job_world.scenarios import check_convergence
from tests.kit.job_world.world import World, batch

pytestmark = pytest.mark.long

CHUNK = 20
CHECKS = {
    *("parent-finished", "parent-succeeded", "same-night", "own-date", "no-overlap"),
    *("every-night", "one-run-per-time"),
}


def test_invariants_hold_in_a_random_pipeline():
    assert run(2).keys() >= CHECKS


@pytest.mark.extended
@pytest.mark.parametrize("first", range(0, 100, CHUNK))
def test_invariants_hold_and_every_check_applies_in_many_pipelines(first):
    assert sum(map(run, range(first, first + CHUNK)), Counter()).keys() >= CHECKS


@pytest.mark.parametrize(
    "count",
    [pytest.param(1, marks=pytest.mark.long), pytest.param(CHUNK, marks=pytest.mark.extended)],
)
def test_invariants_hold_in_pipelines_that_wait_for_dependents(count):
    seeds = range(FIRST_WAITING_SEED, FIRST_WAITING_SEED + count)

    assert sum(map(run, seeds), Counter())["input-protected"]


def wait_only_while_busy(original, s, job, run):
    return next((str(each) for each in parents.problems(s, job) if each.is_busy), "")


# The check that must fail, and a function to wrap. Each introduces one fault.
MUTATIONS = [
    ("parent-finished", parents, "hold", lambda *_: ""),
    ("parent-succeeded", parents, "hold", wait_only_while_busy),
    ("same-night", nights, "find_stale", lambda *_: None),
    ("own-date", parents, "time_s", lambda *_: None),
    ("no-overlap", runs, "_predecessor", lambda *_: ""),
    ("every-night", schedules, "follow_clock", lambda *_: None),
    ("recovers", Job, "has_tasks", lambda *_: True),
]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("check", "owner", "name", "wrapper"), MUTATIONS, ids=[each[0] for each in MUTATIONS]
)
def test_check_detects_a_fault_in_the_scheduler(check, owner, name, wrapper, monkeypatch):
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: wrapper(original, *arguments))

    def is_detected(seed):
        try:
            run(seed)
        except Violation as violation:
            return str(violation).startswith(check)
        return False

    assert any(map(is_detected, range(100)))


def repaired_diamond(crash_at):
    world = World(1)
    world.shell.crash_at = crash_at
    world.apply(batch("source", "run_s=1", schedule={"every": "10s", "count": 1}))
    world.apply(batch("a", "run_s=1", after=["source"]))
    world.apply(batch("b", "run_s=1", after=["source"], cpus=99))
    world.apply(batch("join", "run_s=1", after=["a", "b"]))
    world.run_for(30)
    world.apply(batch("b", "run_s=3", after=["source"]))
    world.run_for(30)
    world.post("source", "start", repeat=1)
    world.run_for(30)
    check_convergence(world)
    assert [each.job for each in world.launches()].count("join") == 2
    assert len({each.env["MESOS_PY_SCHEDULED_TIME"] for each in world.launches()}) == 1
    return world.shell.effects


@pytest.mark.parametrize("stride", [29, pytest.param(1, marks=pytest.mark.extended)])
def test_crash_before_any_effect_does_not_change_what_a_pipeline_runs(stride):
    for crash_at in range(0, repaired_diamond(float("inf")), stride):
        repaired_diamond(crash_at)
