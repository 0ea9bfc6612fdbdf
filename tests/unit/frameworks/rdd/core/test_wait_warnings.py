"""Timing of the warnings about waiting jobs."""

from __future__ import annotations

import itertools

import pytest

from frameworks.rdd.core.wait_warnings import INITIAL_DELAY_S, MAX_REPEAT_S, REPEAT_S, WaitWarnings


@pytest.fixture
def patience() -> WaitWarnings:
    return WaitWarnings()


def test_short_scheduling_waits_produce_no_warning(patience):
    assert (patience.due(0), patience.wake_s) == ("", None)
    patience.set_wait_reason("executors start", 100)
    assert patience.wake_s == 100 + INITIAL_DELAY_S
    assert patience.due(100 + INITIAL_DELAY_S - 1) == ""
    patience.set_wait_reason("", 100 + INITIAL_DELAY_S - 1)
    assert (patience.due(1000), patience.wake_s) == ("", None)


def test_long_scheduling_wait_warns_with_the_current_reason_at_growing_intervals(patience):
    patience.set_wait_reason("executors start", 0)
    patience.set_wait_reason("no offer", 3)
    now_s, told_s = INITIAL_DELAY_S, []
    while now_s < 20 * MAX_REPEAT_S:
        assert patience.due(now_s) == "no offer"
        assert patience.due(now_s) == ""
        told_s.append(now_s)
        now_s = patience.wake_s
    pauses_s = [after - before for before, after in itertools.pairwise(told_s)]
    assert pauses_s[:3] == [REPEAT_S, 2 * REPEAT_S, 4 * REPEAT_S]
    assert pauses_s[-1] == pauses_s[-2] == MAX_REPEAT_S


def test_scheduling_warning_interval_is_not_reset_by_a_short_break_in_waiting(patience):
    patience.set_wait_reason("x", 0)
    assert patience.due(INITIAL_DELAY_S) == "x"
    patience.set_wait_reason("", 10)
    patience.set_wait_reason("y", 11)
    assert patience.wake_s == INITIAL_DELAY_S + REPEAT_S
    assert patience.due(INITIAL_DELAY_S + REPEAT_S) == "y"
    # A much later wait starts a new schedule.
    patience.set_wait_reason("", 100)
    patience.set_wait_reason("z", 10_000)
    assert patience.due(10_000 + INITIAL_DELAY_S) == "z"
    assert patience.wake_s == 10_000 + INITIAL_DELAY_S + REPEAT_S
