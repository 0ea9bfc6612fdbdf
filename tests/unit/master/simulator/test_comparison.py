"""Verdicts on published results."""

import math

import pytest

from master.simulator.figures.comparison import (
    close,
    not_comparable,
    published_value,
    summarize,
    trend,
)


@pytest.mark.parametrize(
    ("published", "measured", "as_cost", "as_gain"),
    [
        (4, 3, "reproduced", "reproduced"),
        (4, 5, "reproduced", "reproduced"),
        (4, 2.9, "better", "worse"),
        (4, 5.1, "worse", "better"),
        ((2, 4), 5, "reproduced", "reproduced"),
        ((2, 4), 1.4, "better", "worse"),
        (4, math.nan, "worse", "worse"),
    ],
)
def test_value_is_reproduced_only_within_25_percent(published, measured, as_cost, as_gain):
    assert published_value("", published, measured).verdict == as_cost
    assert published_value("", published, measured, higher_is_better=True).verdict == as_gain


def test_summary_counts_values_trends_and_checks_separately():
    found = published_value("", 4, 1), trend("", "", "", True), close("", 1, 2, 0.1)
    rows = [each.row("figure") for each in found]
    counts = [line.split(": ")[1] for line in summarize(rows)]
    assert counts == ["better 1", "agrees 1", "differs 1"]
    assert [row["reproduced"] for row in rows] == [False, True, False]


def test_equal_value_that_is_not_comparable_does_not_count_as_reproduced():
    row = not_comparable("", "4", 4).row("figure")
    assert not row["reproduced"]
    assert next(summarize([row])).endswith(": not comparable 1")
