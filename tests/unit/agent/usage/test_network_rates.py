"""Network rates and the threshold for reporting them."""

import pytest

from agent.usage.network_rates import Sample, should_report, usage_between
from mesos_py.v1.types_pb2 import NetworkUsage

OLD = Sample("eth0", 10.0, 1_000_000, 2_000_000, 100)


def test_network_rates_are_in_megabits_per_second():
    new = Sample("eth0", 12.0, 26_000_000, 2_250_000, 1000)
    assert usage_between(OLD, new) == NetworkUsage(received_mbps=100, sent_mbps=1, speed_mbps=1000)


@pytest.mark.parametrize(
    "change",
    [{"received_bytes": 0}, {"sent_bytes": 0}, {"monotonic_s": 10.0}, {"interface": "eth1"}],
)
def test_incomparable_network_samples_give_no_rate(change):
    assert usage_between(OLD, OLD._replace(**{"monotonic_s": 12.0, **change})) is None


@pytest.mark.parametrize("direction", ["received_mbps", "sent_mbps"])
@pytest.mark.parametrize(
    ("speed", "old", "new", "expected"),
    [
        (1000, 500, 520, False),
        (1000, 500, 521, True),
        (1000, 500, 479, True),
        (100, 0, 4.9, False),
        (100, 0, 5, True),
        (0, 500, 550, False),
        (0, 500, 551, True),
        (0, 0, 4.9, False),
        (0, 5, 0, True),
    ],
)
def test_network_rate_change_is_reported_only_above_the_threshold(
    direction, speed, old, new, expected
):
    reported, current = (NetworkUsage(speed_mbps=speed, **{direction: r}) for r in (old, new))
    assert should_report(reported, current) == expected


def test_changes_of_link_speed_and_of_network_usage_availability_are_reported():
    idle = NetworkUsage()
    assert should_report(idle, NetworkUsage(speed_mbps=10))
    assert should_report(None, idle)
    assert should_report(idle, None)
    assert not should_report(None, None)
