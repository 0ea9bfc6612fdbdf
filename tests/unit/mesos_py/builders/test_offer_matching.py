"""Matching of items to offers."""

import pytest

from mesos_py.builders.offer_matching import Room, match_offers, resources_of
from mesos_py.builders.volumes import volume_at
from mesos_py.errors import InvalidResources
from mesos_py.resources import Resources
from mesos_py.testing.builders import make_offer
from tests.kit.master.reserving import amount, by, volume

ADS = by("ads", "alice")


def offer(name, text):
    return make_offer(name, name, resources=Resources.parse(text))


def placed(offers, waiting, need):
    result, left = match_offers(offers, waiting, need)
    return {offer.id.value: items for offer, items in result}, left


def test_match_offers_spreads_items_over_offers_round_robin():
    offers = [offer("a", "cpus:2"), offer("b", "cpus:2")]
    chosen, left = placed(offers, [1, 2, 3], lambda _: Resources.of(cpus=1))
    assert chosen == {"a": [1, 3], "b": [2]}
    assert left == []


def test_items_that_fit_no_offer_stay_in_order_and_do_not_block_others():
    needs = {"big": Resources.of(cpus=4), "small": Resources.of(cpus=1)}
    offers = [offer("a", "cpus:1"), offer("b", "cpus:1")]
    waiting = ["big", "small", "big", "small", "small"]
    chosen, left = placed(offers, waiting, needs.__getitem__)
    assert chosen == {"a": ["small"], "b": ["small"]}
    assert left == ["big", "big", "small"]


def test_match_offers_returns_an_unused_offer_with_no_items():
    chosen, _ = placed([offer("a", "cpus:1")], [], lambda _: Resources.of(cpus=1))
    assert chosen == {"a": []}
    assert placed([], [1], lambda _: Resources.of(cpus=1)) == ({}, [1])


def test_ten_tasks_of_a_tenth_cpu_fit_exactly_in_one_cpu():
    chosen, left = placed([offer("a", "cpus:1")], range(11), lambda _: Resources.of(cpus=0.1))
    assert len(chosen["a"]) == 10
    assert left == [10]


def test_taking_from_an_offer_reduces_its_remaining_resources_only_on_success():
    room = Room(offer("a", "cpus:1;mem:64"))
    assert not room.take(Resources.of(cpus=2))
    assert room.left == resources_of(room.offer)
    assert room.take(Resources.of(cpus=1))
    assert room.left == Resources.of(mem=64)


def test_ports_are_taken_from_an_offer_by_count_and_never_twice():
    room = Room(offer("a", "cpus:4;ports:[31000-31005]"))
    first = room.take_some(cpus=1, ports=4)
    second = room.take_some(cpus=1, ports=2)
    assert first is not None
    assert second is not None
    assert first.pick("ports", 4) == (31000, 31001, 31002, 31003)
    assert second.pick("ports", 2) == (31004, 31005)
    assert room.take_some(cpus=1, ports=1) is None
    assert room.left == Resources.of(cpus=2)


def test_failed_attempt_to_take_resources_from_an_offer_consumes_no_ports():
    room = Room(offer("a", "cpus:1;ports:[1-9]"))
    assert room.take_some(cpus=2, ports=1) is None
    assert room.left == resources_of(room.offer)


def test_match_offers_skips_time_limited_offers():
    short = offer("short", "cpus:4")
    short.max_task_duration.nanoseconds = 10**9
    chosen, left = placed([short, offer("any", "cpus:1")], [1, 2], lambda _: Resources.of(cpus=1))
    assert chosen == {"short": [], "any": [1]}
    assert left == [2]


# ---- What is reserved, and volumes -------------------------------------------


def offer_of(name, resources):
    return make_offer(name, name, resources=resources)


def test_requested_volume_matches_an_offered_one_with_a_different_container_path():
    made = volume(ADS, 64, path="data")
    need = volume_at(made, "elsewhere", read_only=True) + Resources.of(cpus=1)
    offers = [offer("a", "cpus:4"), offer_of("b", made + Resources.of(cpus=1))]
    chosen, left = placed(offers, ["x", "y"], lambda _: need)
    assert (chosen, left) == ({"a": [], "b": ["x"]}, ["y"])
    room = Room(offers[1])
    assert room.take(need)
    assert not room.left


def test_offered_volume_with_a_different_size_or_id_does_not_match():
    room = Room(offer_of("a", volume(ADS, 64)))
    assert not room.take(volume(ADS, 63))
    assert not room.take(volume(ADS, 64, "v2"))
    assert room.take(volume(ADS, 64))


def test_offer_take_any_prefers_reserved_resources_and_never_takes_volumes():
    narrow = (*by("ads"), *by("ads/x"))
    there = (
        Resources.of(cpus=4, mem=64, disk=3, ports=[(1, 9)])
        + amount(ADS, cpus=1, ports=(20, 21))
        + amount(narrow, cpus=0.5)
        + volume(ADS, 64)
    )
    room = Room(offer_of("a", there))
    first = room.take_any(Resources.of(cpus=1, ports=[(9, 9), (20, 20)]))
    assert first == (
        amount(narrow, cpus=0.5)
        + amount(ADS, cpus=0.5, ports=(20, 20))
        + Resources.of(ports=[(9, 9)])
    )
    second = room.take_any(Resources.of(cpus=2))
    assert second == amount(ADS, cpus=0.5) + Resources.of(cpus=1.5)
    left = room.left
    for more in (Resources.of(disk=4), Resources.of(cpus=3), Resources.of(ports=[(20, 20)])):
        assert room.take_any(more) is None
    assert room.left is left
    assert left + first + second == there


def test_offer_take_any_takes_set_items_from_reserved_and_unreserved_resources():
    there = Resources.parse_reserved("names:{a,b};names(ads):{c,d}")
    room = Room(offer_of("a", there))
    assert room.take_any(Resources.parse("names:{b,c}")) == Resources.parse_reserved(
        "names:{b};names(ads):{c}"
    )
    assert room.take_any(Resources.parse("names:{b}")) is None


def test_offer_take_any_rejects_a_request_with_reservations():
    with pytest.raises(InvalidResources, match=r"wanted\.cpus.*not allowed here"):
        Room(offer("a", "cpus:1")).take_any(amount(ADS, cpus=1))


def test_offer_take_any_of_an_empty_request_takes_nothing():
    assert Room(offer("a", "cpus:1")).take_any(Resources()) == Resources()


def test_match_offers_uses_reserved_resources_only_if_asked():
    half = Resources.of(cpus=1, mem=1) + amount(ADS, cpus=1, mem=64)
    need = Resources.of(cpus=1, mem=32)
    offers = [offer_of("a", half), offer("b", "cpus:1;mem:32")]
    assert placed(offers, [1, 2, 3], lambda _: need) == ({"a": [], "b": [1]}, [2, 3])
    result, left = match_offers(offers, [1, 2, 3, 4], lambda _: need, reserved=True)
    assert [items for _, items in result] == [[1, 3], [2]]
    assert left == [4]
    # `take_any` picks the matching reservations in the same way.
    room = Room(offers[0])
    taken = [room.take_any(need) for _ in result[0][1]]
    assert taken == [
        amount(ADS, cpus=1, mem=32),
        amount(ADS, mem=32) + Resources.of(cpus=1),
    ]
