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
        "kill-is-used",
        "under a plan, what is reclaimed for one framework goes to another of the same user",
        (40404,),
    ),
    (
        "short-work-starts",
        "short work borrows nothing while another role's unused guarantee is not free",
        (540320,),
    ),
    (
        "pause-has-cause",
        "a pass that runs before a new loan is sent keeps the loan that it was to replace",
        (540390,),
    ),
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
