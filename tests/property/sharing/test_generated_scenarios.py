"""Apply the sharing oracle to generated scenarios."""

from collections import Counter

import pytest

from tests.kit.sharing.generator import FIRST_SEEDS, QUICK_COUNTS, QUICK_SEEDS, generate
from tests.kit.sharing.runner import run

pytestmark = pytest.mark.long

CHUNK = 250
# How many further seeds of each range the release check runs.
EXTENDED_COUNTS = (2500, 1000, 500, 2000)
# What the quick seeds must reach: every check, and the situations that some of them depend on.
REACHED = (
    "limit-holds",
    "agent-is-not-overdrawn",
    "guarantee-is-kept",
    "kill-has-notice",
    "kill-has-cause",
    "cause: guarantee",
    "cause: owned host",
    "cause: reservation",
    "cause: own priority",
    "cause: own preemptible work",
    "cause: fair share",
    "cause: fair-share wait",
    "cause: booking",
    "service-keeps-min-ready",
    "kill-is-used",
    "kills-stop",
    "promise-is-kept",
    "restart during a promise",
    "finite-job-finishes",
    "guarantee-starts",
    "preemptible-work-yields",
    "nothing-idles",
    "idle for a near start",
    "wait-is-explained",
    "usage-follows-shares",
    "pause-is-permitted",
    "gang-pauses-whole",
    "pause-is-used",
    "fault during a pause",
    "loan-is-short",
    "pause-is-bounded",
    "backfill before a window",
    "window-is-respected",
    "reservation-starts",
    "gang-has-one-rack",
    "gpu-agent-is-permitted",
    "owned-host-is-respected",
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
        first + offset
        for first, quick, count in zip(FIRST_SEEDS, QUICK_COUNTS, EXTENDED_COUNTS, strict=True)
        for offset in range(quick, quick + count, CHUNK)
    ],
)
def test_further_seeds_break_no_rule(first):
    assert run_seeds(range(first, first + CHUNK))["kill-has-cause"]
