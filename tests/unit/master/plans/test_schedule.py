"""Intervals, time zones and daylight saving time."""

import itertools
from datetime import UTC, date, datetime

import pytest

from master.allocator.plan import schedule
from tests.kit.master.plans import load_plan

ZONES = ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Asia/Kathmandu", "UTC"]


def plan_with(zone="Europe/Berlin", **intervals):
    tables = "".join(
        f'[[interval]]\nname = "{name}"\nfrom = "{start}"\nto = "{end}"\n{"".join(extra)}\n'
        'set = [{ path = "a", share_ratio = 2 }]\n'
        for name, (start, end, *extra) in intervals.items()
    )
    return load_plan({"a": ""}, tables=tables, zone=zone)


def utc(*parts):
    return datetime(2026, *parts, tzinfo=UTC).timestamp()


def test_plan_date_intervals_override_weekday_intervals_which_override_daily():
    plan = plan_with(
        daily=("08:00", "18:00"),
        weekend=("00:00", "24:00", 'days = ["sat", "sun"]'),
        holiday=("09:00", "12:00", "dates = [2026-12-26]"),
    )
    days = [date(2026, 12, day) for day in (25, 26, 27)]
    assert [schedule.interval_at(plan, day, 600) for day in days] == ["daily", "holiday", "weekend"]
    assert schedule.interval_at(plan, days[0], 18 * 60) == ""


def test_plan_interval_across_midnight_applies_on_the_weekday_it_starts():
    plan = plan_with(night=("22:00", "06:00", 'days = ["fri"]'))
    assert schedule.interval_at(plan, date(2026, 12, 25), 60) == ""
    assert schedule.interval_at(plan, date(2026, 12, 26), 60) == "night"


def test_plan_interval_boundary_in_a_dst_gap_takes_effect_at_the_clock_change():
    period = schedule.period_at(plan_with(x=("02:30", "06:00")), utc(3, 29, 2))
    assert period == ("x", utc(3, 29, 1), utc(3, 29, 4))


def test_plan_interval_boundary_in_a_repeated_dst_hour_takes_effect_once():
    plan = plan_with(x=("02:30", "06:00"))
    # The local time is 02:15 for the second time.
    assert schedule.period_at(plan, utc(10, 25, 1, 15)) == ("x", utc(10, 25, 0, 30), utc(10, 25, 5))


@pytest.mark.long
@pytest.mark.parametrize("zone", ZONES)
def test_plan_periods_cover_a_year_without_gaps_with_two_switches_a_day(zone):
    plan = plan_with(zone, night=("23:30", "02:15"))
    periods = [schedule.period_at(plan, utc(1, 1))]
    while len(periods) < 731:
        periods.append(schedule.period_at(plan, periods[-1].until_s))
    for one, other in itertools.pairwise(periods):
        assert one.since_s < one.until_s == other.since_s
        assert one.name != other.name
    assert periods[-1].since_s - periods[0].since_s == 365 * 86400
