"""Matching of maintenance schedule entries to agents, and schedule validation."""

import pytest

from master.core.state import machines
from master.core.state.machines import MODE, Machines
from mesos_py.errors import InvalidValue
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.operators import machine, window


def agent(hostname="web1", ip="10.0.0.1"):
    return pb.AgentInfo(hostname=hostname, ip=ip)


def scheduled(*windows, now=None):
    return Machines(machines.with_schedule(now or Machines(), mt.Schedule(windows=windows)))


def down(*entries, rest=()):
    found = scheduled(window(*entries, *rest))
    return Machines(machines.with_machines_down(found, entries))


# ---- Which agents ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("entry", "fits"),
    [
        (machine("web1"), True),
        (machine("WEB1"), True),
        (machine("web1", "10.0.0.1"), True),
        (machine("", "10.0.0.1"), True),
        (machine("web1", "10.0.0.2"), False),
        (machine("web2", "10.0.0.1"), False),
        (machine("web"), False),
        (machine("", "10.0.0.2"), False),
    ],
)
def test_maintenance_schedule_entry_matches_only_if_its_hostname_and_ip_match(entry, fits):
    assert (scheduled(window(entry)).of(agent()) is not None) == fits


def test_maintenance_schedule_matches_hostnames_case_insensitively():
    assert scheduled(window("web1")).of(agent("WEB1")) is not None


def test_machine_ip_addresses_are_normalized_before_matching():
    found = scheduled(window(machine("", "2001:DB8:0:0::1")))
    assert found.of(agent(ip="2001:db8::1")) is not None


@pytest.mark.parametrize("ip", ["", "nonsense"])
def test_agent_without_a_valid_ip_matches_the_maintenance_schedule_by_hostname_only(ip):
    assert scheduled(window("web1")).of(agent(ip=ip)) is not None
    assert scheduled(window(machine("web1", "10.0.0.1"))).of(agent(ip=ip)) is None


def test_empty_maintenance_schedule_matches_no_agent():
    assert Machines().of(agent()) is None
    assert not Machines()


def test_earliest_of_several_matching_maintenance_windows_applies():
    found = scheduled(window("web1", start_s=50), window(machine("", "10.0.0.1"), start_s=40))
    assert found.unavailability_of(agent()).start.nanoseconds == 40 * 10**9


def test_agent_is_down_if_any_matching_maintenance_entry_is_down():
    found = scheduled(window("web1", start_s=50), window(machine("", "10.0.0.1"), start_s=40))
    found = Machines(machines.with_machines_down(found, [machine("web1")]))
    assert found.is_down(agent())


# ---- Schedules -------------------------------------------------------------------------------


def test_machines_scheduled_for_maintenance_are_in_draining_mode():
    found = scheduled(window("a", "b", start_s=5, duration_s=60))
    assert [(each.id.hostname, each.mode) for each in found] == [
        ("a", MODE.DRAINING),
        ("b", MODE.DRAINING),
    ]
    assert {each.unavailability.duration.nanoseconds for each in found} == {60 * 10**9}


NO_START = mt.Window(machine_ids=[machine("a")])
NEGATIVE = window("a", duration_s=-1)


@pytest.mark.parametrize(
    ("windows", "field", "reason"),
    [
        ([window()], "machine_ids", "at least one machine"),
        ([window(machine())], "machine_ids", "a host name or an IP address"),
        ([window(machine("a", "nonsense"))], "machine_ids.ip", "not a valid IP address"),
        ([window("a", "A")], "machine_ids", "named twice"),
        ([window("a"), window("b", "a")], "machine_ids", "more than one window"),
        ([NO_START], "unavailability.start", "missing"),
        ([NEGATIVE], "unavailability.duration", "negative"),
    ],
)
def test_invalid_maintenance_schedule_is_rejected(windows, field, reason):
    with pytest.raises(InvalidValue, match=reason) as caught:
        scheduled(*windows)
    assert caught.value.field == f"schedule.windows.{field}"


def test_hostname_with_and_without_an_ip_are_distinct_maintenance_entries():
    assert len(list(scheduled(window("a", machine("a", "10.0.0.1"))))) == 2


def test_a_machine_that_is_down_must_stay_in_the_maintenance_schedule():
    now = down(machine("a"), rest=[machine("b")])
    with pytest.raises(InvalidValue, match="'a': is down, and must stay in the schedule"):
        scheduled(window("b"), now=now)
    found = scheduled(window("A", "c", start_s=7), now=now)
    assert [each.mode for each in found] == [MODE.DOWN, MODE.DRAINING]


# ---- Down and up -----------------------------------------------------------------------------


def test_machine_down_requires_a_scheduled_machine_that_is_not_yet_down():
    found = scheduled(window("a", "b"))
    with pytest.raises(InvalidValue, match="'c': is not in the schedule"):
        machines.with_machines_down(found, [machine("c")])
    with pytest.raises(InvalidValue, match="machines: 'a': is named twice"):
        machines.with_machines_down(found, [machine("a"), machine("a")])
    with pytest.raises(InvalidValue, match="at least one machine"):
        machines.with_machines_down(found, [])
    found = Machines(machines.with_machines_down(found, [machine("a")]))
    assert [each.mode for each in found] == [MODE.DOWN, MODE.DRAINING]
    with pytest.raises(InvalidValue, match="'a': is already down"):
        machines.with_machines_down(found, [machine("a")])


def test_machine_brought_up_is_removed_from_the_maintenance_schedule():
    now = down(machine("a"), rest=[machine("b")])
    found = Machines(machines.with_machines_up(now, [machine("A")]))
    assert [each.id.hostname for each in found] == ["b"]
    assert [list(each.machine_ids) for each in found.record.schedule.windows] == [[machine("b")]]


def test_maintenance_window_is_removed_when_its_last_machine_comes_up():
    now = Machines(machines.with_machines_down(scheduled(window("a"), window("b")), [machine("a")]))
    found = Machines(machines.with_machines_up(now, [machine("a")]))
    assert len(found.record.schedule.windows) == 1
    assert not Machines(machines.with_machines_up(down(machine("a")), [machine("a")]))


def test_only_down_machines_can_be_brought_up():
    with pytest.raises(InvalidValue, match="'a': is not down"):
        machines.with_machines_up(scheduled(window("a")), [machine("a")])
    with pytest.raises(InvalidValue, match=r"'c 10\.0\.0\.1': is not down"):
        machines.with_machines_up(Machines(), [machine("c", "10.0.0.1")])
