"""Builders for persistent volumes and their operations."""

from typing import Any, cast

import pytest

import mesos_py
from mesos_py import Room, reserve, reserved_for, reserved_in, unreserve
from mesos_py.builders.volumes import (
    create_volume,
    destroy_volume,
    disk_of_volume,
    grow_volume,
    resized_volume,
    shrink_volume,
    volume_at,
    volume_on,
    volumes_in,
)
from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.conversions import conversion_of
from mesos_py.resources.reservation_keys import Reservation, key_of, volume_of
from mesos_py.resources.vector import EMPTY
from mesos_py.resources.volume_info import MAX_PATH_BYTES, MAX_PRINCIPAL_BYTES, Volume
from mesos_py.testing.builders import make_offer
from mesos_py.v1.types_pb2 import Offer
from tests.kit.master import reserving
from tests.kit.master.reserving import amount, by

ADS = by("ads", "alice")
DISK = amount(ADS, disk=64)
MADE = reserving.volume(ADS, 64)


def test_create_volume_operation_contains_the_volume_that_volume_on_builds():
    operation = create_volume(DISK, "v1", "data", operation_id="o1")
    assert operation.type == Offer.Operation.CREATE
    assert operation.id.value == "o1"
    assert Resources.from_proto("volumes", operation.create.volumes) == MADE
    assert volume_on(DISK, "v1", "data") == MADE


def test_volume_principal_is_part_of_its_identity():
    made = volume_on(DISK, "v1", "data", principal="alice")
    assert made == reserving.volume(ADS, 64, principal="alice")
    assert made != MADE


@pytest.mark.parametrize(
    ("disk", "what"),
    [
        (EMPTY, "resources: '': must be a single disk resource"),
        (Resources.of(disk=64), "disk: 'disk': must be reserved disk"),
        (amount(ADS, mem=64), "must be reserved disk that is not already a volume"),
        (MADE, "must be reserved disk that is not already a volume"),
        (amount(ADS, disk=64, cpus=1), "must be a single disk resource"),
        (amount(ADS, ports=(1, 2)), "must be reserved disk"),
    ],
)
def test_volume_requires_a_single_reserved_disk_resource(disk, what):
    for make in (volume_on, create_volume):
        with pytest.raises(InvalidResources) as raised:
            make(disk, "v1", "data")
        assert what in str(raised.value)


@pytest.mark.parametrize(
    ("given", "what"),
    [
        ({"volume_id": ""}, "volume_id: '': must not be empty"),
        ({"volume_id": "a/b"}, "volume_id: 'a/b': must not contain a slash"),
        ({"container_path": "/"}, "container_path: '/': must not be empty or the root"),
        ({"container_path": "a/../../b"}, "container_path: 'a/../../b': must not contain '.'"),
        ({"container_path": "x" * (MAX_PATH_BYTES + 1)}, "container_path: 'xxx"),
        ({"principal": "x" * (MAX_PRINCIPAL_BYTES + 1)}, "principal: 'xxx"),
        ({"volume_id": None}, "volume_id: None: must be a string"),
        (
            {"volume_id": "v\ud800"},
            r"volume_id: 'v\ud800': contains '\ud800', which is not a valid character",
        ),
        ({"container_path": 7}, "container_path: 7: must be a string"),
        ({"container_path": "\udcff"}, r"container_path: '\udcff': contains"),
        ({"principal": b"bob"}, "principal: b'bob': must be a string"),
        ({"principal": "\ud800"}, r"principal: '\ud800': contains"),
    ],
)
def test_invalid_volume_argument_error_names_the_argument(given, what):
    arguments = {"volume_id": "v1", "container_path": "data", **given}
    for make in (volume_on, create_volume):
        with pytest.raises(InvalidResources) as raised:
            make(DISK, **arguments)
        assert str(raised.value).startswith(what)


def test_invalid_operation_id_is_rejected():
    wrongs: tuple[Any, ...] = ("a/b", "\ud800", 7)
    for wrong in wrongs:
        with pytest.raises(InvalidValue, match=r"^operation_id: ") as raised:
            create_volume(DISK, "v1", "data", operation_id=wrong)
        assert raised.value.value == wrong


@pytest.mark.parametrize(
    ("given", "what"),
    [
        ({"role": None}, "role: None: must be a string"),
        ({"role": "\ud800"}, r"role: '\ud800': contains"),
        ({"principal": 7}, "principal: 7: must be a string"),
        ({"principal": "\ud800"}, r"principal: '\ud800': contains"),
        ({"labels": {1: "x"}}, "labels: 1: must be a string"),
        ({"labels": {"\ud800": None}}, r"labels: '\ud800': contains"),
        ({"labels": {"n": 1}}, "labels.n: 1: must be a string"),
        ({"labels": {"n": "\ud800"}}, r"labels.n: '\ud800': contains"),
    ],
)
def test_reservation_builders_reject_invalid_strings(given, what):
    for make in (reserve, reserved_for):
        with pytest.raises(InvalidValue) as raised:
            make(**{"resources": Resources.of(cpus=1), "role": "ads", **given})
        assert str(raised.value).startswith(what)


def test_destroy_volume_builds_the_operation_and_rejects_non_volumes():
    operation = destroy_volume(MADE, operation_id="o1")
    assert (operation.type, operation.id.value) == (Offer.Operation.DESTROY, "o1")
    assert Resources.from_proto("volumes", operation.destroy.volumes) == MADE
    for other in (DISK, EMPTY):
        with pytest.raises(InvalidResources, match=r"destroy\.volumes"):
            destroy_volume(other)


def test_grow_volume_requires_disk_with_the_same_reservation():
    operation = grow_volume(MADE, amount(ADS, disk=6))
    assert operation.type == Offer.Operation.GROW_VOLUME
    assert operation.grow_volume.volume == MADE.to_proto()[0]
    assert operation.grow_volume.addition == amount(ADS, disk=6).to_proto()[0]
    assert resized_volume(MADE, 70) == reserving.volume(ADS, 70)
    for addition in (amount(by("ads"), disk=6), Resources.of(disk=6), EMPTY):
        with pytest.raises(InvalidResources, match=r"grow_volume\.addition|a single disk resource"):
            grow_volume(MADE, addition)


def test_shrink_volume_requires_a_positive_amount_below_the_size():
    operation = shrink_volume(MADE, 60, operation_id="o1")
    assert (operation.type, operation.id.value) == (Offer.Operation.SHRINK_VOLUME, "o1")
    assert operation.shrink_volume.subtract.value == 60
    assert resized_volume(MADE, 4) == reserving.volume(ADS, 4)
    for mb in (64, 65, 0, -1, float("nan")):
        with pytest.raises(InvalidResources, match=r"shrink_volume\.subtract"):
            shrink_volume(MADE, mb)
    with pytest.raises(InvalidResources, match=r"^subtract_mb: 'x': must be a number"):
        shrink_volume(MADE, cast("float", "x"))
    with pytest.raises(InvalidResources, match=r"shrink_volume\.volume"):
        shrink_volume(DISK, 1)


def test_volume_at_sets_the_container_path_and_read_only_mode():
    used = volume_at(MADE, "db/files", read_only=True)
    assert used == reserving.volume(ADS, 64, path="db/files", read_only=True)
    with pytest.raises(InvalidResources, match=r"^container_path: '\.\.'"):
        volume_at(MADE, "..")


@pytest.mark.parametrize("other", [DISK, EMPTY, MADE + DISK])
def test_volume_helpers_reject_anything_but_a_single_volume(other):
    uses = (
        lambda: volume_at(other, "x"),
        lambda: resized_volume(other, 1),
        lambda: disk_of_volume(other),
    )
    for use in uses:
        with pytest.raises(
            InvalidResources, match=r"not a persistent volume|a single disk resource"
        ):
            use()


def test_the_volumes_of_an_offer_are_found_by_their_ids():
    second = reserving.volume(ADS, 9, "v2", principal="bob")
    offered = MADE + second + DISK + Resources.of(cpus=1, disk=5)
    offer = make_offer("o", "o", resources=offered)
    assert volumes_in(mesos_py.resources_of(offer)) == {"v1": MADE, "v2": second}
    assert volumes_in(DISK) == {}


def test_volume_lookup_in_an_offer_prefers_the_subrole_for_a_duplicate_id():
    """Handle an offer for ads/x, which also contains the reservations of ads."""
    below = reserving.volume(by("ads/x"), 9)
    refined = reserving.volume((Reservation("ads"), *by("ads/y")), 7)
    for offered in (below + MADE, MADE + below):
        assert volumes_in(offered) == {"v1": below}
        assert volumes_in(offered, "ads") == {"v1": MADE}
        assert volumes_in(offered, "ads/x") == {"v1": below}
        assert volumes_in(offered, "web") == {}
    assert volumes_in(MADE + refined, "ads/y") == {"v1": refined}


def test_reserve_create_use_destroy_unreserve_restores_the_resources():
    """Follow the example in docs/sdk/schedulers.md, for the first use and for reuse."""
    need, labels = Resources.of(cpus=1, mem=64, disk=512), {"for": "orders"}
    place = reserved_for(Resources.of(cpus=1, mem=64), "db", labels=labels)
    disk = reserved_for(Resources.of(disk=512), "db", labels=labels)
    offered = Resources.of(cpus=4, mem=1024, disk=1024)
    for operation in (reserve(need, "db", labels=labels), create_volume(disk, "orders", "data")):
        offered = conversion_of(operation).apply(offered)
    assert offered.contains(place + volume_on(disk, "orders", "data"))
    room = Room(make_offer("o", "o", resources=offered))
    assert room.take(volumes_in(room.left)["orders"] + place)
    assert not reserved_in(room.left, "db", labels=labels)
    for operation in (
        destroy_volume(volumes_in(offered)["orders"]),
        unreserve(place + disk_of_volume(volumes_in(offered)["orders"])),
    ):
        offered = conversion_of(operation).apply(offered)
    assert offered == Resources.of(cpus=4, mem=1024, disk=1024)


def test_command_task_accepts_a_volume_in_its_resources():
    task = mesos_py.command_task("t", "t", "agent", "true", cpus=1, resources=MADE)
    assert Resources.from_proto("task", task.resources) == MADE + Resources.of(cpus=1)
    (disk,) = (each.disk for each in task.resources if each.name == "disk")
    assert (disk.persistence.id, disk.volume.container_path) == ("v1", "data")


def test_volume_resource_key_encodes_id_path_and_principal():
    (key,) = volume_at(volume_on(DISK, "v1", "data", principal="bob"), "x").names()
    assert volume_of(key) == Volume("v1", "x", "bob")
    assert key == key_of("disk", ADS, Volume("v1", "x", "bob"))
