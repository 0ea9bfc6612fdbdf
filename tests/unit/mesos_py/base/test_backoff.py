"""The delays of exponential backoff."""

import pytest

from mesos_py.base.backoff import next_delay_s, nth_delay_s


@pytest.mark.parametrize(("previous_s", "expected_s"), [(0, 1), (1, 2), (3, 5), (5, 5)])
def test_next_delay_doubles_between_its_bounds(previous_s, expected_s):
    assert next_delay_s(previous_s, 5, first_s=1) == expected_s


def test_nth_delay_reaches_its_maximum_without_overflow():
    assert [nth_delay_s(n, 1, 5) for n in (0, 1, 2, 10_000)] == [1, 2, 4, 5]
