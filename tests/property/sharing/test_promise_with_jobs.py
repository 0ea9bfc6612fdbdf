"""Check the sharing promise on scenarios that include the real job scheduler."""

import pytest

from tests.kit.sharing.generator import FIRST_JOBS_SEED
from tests.kit.sharing.suite import CHUNK, assert_promise_kept


def test_few_scenarios_with_jobs_pass_all_fairness_checks():
    assert_promise_kept(range(FIRST_JOBS_SEED + 5, FIRST_JOBS_SEED + 9))


@pytest.mark.extended
def test_scenarios_with_jobs_pass_all_fairness_checks():
    applied = assert_promise_kept(range(FIRST_JOBS_SEED, FIRST_JOBS_SEED + CHUNK))

    assert {check[0] for check in applied} == set("1234")
