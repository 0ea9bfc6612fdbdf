"""How `mesos-py local` splits a machine's resources among its agents."""

import pytest

from mesos_py.cli.commands.local.resource_split import Machine, shares, this_machine, with_own_ports
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources import ranges as rng
from mesos_py.resources.agent_flag import parse

MACHINE = Machine(cpus=8, mem_mb=9000, disk_mb=30_000)


def divided(machine: Machine, agents: int, text: str = "") -> list[Resources]:
    return [Resources.parse_reserved(part) for part in shares(machine, agents, text)]


@pytest.mark.parametrize("agents", [1, 2, 3, 100])
def test_local_agent_ports_do_not_overlap_and_avoid_the_ephemeral_range(agents):
    parts = divided(MACHINE, agents)
    assert len(parts) == agents
    together = [span for part in parts for span in part.ranges["ports"]]
    assert rng.overlap(together) is None
    assert all(20_000 <= begin <= end < 32_768 for begin, end in together)


def test_local_agents_split_resources_evenly_with_at_least_two_cpus_each():
    for agents, cpus in ((1, 8), (2, 4), (3, 2), (50, 2)):
        part = divided(MACHINE, agents)[0]
        assert part.scalar("cpus") == cpus
        assert part.scalar("mem") == 9000 // agents
        assert part.scalar("disk") == 30_000 // agents


def test_local_agents_on_a_tiny_machine_get_the_minimum_resources():
    part = divided(Machine(1, 100, 10), 5)[0]
    assert (part.scalar("cpus"), part.scalar("mem"), part.scalar("disk")) == (2, 64, 64)


def test_given_ports_are_split_and_other_resources_are_copied_to_each_agent():
    given = Resources.parse("cpus:1;mem:64;ports:[10-19];bag:{a,b}")
    parts = with_own_ports(given, 3)
    assert [str(part) for part in parts] == [
        "cpus:1;mem:64;ports:[10-12];bag:{a,b}",
        "cpus:1;mem:64;ports:[13-15];bag:{a,b}",
        "cpus:1;mem:64;ports:[16-18];bag:{a,b}",
    ]


def test_default_port_range_is_split_among_local_agents_if_no_ports_are_given():
    first, second = divided(MACHINE, 2, "cpus:1")
    assert first.ranges["ports"] == ((20_000, 20_999),)
    assert second.ranges["ports"] == ((21_000, 21_999),)


def test_non_contiguous_port_ranges_are_split_evenly_among_local_agents():
    parts = with_own_ports(Resources.parse("cpus:1;ports:[1-2,5-5,9-9]"), 2)
    assert [part.ranges["ports"] for part in parts] == [((1, 2),), ((5, 5), (9, 9))]


def test_fewer_ports_than_local_agents_is_an_error():
    with pytest.raises(InvalidValue, match="agents: 3"):
        with_own_ports(Resources.parse("cpus:1;ports:[1-2]"), 3)


def test_local_agent_resources_default_to_an_equal_share_of_the_machine():
    part = divided(MACHINE, 3, "cpus:9;gpus:1")[0]
    assert str(part) == "mem:3000;disk:10000;cpus:9;gpus:1;ports:[20000-20999]"


def test_explicit_zero_or_empty_resource_overrides_a_local_agents_default():
    assert (
        shares(MACHINE, 2, " disk:0; ports:[] ;cpus:1") == ["mem:4500;cpus:1;disk:0;ports:[]"] * 2
    )


@pytest.mark.parametrize(
    "text",
    [
        *("cpus", "cpus:-1", "ports:[9-1]", "cpus:x"),
        *("cpus():1", "cpus(a//b):1", "cpus(web):-1", "cpus(web)"),
    ],
)
def test_invalid_resource_string_is_rejected(text):
    with pytest.raises(InvalidValue):
        shares(MACHINE, 2, text)


def test_json_and_text_resources_are_split_identically_among_local_agents():
    given = """[{"name":"cpus","role":"web","type":"SCALAR","scalar":{"value":1}},
        {"name":"disk","type":"SCALAR","scalar":{"value":0}}]"""
    expected = shares(MACHINE, 2, "cpus(web):1;disk:0")
    assert list(map(parse, shares(MACHINE, 2, given))) == list(map(parse, expected))


def test_reserved_resources_are_copied_to_each_local_agent():
    parts = shares(MACHINE, 2, "cpus:3;cpus(web):1;bag(web):{a,b}")
    assert parts == [
        "mem:4500;disk:15000;cpus:3;cpus(web):1;ports:[20000-20999];bag(web):{a,b}",
        "mem:4500;disk:15000;cpus:3;cpus(web):1;ports:[21000-21999];bag(web):{a,b}",
    ]


def test_local_agent_resource_given_only_as_reserved_gets_no_unreserved_default():
    """Default only the resources that are not named at all, as the agent's flag does."""
    part = divided(MACHINE, 1, "cpus(web):1;ports(web):[5-9]")[0]
    assert str(part) == "mem:9000;disk:30000;cpus(web):1;ports(web):[5-9]"


def test_ports_of_each_reservation_are_split_separately_among_local_agents():
    parts = divided(MACHINE, 2, "ports:[1-4];ports(web):[11-12];ports(x/y):[20-21]")
    assert [dict(part.ranges) for part in parts] == [
        {"ports": ((1, 2),), "ports(web)": ((11, 11),), "ports(x/y)": ((20, 20),)},
        {"ports": ((3, 4),), "ports(web)": ((12, 12),), "ports(x/y)": ((21, 21),)},
    ]


def test_fewer_ports_of_a_role_than_local_agents_is_an_error():
    with pytest.raises(InvalidValue, match=r"agents: 3: only 2 ports\(web\)"):
        shares(MACHINE, 3, "ports:[1-9];ports(web):[11-12]")


def test_zero_or_empty_reserved_resources_are_passed_through_to_local_agents():
    (part,) = shares(MACHINE, 1, "cpus:1;ports(web):[]; cpus(web) : 0;bag:{ }")
    assert part == "mem:9000;disk:30000;cpus:1;ports(web):[];cpus(web) : 0;bag:{ }"


def test_resource_split_for_zero_agents_is_empty():
    assert divided(MACHINE, 0) == []


def test_this_machine_detects_positive_cpus_memory_and_disk(tmp_path):
    machine = this_machine(tmp_path)
    assert machine.cpus >= 1
    assert machine.mem_mb > 0
    assert machine.disk_mb > 0
