"""Static reservations: who is offered them, in which format, and which may use them."""

import pytest

from master.core.roles import quotas
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

Capability = pb.FrameworkInfo.Capability
MULTI_ROLE = Capability(type=Capability.MULTI_ROLE)
REFINES = Capability(type=Capability.RESERVATION_REFINEMENT)
TOTAL = "cpus:1;mem:100;cpus(ads):3;mem(ads):200;ports(ads):[31000-31009]"


def amount(text):
    return Resources.parse_reserved(text)


def of(message):
    return Resources.from_proto("resources", message.resources)


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


def test_offer_combines_reserved_and_unreserved_resources(world):
    world.agent(resources=TOTAL)
    (offer,) = world.framework(roles=["ads"], capabilities=[MULTI_ROLE, REFINES]).offers()
    assert of(offer) == amount(TOTAL)
    shown = {(each.name, len(each.reservations)): each for each in offer.resources}
    assert not shown["cpus", 0].HasField("role")
    assert shown["cpus", 1].reservations[0] == pb.Resource.ReservationInfo(
        role="ads", type=pb.Resource.ReservationInfo.STATIC
    )
    assert not shown["cpus", 1].HasField("role")
    assert {each.allocation_info.role for each in offer.resources} == {"ads"}


def test_framework_without_reservation_refinement_gets_the_legacy_role_field(world):
    world.agent(resources=TOTAL)
    (offer,) = world.framework(role="ads").offers()
    assert of(offer) == amount(TOTAL)
    assert sorted((each.name, each.role) for each in offer.resources) == [
        ("cpus", ""),
        ("cpus", "ads"),
        ("mem", ""),
        ("mem", "ads"),
        ("ports", "ads"),
    ]
    assert not any(each.reservations for each in offer.resources)


def test_other_roles_are_offered_only_unreserved_resources(world):
    world.agent(resources=TOTAL)
    (offer,) = world.framework(role="web").offers()
    assert of(offer) == amount("cpus:1;mem:100")


@pytest.mark.parametrize("capabilities", [[MULTI_ROLE], [MULTI_ROLE, REFINES]])
def test_task_on_reserved_resources_is_launched_and_charged_to_its_role(world, capabilities):
    agent = world.agent(resources=TOTAL)
    framework = world.framework(roles=["ads"], capabilities=capabilities)
    (offer,) = framework.offers()
    agent.take()
    task = world.task("t1", agent.id)
    task.ClearField("resources")
    reserved = [each for each in offer.resources if each.reservations or each.HasField("role")]
    task.resources.extend(reserved)
    framework.launch(offer, task)
    (order,) = agent.take()
    assert of(order.run_tasks.tasks[0]) == amount(
        "cpus(ads):3;mem(ads):200;ports(ads):[31000-31009]"
    )
    ledger = world.cluster.ledger
    assert ledger.free(agent.id) + ledger.offered(agent.id) == amount("cpus:1;mem:100")
    assert ledger.held_by_role("ads")["cpus"] in (3000, 4000)
    agent.report("t1", pb.TASK_FINISHED, framework)
    assert ledger.allocated(agent.id) == EMPTY


def test_task_whose_reservations_do_not_match_the_offer_is_rejected(world):
    agent = world.agent(resources="cpus:1;mem:100;cpus(ads):3")
    framework = world.framework(role="ads")
    (offer,) = framework.offers()
    too_much = world.task("t1", agent.id, text="cpus:2")
    elsewhere = world.task("t2", agent.id, text="cpus(web):1")
    framework.launch(offer, too_much, elsewhere)
    assert [(each.task_id.value, each.state) for each in framework.updates()] == [
        ("t1", pb.TASK_ERROR),
        ("t2", pb.TASK_ERROR),
    ]


def test_task_with_a_limit_below_its_reserved_request_is_rejected(world):
    agent = world.agent(resources="cpus(ads):3")
    framework = world.framework(role="ads")
    (offer,) = framework.offers()
    task = world.task("t1", agent.id, text="cpus(ads):2")
    task.limits["cpus"].value = 1
    framework.launch(offer, task)
    assert [each.state for each in framework.updates()] == [pb.TASK_ERROR]


def test_declined_reserved_resources_are_offered_to_the_role_again(world):
    agent = world.agent(resources="cpus(ads):3")
    framework = world.framework(role="ads")
    (offer,) = framework.offers()
    framework.decline(offer, refuse_s=5)
    world.advance(5)
    (again,) = framework.offers()
    assert of(again) == amount("cpus(ads):3")
    assert again.agent_id.value == agent.id


def test_new_master_recovers_static_reservations_from_the_agent(world):
    agent = world.agent(resources=TOTAL)
    framework = world.framework(roles=["ads"], capabilities=[MULTI_ROLE])
    (offer,) = framework.offers()
    framework.launch(offer, world.task("t1", agent.id, text="cpus(ads):2;mem:10"))
    agent.disconnect()
    running = agent.task("t1", framework, pb.TASK_RUNNING, "cpus(ads):2;mem:10")
    running.allocation_role = "ads"
    new = World()
    agent.world = new
    agent.info.ClearField("id")
    agent.register()
    agent.disconnect()
    agent.register(tasks=[running], frameworks=[framework.info])
    ledger = new.cluster.ledger
    assert ledger.total(agent.id) == amount(TOTAL)
    assert ledger.allocated(agent.id) == amount("cpus(ads):2;mem:10")
    assert ledger.held_by_role("ads") == {"cpus": 2000, "mem": 10000}
    new.check()


def test_resource_request_with_reserved_resources_is_refused(world):
    framework = world.framework(role="ads")
    asked = sched.Call.Request(requests=[pb.Request(resources=amount("cpus(ads):1").to_proto())])
    framework.call(type=sched.Call.REQUEST, request=asked)
    (refused,) = framework.refusals()
    assert "are not allowed here" in refused.message


def test_reserved_resources_count_once_towards_the_roles_quota(world):
    agent = world.agent(resources="cpus:4;cpus(ads):3;cpus(ads/x):1;cpus(web):9")
    assert quotas.consumed(world.cluster, "ads") == {"cpus": 4000}
    framework = world.framework(role="ads")
    (offer,) = framework.offers()
    assert quotas.consumed(world.cluster, "ads") == {"cpus": 4000}
    framework.launch(offer, world.task("t1", agent.id, text="cpus(ads):2;cpus:1"))
    assert quotas.consumed(world.cluster, "ads") == {"cpus": 5000}


def test_reservations_on_an_unreachable_agent_do_not_count_towards_quota(world):
    agent = world.agent(resources="cpus:1;cpus(ads):3")
    agent.disconnect()
    world.advance(3600)
    assert world.cluster.agents[agent.id].unreachable is not None
    assert quotas.consumed(world.cluster, "ads") == {}
    world.agent(resources="cpus:1;cpus(ads):3")
    assert quotas.consumed(world.cluster, "ads") == {"cpus": 3000}


@pytest.mark.parametrize("more", ["", ";cpus(ads):12;mem(ads):1200"])
def test_reserved_resources_are_excluded_from_fair_share(world, more):
    """Revoke the same number of tasks for unmet demand, with or without reservations."""
    agent = world.agent(resources="cpus:4;mem:400" + more)
    first = world.framework("f", role="b")
    (offer,) = first.offers()
    tasks = [world.task(f"t{n}", agent.id, text="cpus:1;mem:100") for n in range(4)]
    for task in tasks:
        task.revocation_cost = 0
    first.launch(offer, *tasks)
    for task in tasks:
        agent.report(task.task_id.value, pb.TASK_RUNNING, first)
    second = world.framework("g", role="c")
    needs = [pb.Request(resources=amount("cpus:1;mem:100").to_proto(), count=2)]
    second.call(type=sched.Call.REQUEST, request=sched.Call.Request(requests=needs))
    killed = []
    for _ in range(20):
        world.advance(1)
        agent.pong()
        killed += agent.take(agent_pb2.Event.KILL_TASK)
    assert len(killed) == 2


def test_launch_error_message_is_limited_to_2000_characters(world):
    world.agent(resources=TOTAL)
    framework = world.framework(role="ads")
    (offer,) = framework.offers()
    text = "names:{" + ",".join(f"n{n}" for n in range(5000)) + "}"
    framework.launch(offer, world.task("t1", text=text))
    (update,) = framework.updates()
    assert update.state == pb.TASK_ERROR
    assert len(update.message) <= 2000
