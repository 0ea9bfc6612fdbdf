"""Check the sharing promise on a few generated scenarios."""

from tests.kit.sharing.suite import assert_promise_kept

SEEDS = range(100)
CHECKS = (
    "1 fair-share",
    "1 role-share",
    "1 guarantee",
    "1 ownership",
    "1 gang",
    "1 pinned",
    "1 gpus",
    "1 large-work",
    "2 kill",
    "2 kill-for-gang",
    "2 victim",
    "2 settling",
    "3 fits",
    "3 hold",
    "3 rule",
    "4 full",
    "4 no-agent",
    "4 limit",
    "4 guarantee",
    "4 plan",
    "4 held",
    "4 reserved",
)


def test_generated_scenarios_pass_and_exercise_every_fairness_check():
    applied = assert_promise_kept(SEEDS)

    assert [check for check in CHECKS if not applied[check]] == []
