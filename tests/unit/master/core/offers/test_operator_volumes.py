"""Operator-created persistent volumes, made from unused resources, including offered ones."""

import pytest

from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound
from mesos_py.resources.vector import EMPTY
from tests.kit.master.core import World
from tests.kit.master.reserving import (
    Operation,
    amount,
    by,
    create,
    destroy,
    grow,
    launch,
    ordered,
    reserve,
    shrink,
    unreserve,
    volume,
)

OPS = by("ops", "olga")
DISK = amount(OPS, disk=100)
MADE = volume(OPS, 40, principal="olga")


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


@pytest.fixture
def agent(world):
    made = world.agent(resources="cpus:4;mem:400;disk:200")
    operate(world, made, reserve(DISK))
    return made


def operate(world, agent, operation):
    world.core.operate(agent.id, operation, world.clock.now())


def test_volume_can_be_created_grown_shrunk_and_destroyed(world, agent):
    for operation, then in (
        (create(MADE), MADE + amount(OPS, disk=60)),
        (grow(MADE, amount(OPS, disk=10)), volume(OPS, 50, principal="olga")),
        (shrink(volume(OPS, 50, principal="olga"), 30), volume(OPS, 20, principal="olga")),
        (destroy(volume(OPS, 20, principal="olga")), DISK),
    ):
        operate(world, agent, operation)
        assert world.cluster.ledger.total(agent.id).contains(then)
    assert len(ordered(agent)) == 5


def test_operator_can_create_a_volume_with_any_principal(world, agent):
    operate(world, agent, create(volume(OPS, 10)))
    operate(world, agent, create(volume(OPS, 10, "v2", principal="x")))


def test_destroy_rescinds_the_offer_that_contains_the_volume(world, agent):
    operate(world, agent, create(MADE))
    operate(world, agent, reserve(amount(OPS, cpus=1, mem=100)))
    framework = world.framework(role="ops")
    (offer,) = framework.offers()
    operate(world, agent, destroy(MADE))
    assert framework.kinds() == ["RESCIND"]
    assert offer.id.value not in world.cluster.offers


def test_create_volume_does_not_rescind_unrelated_offers(world, agent):
    framework = world.framework(role="web")
    (offer,) = framework.offers()
    operate(world, agent, create(MADE))
    assert framework.kinds() == []
    assert offer.id.value in world.cluster.offers


@pytest.mark.parametrize(
    ("operation", "error", "why"),
    [
        (create(MADE), InvalidValue, "already has a volume with this id"),
        (create(volume(by("ops"), 1)), InvalidValue, "already has a volume with this id"),
        (create(volume(OPS, 1, principal="x")), InvalidValue, "already has a volume"),
        (
            create(volume(OPS, 70, "v2")),
            Conflict,
            "^disk reserved for ops by olga: 70 wanted, 60 available",
        ),
        (
            create(volume(by("web"), 1, "v2")),
            Conflict,
            "^disk reserved for web: 1 wanted, 0 available",
        ),
        (create(EMPTY), InvalidValue, "must not be empty"),
        (Operation(type=Operation.CREATE), InvalidValue, "is missing"),
        (destroy(volume(OPS, 40, "v2")), InvalidValue, "'v2': the agent has no such volume"),
        (destroy(volume(OPS, 10, principal="olga")), InvalidValue, "cannot be split"),
        (grow(volume(OPS, 40, "v2"), amount(OPS, disk=1)), Conflict, "has no such volume"),
        (shrink(volume(OPS, 10, principal="olga"), 1), Conflict, "cannot be split"),
        (grow(MADE, amount(OPS, disk=61)), Conflict, "61 wanted, 60 available"),
        (shrink(MADE, 40), InvalidValue, "must be less than the volume"),
        (unreserve(MADE), InvalidValue, "has to be destroyed first"),
    ],
)
def test_invalid_volume_operation_is_rejected_and_changes_nothing(
    world, agent, operation, error, why
):
    operate(world, agent, create(MADE))
    ordered(agent)
    before = world.cluster.ledger.total(agent.id)
    with pytest.raises(error, match=why):
        operate(world, agent, operation)
    assert not ordered(agent)
    assert world.cluster.ledger.total(agent.id) == before


def test_volume_in_use_cannot_be_destroyed_or_resized(world, agent):
    operate(world, agent, create(MADE))
    operate(world, agent, reserve(amount(OPS, cpus=1, mem=100)))
    framework = world.framework(role="ops")
    (offer,) = framework.offers()
    task = world.task("t1", agent.id)
    task.ClearField("resources")
    task.resources.extend((MADE + amount(OPS, mem=32)).to_proto())
    framework.accept([offer], [launch(task)])
    with pytest.raises(InvalidValue, match="'v1': is in use"):
        operate(world, agent, destroy(MADE))
    for operation in (grow(MADE, amount(OPS, disk=1)), shrink(MADE, 1)):
        with pytest.raises(Conflict, match="'v1': is in use"):
            operate(world, agent, operation)


def test_create_volume_on_an_unknown_or_disconnected_agent_is_rejected(world, agent):
    with pytest.raises(NotFound):
        world.core.operate("nobody", create(MADE), world.clock.now())
    agent.disconnect()
    with pytest.raises(Conflict, match="disconnected"):
        operate(world, agent, create(MADE))


def test_empty_operation_of_any_type_raises_a_mesos_py_error(world, agent):
    for number in range(-1, 20):
        with pytest.raises(MesosPyError):
            operate(world, agent, Operation(type=number))  # type: ignore[arg-type]
