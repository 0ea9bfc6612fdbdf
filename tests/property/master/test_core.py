"""The master's core under all that agents, frameworks, operators and networks can do to it.

    MASTER_CORE_HISTORY=1234:1000 pytest tests/property/master/test_core.py

plays that one history (seed and number of steps) again; HYPOTHESIS_PROFILE=long plays
thousands.  What must hold is in model/truth.py, model/offers.py and model/scheduler.py.
"""

from __future__ import annotations

import os
import random
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
from hypothesis import settings

from tests.property.master.model import history as histories
from tests.property.master.model.run import Run

pytestmark = pytest.mark.long

REPOSITORY = Path(__file__).parents[3]
_PROFILE = settings()
_HISTORIES = _PROFILE.max_examples
_STEPS = 1000 if _HISTORIES >= 100 else 500
_PARTS = 10
_FIRST = 0 if _PROFILE.derandomize else random.SystemRandom().randrange(10**9)
_ONE = os.environ.get("MASTER_CORE_HISTORY", "")


def _played(seed: int, steps: int) -> Run:
    """Play one history. On failure, report how to repeat it and its shortened trace."""
    numbers = histories.history(seed, steps)
    try:
        return histories.play(seed, numbers)
    except Exception as error:
        fewer = histories.shortened(seed, numbers, tries=200)
        story = histories.describe_history(seed, fewer)[-15_000:]
        again = f"MASTER_CORE_HISTORY={seed}:{steps} repeats it; shortened to {len(fewer)} steps:"
        raise AssertionError(f"{error}\n{again}\n{story}") from error


# Events covered by this run's histories; the "histories" key counts the histories.
_met: Counter[str] = Counter()


def _note(run: Run) -> None:
    _met.update(run.cluster.counters)
    _met.update(f"seen {state}" for each in run.all_schedulers for state in each.seen)
    _met["histories"] += 1


@pytest.mark.parametrize("part", range(_PARTS))
def test_master_resource_accounting_stays_consistent_under_random_event_sequences(part):
    if _ONE:
        seed, _, steps = _ONE.partition(":")
        _played(int(seed), int(steps or _STEPS))
        return
    for number in range(part, _HISTORIES, _PARTS):
        _note(_played(_FIRST + number, _STEPS))


def test_random_master_simulations_exercise_every_required_kind_of_event():
    if _met["histories"] < _HISTORIES:
        # Some parts ran in another process, or were not selected.
        for number in range(_HISTORIES):
            _note(_played(_FIRST + number, _STEPS))
    meant = histories.MEANT + (histories.RARE if _HISTORIES >= 100 else ())
    assert [what for what in meant if not _met[what]] == []


def digest(seed: int, steps: int) -> str:
    run = Run(seed)
    run.record = True
    histories.play(seed, histories.history(seed, steps), run)
    return run.digest.hexdigest()


def test_replaying_a_master_simulation_produces_identical_events():
    assert digest(1, _STEPS) == digest(1, _STEPS)


@pytest.mark.extended
def test_replaying_a_master_simulation_in_another_process_produces_identical_events():
    # A different hash seed changes the iteration order of string sets.
    code = f"from {__name__} import digest; print(digest(2, {_STEPS}))"
    hash_seed = "1" if os.environ.get("PYTHONHASHSEED") != "1" else "2"
    there = subprocess.run(
        [sys.executable, "-c", code],
        cwd=REPOSITORY,
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
        capture_output=True,
        text=True,
        check=True,
    )
    assert there.stdout.strip() == digest(2, _STEPS)
