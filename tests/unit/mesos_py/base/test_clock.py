"""The system clock and the manual test clock."""

from mesos_py.base.clock import ManualClock, Now, SystemClock


def test_system_clock_is_monotonic_and_has_a_plausible_wall_time():
    clock = SystemClock()
    first, second = clock.now(), clock.now()
    assert second.monotonic_s >= first.monotonic_s
    assert first.wall_s > 1_700_000_000


def test_manual_clock_changes_only_when_advanced():
    clock = ManualClock(monotonic_s=10.0, wall_s=100.0)
    assert clock.now() == clock.now() == Now(10.0, 100.0)
    assert clock.advance(2.5) == Now(12.5, 102.5)
    assert clock.now() == Now(12.5, 102.5)
