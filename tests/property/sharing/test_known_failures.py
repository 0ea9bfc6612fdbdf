"""Seeds on which the allocator is known to break a sharing rule.

A test here fails if its seed passes, or if the seed breaks another rule. After a fix, move the seed
to test_regressions.py. `python -m tests.kit.sharing SEED --shrink` shows a minimal scenario.
"""

import pytest

from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run

pytestmark = pytest.mark.long

# The check, the symptom and the seeds.
KNOWN_FAILURES = [
    (
        "pause-is-used",
        "a loan is withdrawn at once, because other work preempts the lender",
        (501459,),
    ),
    (
        "short-work-starts",
        "short work waits behind another framework's booking although it could pause a task",
        (731037,),
    ),
    (
        "share-starts",
        "under a plan, work within its share still waits after 12 hours although it has a victim",
        (502585, 502775, 504215),
    ),
    ("share-starts", "under a plan, a gang waits although it has a victim", (897195,)),
    ("nothing-idles", "free room is booked for a need whose tasks already run", (897288,)),
    ("kill-makes-room", "a task is killed although no claimant can then run", (397285,)),
    ("victim-is-needed", "a gang is killed although the claimant fits beside it", (503909,)),
    ("kill-has-claimant", "a task is killed although no work waits for it", (502976, 504566)),
    ("kill-has-cause", "a task is killed for a user whose share is zero", (505435,)),
    ("own-work-is-ordered", "a task overtakes its owner's higher-ranked work", (422106,)),
]


class KnownViolation(Exception):
    """A seed broke the rule that it is listed with."""


@pytest.mark.parametrize(
    ("seed", "rule"),
    [
        pytest.param(
            seed, rule, marks=pytest.mark.xfail(reason=symptom, raises=KnownViolation, strict=True)
        )
        for rule, symptom, seeds in KNOWN_FAILURES
        for seed in seeds
    ],
)
def test_seed_breaks_no_rule(seed, rule):
    result = run(generate(seed))
    if result.violation and result.violation.rule == rule:
        raise KnownViolation(result.report())
    assert not result.violation, result.report()
