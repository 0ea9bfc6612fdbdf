"""The window, periods and rows that `mesos-py usage` and the console share."""

from datetime import datetime
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from mesos_py.cli.usage_report import Given, period_name, query_of, rows_of
from mesos_py.errors import InvalidValue
from mesos_py.v1.history_pb2 import Usage

ZONE = ZoneInfo("Europe/Berlin")
NOW_S = datetime(2026, 4, 1, 12, tzinfo=ZONE).timestamp()


def starts(since, until, per):
    given = Given("Since", since), Given("Until", until), Given("Period", per)
    return query_of("user", *given, NOW_S, ZONE).period_starts


@pytest.mark.parametrize(
    ("since", "until", "per", "names"),
    [
        ("2d", None, "day", ["2026-03-30", "2026-03-31", "2026-04-01"]),
        ("2026-03-19", "2026-03-30", "week", ["2026-03-16", "2026-03-23"]),
        ("2025-12-31", "2026-03-01", "month", ["2025-12-01", "2026-01-01", "2026-02-01"]),
        ("2026-03-31T23:00Z", "9999-01-01", "month", ["2026-04-01"]),
    ],
)
def test_periods_follow_the_local_calendar_and_are_named_by_their_first_day(
    since, until, per, names
):
    periods = [Usage.Period(since=each) for each in starts(since, until, per)]
    assert [period_name(each, per, ZONE) for each in periods] == names


def test_the_day_on_which_the_clocks_go_forward_has_23_hours():
    found = starts("2026-03-28", "2026-03-31", "day")
    assert [(b - a) / 3600 for a, b in pairwise(found)] == [24, 23]


@pytest.mark.parametrize(
    ("since", "until", "message"),
    [
        ("soon", None, "Since: 'soon': must be a duration"),
        ("1d", "2d", "Since: '1d': must be in the past, and before Until"),
        ("1d", "2026-13-01", "Until: '2026-13-01'"),
        ("1970-01-01", None, "Period: 'day': splits the window into more than 1000 periods"),
    ],
)
def test_an_invalid_window_is_refused_by_the_name_of_its_field(since, until, message):
    with pytest.raises(InvalidValue, match=message):
        starts(since, until, "day")


def test_gpu_time_that_was_not_measured_is_neither_busy_nor_idle():
    report = Usage()
    report.rows.add(name="ann", gpu_hours=10, measured_gpu_hours=6, busy_gpu_hours=2)
    report.rows.add(name="bob", gpu_hours=5)
    keys = "busy_gpu_hours", "idle_gpu_hours", "unmeasured_gpu_hours"
    found = [[row[key] for key in keys] for row in rows_of(report, report.rows, "user")]
    assert found == [[2, 4, 4], [None, None, 5]]
