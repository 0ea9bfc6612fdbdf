"""Check that planned actions keep services up in random scenarios, and that the checks notice."""

from collections import Counter

import pytest

from frameworks.jobs.core import events
from frameworks.jobs.core.control import evictions, scaling
from frameworks.jobs.core.control.rollout import Rollout
from master.core.agents import evacuation
from tests.kit.job_world.invariants import Violation
from tests.kit.job_world.planned import run

pytestmark = pytest.mark.long

CHUNK = 50


# The last two seeds scale down to one instance during an update in place.
@pytest.mark.parametrize("seed", [1, 2, 3, 7032, 7052])
def test_services_stay_up_in_a_random_scenario(seed):
    run(seed)


@pytest.mark.extended
@pytest.mark.parametrize("first", range(0, 200, CHUNK))
def test_services_stay_up_and_every_check_applies_in_many_scenarios(first):
    applied = sum(map(run, range(first, first + CHUNK)), Counter())

    assert applied.keys() >= {"withdrawn-first", "minimum", "drain-ends"}


# The check that must fail, and a function with its replacement.
MUTATIONS = {
    "drain-kills-at-once": ("withdrawn-first", evacuation, "remaining_s", lambda *_: 0),
    "drain-kills-too-many": ("minimum", evacuation, "remaining_s", lambda *_: 0),
    "drain-never-ends": ("drain-ends", evacuation, "remaining_s", lambda *_: 1),
    "deadline-is-ignored": ("withdrawn-first", evictions, "_must_withdraw", lambda *_: False),
    "revocation-is-ignored": ("withdrawn-first", events, "_on_revocation", lambda *_: None),
    "highest-indices-stop": ("minimum", scaling, "stand_ins", lambda *_: []),
    "moves-ignore-the-policy": ("availability", Rollout, "_available", lambda *_: 100),
}


@pytest.mark.extended
@pytest.mark.parametrize(("check", "owner", "name", "fake"), MUTATIONS.values(), ids=MUTATIONS)
def test_check_detects_a_planned_action_that_harms_a_service(check, owner, name, fake, monkeypatch):
    monkeypatch.setattr(owner, name, fake)

    def is_detected(seed):
        try:
            run(seed)
        except Violation as violation:
            return str(violation).startswith(check)
        return False

    assert any(map(is_detected, range(2 * CHUNK)))
