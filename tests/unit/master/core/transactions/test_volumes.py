"""Claims that create the volume of their task."""

import pytest

from mesos_py.builders.reservations import reserve, reserved_for
from mesos_py.builders.volumes import create_volume, destroy_volume, volume_on, volumes_in
from mesos_py.resources import Resources
from mesos_py.v1.cell_pb2 import CommitResult, Rejection
from tests.kit.master.core import World
from tests.kit.master.transactions import SharedFramework, reasons, snapshot

DISK = Resources.of(disk=10)
VOLUME = volume_on(reserved_for(DISK, "r"), "v", "data")
RESERVE, CREATE = reserve(DISK, "r"), create_volume(reserved_for(DISK, "r"), "v", "data")


@pytest.fixture
def scene():
    world = World()
    yield world, world.agent(resources="cpus:4;mem:1024;disk:100"), SharedFramework(world, role="r")
    world.check()


def creating(claim, *operations):
    claim.task.resources.extend(VOLUME.to_proto())
    claim.operations.extend(operations or (RESERVE, CREATE))
    return claim


def test_pending_claim_creates_its_volume_only_at_launch(scene):
    world, a, f = scene
    assert world.framework().offers()
    assert f.commit(creating(f.claim("1", a))).outcome == CommitResult.PENDING
    assert not world.cluster.agents[a.id].total.has_reserved
    world.advance(1)
    assert f.latest.outcome == CommitResult.COMMITTED
    assert volumes_in(world.cluster.agents[a.id].total) == {"v": VOLUME}


def test_gang_that_creates_a_volume_twice_changes_nothing(scene):
    world, a, f = scene
    before = snapshot(world)
    result = f.commit(creating(f.claim("1", a)), creating(f.claim("2", a)), gang=True)
    assert reasons(result) == {"1": "GANG", "2": "NOT_ALLOWED"}
    assert snapshot(world) == before


@pytest.mark.parametrize(
    "operations",
    [
        [RESERVE],
        [destroy_volume(VOLUME)],
        [reserve(DISK + DISK, "r"), CREATE],
        [reserve(DISK + Resources.of(cpus=1), "r"), CREATE],
        [reserve(DISK, "r", operation_id="id"), CREATE],
        [RESERVE, create_volume(reserved_for(DISK, "r"), "unused", "data")],
    ],
)
def test_operations_beyond_the_tasks_volume_are_invalid(scene, operations):
    world, a, f = scene
    assert f.commit(creating(f.claim("1", a), *operations)).reason == Rejection.INVALID
    assert not world.cluster.agents[a.id].total.has_reserved
