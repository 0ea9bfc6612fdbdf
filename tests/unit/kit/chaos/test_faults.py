"""Fault schedules generated from a seed."""

from __future__ import annotations

import pytest

from tests.kit.chaos.faults import FAULTS, Roster, schedule
from tests.kit.chaos.wires import Drop, table

ROSTER = Roster(
    ("master0", "master1"), ("agent0", "agent1"), ("scheduler0",), ("agent1",), ("zookeeper0",)
)


def test_fault_schedule_is_determined_by_the_seed():
    assert schedule(7, ROSTER, 60) == schedule(7, ROSTER, 60)
    assert schedule(7, ROSTER, 60) != schedule(8, ROSTER, 60)


def test_every_fault_is_scheduled_and_only_on_valid_targets():
    steps = [step for seed in range(100) for step in schedule(seed, ROSTER, 60)]
    assert {step.fault for step in steps} == set(FAULTS)
    for step in steps:
        assert step.hosts in FAULTS[step.fault].targets(ROSTER)
        assert 0 < step.at_s < step.until_s


def test_injected_outages_of_the_same_daemon_do_not_overlap():
    for seed in range(100):
        until: dict[tuple[str, ...], float] = {}
        for step in schedule(seed, ROSTER, 60):
            if FAULTS[step.fault].occupies:
                assert until.get(step.hosts, 0) < step.at_s
                until[step.hosts] = step.until_s


@pytest.mark.parametrize(
    ("drop", "rule"),
    [
        (Drop("1.1.1.1"), "ip saddr 1.1.1.1 counter drop"),
        (Drop(target="1.1.1.1", port=7), "ip daddr 1.1.1.1 tcp dport 7 counter drop"),
        (Drop(per_thousand=50), "numgen random mod 1000 < 50 counter drop"),
    ],
)
def test_packet_drop_is_rendered_as_an_nftables_rule(drop, rule):
    assert f"    meta protocol ip {rule}\n" in table([drop])
