"""Apply the sharing oracle to generated scenarios."""

from collections import Counter

import pytest

from tests.kit.sharing.generator import FIRST_FEATURE_SEED, FIRST_LAB_SEED, QUICK_SEEDS, generate
from tests.kit.sharing.runner import run

pytestmark = pytest.mark.long

CHUNK = 250
# What the quick seeds must reach: every check, and the situations that some of them depend on.
REACHED = (
    "kill-has-notice",
    "kill-has-claimant",
    "kill-has-cause",
    "cause: guarantee",
    "cause: fair share, cheap",
    "cause: fair share, waited",
    "cause: own rank",
    "cause: own cheap work",
    "victim-keeps-share",
    "service-keeps-min-ready",
    "batch-goes-first",
    "kill-makes-room",
    "kill-is-used",
    "victim-is-needed",
    "kill-is-cheapest",
    "limits-come-first",
    "claim just before a time limit",
    "kills-stop",
    "guarantee-starts",
    "share-starts",
    "own-engines-share",
    "own-work-is-ordered",
    "booking-is-kept",
    "nothing-idles",
    "idle under a booking",
    "backfill",
    "wait-is-explained",
    "start-is-explained",
    "limit-holds",
    "finite-job-finishes",
    "usage-follows-shares",
    "usage-follows-shares without needs",
    "guarantee-is-a-floor",
    "splitting-gains-nothing",
    "pause-is-permitted",
    "gang-pauses-whole",
    "pause: share",
    "pause-is-used",
    "fault during a pause",
    "loan-is-short",
    "agent-is-not-overdrawn",
    "pause-is-bounded",
    "paused-unit-resumes",
    "short work could pause",
    "short-work-starts",
    "backfill before a window",
    "window-is-respected",
    "reservation-starts",
    "cause: reservation",
    "reservation-spares-limited-tasks",
    "gang-has-one-rack",
    "gang-prefers-one-rack",
    "free-gpus-keep-their-part",
    "gpu-surplus-is-used",
    "gpu-work-is-packed",
    "owned-host-is-respected",
    "cause: owned host",
    "past-usage-evens-out",
)


def run_seeds(seeds):
    """Return how often each check was reached, or fail at the first seed that breaks a rule."""
    reached = Counter()
    for seed in seeds:
        result = run(generate(seed))
        assert not result.violation, (
            f"python -m tests.kit.sharing {seed} --shrink\n{result.report()}"
        )
        reached += result.reached
    return reached


def test_quick_seeds_break_no_rule_and_reach_every_check():
    reached = run_seeds(QUICK_SEEDS)

    assert [name for name in REACHED if not reached[name]] == []


@pytest.mark.extended
@pytest.mark.parametrize(
    "first",
    [
        *range(180, 5000, CHUNK),
        *range(FIRST_FEATURE_SEED + 100, 501_100, CHUNK),
        *range(FIRST_LAB_SEED + 50, 1_000_550, CHUNK),
    ],
)
def test_further_seeds_break_no_rule(first):
    assert run_seeds(range(first, first + CHUNK))["kill-has-cause"]
