"""Operator RESERVE and UNRESERVE of unused resources, including offered ones."""

import pytest

from master.core.offers import resource_operations
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound, TooLarge
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.reserving import Operation, amount, by, reserve, unreserve

OPS = by("ops", "olga")
TWO = amount(OPS, cpus=2)


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


@pytest.fixture
def agent(world):
    return world.agent(resources="cpus:4;mem:400")


def operate(world, agent, operation):
    agent_id = agent if isinstance(agent, str) else agent.id
    world.core.operate(agent_id, operation, world.clock.now())


def ordered(agent):
    kind = agent_pb2.Event.APPLY_OPERATION
    return [event.apply_operation.operation for event in agent.take(kind)]


def test_operator_can_reserve_and_unreserve_free_resources(world, agent):
    operate(world, agent, reserve(TWO))
    (order,) = ordered(agent)
    assert not order.HasField("framework_id")
    assert Resources.from_proto("it", order.info.reserve.resources) == TWO
    assert world.cluster.ledger.free(agent.id) == TWO + amount(cpus=2, mem=400)
    (offer,) = world.framework(role="ops").offers()
    assert Resources.from_proto("offer", offer.resources).contains(TWO)
    operate(world, agent, unreserve(TWO))
    assert world.cluster.ledger.total(agent.id) == amount(cpus=4, mem=400)


def test_reservation_can_be_moved_to_another_role(world, agent):
    operate(world, agent, reserve(TWO))
    operate(world, agent, reserve(amount(by("web"), cpus=1), source=amount(OPS, cpus=1)))
    both = amount(by("web"), cpus=1) + amount(OPS, cpus=1)
    assert world.cluster.ledger.total(agent.id) == both + amount(cpus=2, mem=400)


def test_reserve_rescinds_only_the_offers_it_needs(world, agent):
    other = world.agent(resources="cpus:4;mem:400")
    framework = world.framework(role="web")
    offers = framework.offers()
    assert len(offers) == 2
    operate(world, agent, reserve(TWO))
    assert framework.kinds() == ["RESCIND"]
    assert [offer.agent_id for offer in world.cluster.offers.values()] == [other.id]
    framework.decline(*[each for each in offers if each.agent_id.value == other.id], refuse_s=3600)
    # The master briefly filters the resources on the framework's behalf, as in Mesos.
    assert framework.offers() == []
    world.advance(5)
    (again,) = framework.offers()
    assert Resources.from_proto("offer", again.resources) == amount(cpus=2, mem=400)


def test_unreserve_does_not_rescind_unrelated_offers(world, agent):
    operate(world, agent, reserve(TWO))
    framework = world.framework(role="web")
    (offer,) = framework.offers()
    operate(world, agent, unreserve(TWO))
    assert framework.kinds() == []
    assert list(world.cluster.offers) == [offer.id.value]


def test_reserving_resources_used_by_a_task_is_a_conflict(world, agent):
    framework = world.framework(role="web")
    framework.start("t1", text="cpus:3;mem:32")
    framework.take()
    with pytest.raises(Conflict, match="2 wanted, 1 available"):
        operate(world, agent, reserve(TWO))
    assert not ordered(agent)
    assert world.cluster.ledger.total(agent.id) == amount(cpus=4, mem=400)


def test_operation_with_too_many_resources_is_rejected(monkeypatch, world, agent):
    monkeypatch.setattr(resource_operations, "MAX_RESERVATIONS", 3)
    monkeypatch.setattr(resource_operations, "conversion_of", None)
    large = reserve(TWO, source=TWO)
    large.reserve.source.extend(3 * TWO.to_proto())
    with pytest.raises(TooLarge, match="names 4 resources; the limit is 3"):
        operate(world, agent, large)
    assert not ordered(agent)


def test_unsatisfiable_reserve_rescinds_no_offers(world, agent):
    framework = world.framework(role="web")
    assert framework.offers()
    with pytest.raises(Conflict):
        operate(world, agent, reserve(amount(OPS, cpus=5)))
    assert framework.kinds() == []


@pytest.mark.parametrize(
    ("operation", "error"),
    [
        (reserve(amount(cpus=1)), InvalidValue),
        (unreserve(Resources.parse_reserved("cpus(ops):1")), InvalidValue),
        (unreserve(TWO), Conflict),
        (reserve(TWO, source=amount(cpus=1)), InvalidValue),
        (Operation(type=Operation.CREATE), InvalidValue),
    ],
)
def test_invalid_or_conflicting_reservation_operation_is_rejected(world, agent, operation, error):
    with pytest.raises(error):
        operate(world, agent, operation)
    assert not ordered(agent)


def test_reserve_on_an_unknown_or_disconnected_agent_is_rejected(world, agent):
    with pytest.raises(NotFound):
        operate(world, "nobody", reserve(TWO))
    agent.disconnect()
    with pytest.raises(Conflict, match="disconnected"):
        operate(world, agent, reserve(TWO))
    world.advance(3600)
    with pytest.raises(NotFound):
        operate(world, agent, reserve(TWO))


def test_agent_that_drops_a_reservation_must_reregister(world, agent):
    operate(world, agent, reserve(TWO))
    (order,) = ordered(agent)
    order.latest_status.state = pb.OPERATION_DROPPED
    update = agent_pb2.Call.UpdateOperation(operation=order)
    link = agent.link
    agent.call(type=agent_pb2.Call.UPDATE_OPERATION, update_operation=update)
    assert link in world.outbox.closed
    agent.register()
    assert world.cluster.ledger.total(agent.id) == amount(cpus=4, mem=400)


def test_empty_operation_of_any_type_raises_a_mesos_py_error(world, agent):
    for number in range(-1, 20):
        with pytest.raises(MesosPyError):
            operate(world, agent, Operation(type=number))  # type: ignore[arg-type]
