"""Rounded durations and sizes."""

import pytest

from mesos_py.base.human_units import format_duration, format_size


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(1.54, "1.5 s"), (12.4, "12 s"), (59.6, "1 min 0 s"), (5400, "1 h 30 min")],
)
def test_formatted_duration_has_at_most_two_units(seconds, text):
    assert format_duration(seconds) == text


@pytest.mark.parametrize(
    ("size", "text"), [(1023, "1023 bytes"), (1 << 20, "1.0 MB"), (1 << 50, "1024.0 TB")]
)
def test_formatted_size_uses_the_largest_unit_that_fits(size, text):
    assert format_size(size) == text
