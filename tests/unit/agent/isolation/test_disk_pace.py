"""The interval between checks of a container's disk usage."""

from hypothesis import given
from hypothesis import strategies as st

from agent.isolation.disk.poll_interval import IDLE_RATIO, SPEEDUP, next_check_s

MB = 1 << 20


def test_disk_usage_far_below_the_limit_is_checked_at_the_normal_interval():
    assert next_check_s(15, 0.01, 10 * MB, 100 * MB) == 15


def test_disk_usage_without_a_limit_is_checked_at_the_normal_interval():
    assert next_check_s(15, 0.01, 10 * MB, None, growth=1e12) == 15


def test_disk_usage_near_the_limit_is_checked_more_often():
    assert next_check_s(15, 0.01, 80 * MB, 100 * MB) == 15 / SPEEDUP


def test_disk_usage_growing_toward_the_limit_is_checked_more_often():
    assert next_check_s(15, 0.01, 10 * MB, 100 * MB, growth=5 * MB) == 15 / SPEEDUP


def test_shrinking_disk_usage_near_the_limit_is_still_checked_more_often():
    assert next_check_s(15, 0.01, 80 * MB, 100 * MB, growth=-100 * MB) == 15 / SPEEDUP


def test_slow_disk_scan_lengthens_the_check_interval_even_near_the_limit():
    assert next_check_s(15, 3, 99 * MB, 100 * MB) == 3 * IDLE_RATIO


@given(
    st.floats(0.1, 1e4),
    st.floats(0, 1e4),
    st.integers(0, 2**60),
    st.none() | st.integers(0, 2**60),
    st.floats(-1e18, 1e18),
)
def test_disk_check_interval_stays_in_bounds_and_caps_the_scan_duty_cycle(
    interval_s, took_s, used, limit, growth
):
    wait_s = next_check_s(interval_s, took_s, used, limit, growth)
    assert wait_s >= took_s * IDLE_RATIO
    assert interval_s / SPEEDUP <= wait_s <= max(interval_s, took_s * IDLE_RATIO)
