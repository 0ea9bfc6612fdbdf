"""An agent's resources and attributes, parsed from text or detected on the host."""

import pytest

from agent.resources import detect, ephemeral_overlap, offered, parse_attributes, usable_mb
from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.v1 import types_pb2 as pb


@pytest.mark.parametrize(
    ("total", "kept", "left"),
    [(16384, 1024, 15360), (2048, 1024, 1024), (2047, 1024, 1023), (1000, 1024, 500)],
)
def test_usable_host_capacity_is_the_total_minus_a_reserve_or_half_on_small_hosts(
    total, kept, left
):
    assert usable_mb(total, kept) == left


def test_resource_detection_finds_cpus_memory_and_the_default_port_range(tmp_path):
    found = detect(tmp_path)
    assert found.scalar("cpus") >= 1
    assert found.scalar("mem") > 0
    assert found.ranges["ports"] == ((31000, 32000),)


def test_resources_flag_overrides_detected_resources_per_name(tmp_path):
    merged = offered("cpus:2.5;gpus:1;ports:[1-9]", tmp_path)
    found = detect(tmp_path)
    assert (merged.scalar("cpus"), merged.scalar("gpus")) == (2.5, 1.0)
    assert merged.ranges["ports"] == ((1, 9),)
    assert merged.scalars["mem"] == found.scalars["mem"]
    assert offered("", tmp_path).scalars["cpus"] == found.scalars["cpus"]


def test_zero_or_empty_value_removes_a_detected_resource(tmp_path):
    merged = offered("cpus:1; disk:0 ;ports:[];mem:0.00", tmp_path)
    assert merged.names() == ["cpus"]


@pytest.mark.parametrize(
    "text",
    [
        "cpus:1;cpus(ads):0;mem(ads): 0.0 ;disk(a/b):0;ports(ads):[ ];names:{}; names(ads):{ }",
        """[
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}},
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0}, "role": "ads"},
            {"name": "mem", "type": "SCALAR", "scalar": {"value": 0}},
            {"name": "disk", "type": "SCALAR", "scalar": {"value": 0},
             "reservations": [{"type": "STATIC", "role": "ads"}]},
            {"name": "ports", "type": "RANGES", "ranges": {"range": []}},
            {"name": "names", "type": "SET", "set": {"item": []}}
        ]""",
    ],
)
def test_empty_reserved_resources_are_dropped_and_not_autodetected(text, tmp_path):
    """Match Mesos, which ignores empty quantities and detects nothing in their place."""
    assert str(offered(text, tmp_path)) == "cpus:1"


def test_static_reservation_replaces_the_detected_resource_of_that_name(tmp_path):
    merged = offered("cpus(ads):2;cpus(web):1;mem(*):64;ports(ads):[1-9]", tmp_path)
    assert str(merged.only(lambda name: name != "disk")) == (
        "cpus(ads):2;cpus(web):1;mem:64;ports(ads):[1-9]"
    )
    assert merged.scalars["disk"] == detect(tmp_path).scalars["disk"]


def test_resources_can_be_given_as_json(tmp_path):
    text = """ [
        {"name": "cpus", "type": "SCALAR", "scalar": {"value": 2}, "role": "ads"},
        {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.5}},
        {"name": "mem", "type": "SCALAR", "scalar": {"value": 64},
         "reservations": [{"type": "STATIC", "role": "ads"}]},
        {"name": "ports", "type": "RANGES", "ranges": {"range": [{"begin": 1, "end": 9}]}}
    ]"""
    merged = offered(text, tmp_path)
    assert str(merged.only(lambda name: name != "disk")) == (
        "cpus(ads):2;cpus:1.5;mem(ads):64;ports:[1-9]"
    )


@pytest.mark.parametrize(
    "text",
    [
        "cpus",
        "cpus:-1",
        "cpus:nan",
        "cpus:0.0001",
        "a:1;a:{x}",
        "cpus:[1-2]",
        "mem:{a}",
        "ports:5",
        "ports:[9-1]",
        "gpus:0.5",
        "a b:1",
        "cpus:0;mem:0;disk:0;ports:[]",
        "cpus(a b):1",
        "cpus(ads:1",
        "cpus(/ads):0;mem:1",
        '[{"name":"ports","type":"RANGES"}]',
        "cpus(ads):[1-2]",
        "ports(ads):5",
        "ports(ads):[1-9];ports:[9-10]",
        "[",
        '[{"name":"cpus"}]',
        '[{"name":"cpus","type":"SCALAR","scalar":{"value":1},"role":"ads","reservation":{}}]',
        '[{"name":"cpus","type":"SCALAR","scalar":{"value":1},"revocable":{}}]',
    ],
)
def test_malformed_resources_are_refused(text, tmp_path):
    with pytest.raises(InvalidResources):
        offered(text, tmp_path)


def test_attributes_are_parsed_as_text_scalar_ranges_and_sets():
    rack, count, ports, zones = parse_attributes("rack:r1:a; n:3.5 ;ports:[1-2, 5-5];z:{a, b}")
    assert (rack.type, rack.text.value) == (pb.Value.TEXT, "r1:a")
    assert (count.type, count.scalar.value) == (pb.Value.SCALAR, 3.5)
    assert [(each.begin, each.end) for each in ports.ranges.range] == [(1, 2), (5, 5)]
    assert list(zones.set.item) == ["a", "b"]
    assert parse_attributes("") == []


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("rack", "NAME:VALUE"),
        ("rack:", "NAME:VALUE"),
        (":x", "not a valid attribute name"),
        ("a b:1", "not a valid attribute name"),
        ("p:[1", "must end"),
        ("p:[x-2]", "BEGIN-END"),
        ("s:{a", "must end"),
        ("s:{a,a}", "duplicate"),
        ("s:{}", "empty"),
        ("t:a\x01", "control"),
    ],
)
def test_malformed_attributes_are_refused(text, words):
    with pytest.raises(InvalidValue, match=words):
        parse_attributes(text)


@pytest.mark.parametrize(
    ("offered_ports", "kernels_own", "reserved", "taken"),
    [
        (((31000, 32000),), "32768\t60999\n", "\n", ()),
        (((31000, 33000),), "32768\t60999\n", "\n", ((32768, 33000),)),
        (((40000, 40009), (50000, 50000)), "32768 60999", "40000-40004,50000", ((40005, 40009),)),
        (((1, 65535),), "32768 60999", "", ((32768, 60999),)),
        ((), "32768 60999", "", ()),
    ],
)
def test_overlap_with_the_ephemeral_port_range_is_detected(
    offered_ports, kernels_own, reserved, taken
):
    assert ephemeral_overlap(offered_ports, kernels_own, reserved) == taken


def test_repeated_resources_add_up_and_repeated_attributes_are_kept(tmp_path):
    merged = offered("cpus:1;cpus:2;ports:[1-2];ports:[5-6]", tmp_path)
    assert (merged.scalar("cpus"), merged.ranges["ports"]) == (3, ((1, 2), (5, 6)))
    assert [each.text.value for each in parse_attributes("tag:a;tag:b")] == ["a", "b"]
