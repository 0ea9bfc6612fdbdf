"""Check the sharing promise on half of 10,000 scenarios. Unit test processes split by file."""

import pytest

from tests.kit.sharing.suite import CHUNK, CHUNKS, assert_promise_kept

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("first", CHUNKS[::2])
def test_generated_scenarios_pass_all_fairness_checks(first):
    applied = assert_promise_kept(range(first, first + CHUNK))

    assert {check[0] for check in applied} == set("1234")
