"""Medians, spreads and percentiles."""

import pytest

from bench.stats import Spread, margin, mean_text, percentile


def test_sample_spread_has_the_median_minimum_and_maximum():
    spread = Spread.of([3.0, 1.0, 10.0])
    assert (spread.median, spread.low, spread.high, spread.runs) == (3.0, 1.0, 10.0, 3)
    assert spread.text(0) == "3 (1-10)"


@pytest.mark.parametrize(
    ("percent", "expected"), [(50, 50), (95, 95), (99, 99), (100, 100), (1, 1)]
)
def test_percentile_returns_a_measured_value_without_interpolation(percent, expected):
    assert percentile(list(range(100, 0, -1)), percent) == expected


def test_high_percentile_of_a_small_sample_is_its_maximum():
    assert percentile([1.0, 2.0], 99) == 2.0
    assert percentile([7.0], 50) == 7.0


def test_margin_is_half_the_95_percent_confidence_interval():
    # t for four degrees of freedom (2.78), times 1.581, divided by the square root of five.
    assert margin([1.0, 2.0, 3.0, 4.0, 5.0]) == pytest.approx(1.966, abs=0.005)
    assert margin([2.0]) == float("inf")


def test_mean_is_shown_with_an_interval_only_for_several_values():
    assert mean_text([1.0, 2.0, 3.0, 4.0, 5.0], 1) == "3.0 ± 2.0"
    assert mean_text([2.0], 2) == "2.00 (one sample)"
