"""Check the job scheduler's invariants in random scenarios, and that the checks detect faults."""

from collections import Counter
from dataclasses import replace

import pytest

from frameworks.jobs.core import events
from frameworks.jobs.core.api import definitions
from frameworks.jobs.core.control import attempts, gangs, runs, services, triggers
from frameworks.jobs.core.control.rollout import Rollout
from frameworks.jobs.core.spec.rules import Rules
from frameworks.jobs.core.state.records import Attempt, Run
from frameworks.jobs.core.state.state import State
from tests.kit.job_world.invariants import Violation
from tests.kit.job_world.scenarios import run

pytestmark = pytest.mark.long

CHUNK = 100
CHECKS = {
    *("stored-first", "unique-id", "durable", "availability", "surge", "at-most-once", "placement"),
    *("parallel", "no-rerun", "one-run-per-time", "endpoints", "drain", "bounded", "secret"),
    *("failures", "gang"),
}


@pytest.mark.parametrize("seed", [4, 5, 7])
def test_invariants_hold_in_a_random_scenario(seed):
    run(seed)


@pytest.mark.extended
@pytest.mark.parametrize("first", range(0, 500, CHUNK))
def test_invariants_hold_and_every_check_applies_in_many_scenarios(first):
    applied = sum(map(run, range(first, first + CHUNK)), Counter())

    assert applied.keys() == CHECKS


def unsaved(kind):
    return lambda save, s, job, part=None: isinstance(part, kind) or save(s, job, part)


def with_policy(**changes):
    def init(original, rollout, *arguments):
        original(rollout, *arguments)
        rollout._policy = replace(rollout._policy, **changes)

    return init


def kill_early(original, s, job, attempt):
    attempt.kill_s = s.now_s
    original(s, job, attempt)


def run_twice(original, s, job, schedule):
    original(s, job, schedule)
    runs.start(s, job, "schedule").scheduled_s = job.scheduled_until_s


def stop_after_restart(original, s, job, attempt, status):
    if not attempt.confirmed and attempt.proven and job.type == "system":
        attempts.stop(s, job, attempt, "unknown")
    original(s, job, attempt, status)


# The check that must fail, and a function to wrap.
MUTATIONS = [
    ("stored-first", State, "save", unsaved(Attempt)),
    (
        "unique-id",
        State,
        "new_task_id",
        lambda original, *given: original(*given).rpartition(".")[0] + ".x",
    ),
    ("durable", State, "save", unsaved(Run)),
    ("quiet-restart", events, "_on_progress", stop_after_restart),
    ("availability", Rollout, "__init__", with_policy(unavailable=2)),
    ("surge", Rollout, "__init__", with_policy(surge=3)),
    ("at-most-once", attempts, "may_give_up", lambda *_: True),
    ("placement", Rules, "mismatch", lambda *_: ""),
    (
        "no-rerun",
        runs,
        "on_end",
        lambda _, s, job, attempt, status: attempts.retry(s, job, attempt, 0),
    ),
    ("gang", gangs, "plan", lambda original, s, job, run, _: original(s, job, run, 0)),
    ("one-run-per-time", triggers, "_on_schedule", run_twice),
    ("failures", services, "is_fault", lambda *_: True),
    ("drain", attempts, "_kill_when_drained", kill_early),
    ("converges", events, "_on_unknown_task", lambda *_: None),
    ("bounded", State, "remove_framework", lambda *_: None),
    ("secret", definitions, "_flatten", lambda _, version: version.secret_env),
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

    assert any(map(is_detected, range(CHUNK)))
