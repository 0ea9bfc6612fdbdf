"""Preemption by a framework that also declares needs."""

import pytest

from master.allocator.plan.allocator import PlanAllocator
from mesos_py.model.task_states import TASK_KILLED
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master.core import World
from tests.kit.master.plans import load_plan
from tests.kit.master.transactions import SharedFramework

pytestmark = pytest.mark.long

TASK = "cpus:1;mem:64"
STEP_S = 0.25


def plan_allocator():
    allocator = PlanAllocator()
    consumers = {"batch": "borrow = true", "prod": "owned = 10, lend = true, borrow = true"}
    allocator.set_plan(load_plan(consumers, tables=f'[[group]]\nname = "all"\nslot = "{TASK}"'))
    return allocator


def declare(framework, count):
    request = pb.Request(resources=Resources.of(cpus=1, mem=64).to_proto(), count=count)
    framework.call(type=Call.REQUEST, request=Call.Request(requests=[request]))


def full_cluster(allocator):
    """Return a world, its two agents, and a framework that fills them and wants more."""
    world = World(allocator=allocator)
    agents = [world.agent(resources="cpus:8;mem:512") for _ in range(2)]
    filler = SharedFramework(world, "filler", role="batch")
    declare(filler, 30)
    claims = [filler.claim(f"v{n}", agents[n // 8], TASK) for n in range(16)]
    for claim in claims:
        claim.task.revocation_cost = 0
    assert filler.commit(*claims).launched == 16
    world.advance(7)
    return world, agents, filler


def count_victims(world, agents, filler, exit_s):
    """Run for a minute, ending each killed task after `exit_s`, and return how many there were."""
    exits = {}
    for step in range(int(60 / STEP_S)):
        world.advance(STEP_S)
        for agent in agents:
            for event in agent.take(agent_pb2.Event.KILL_TASK):
                exits.setdefault(event.kill_task.task_id.value, (agent, step + exit_s / STEP_S))
        for task_id, (agent, due) in exits.items():
            if due == step:
                agent.report(task_id, TASK_KILLED, filler)
                world.advance(0.001)
    return len(exits)


@pytest.mark.parametrize("planned", [False, True], ids=["drf", "plan"])
@pytest.mark.parametrize("exit_s", [0, 2, 10])
@pytest.mark.parametrize("counts", [(0, 1), (1, 0), (5, 5), (2, 8)], ids=str)
def test_urgent_tasks_with_declared_needs_start_after_one_kill_each(planned, exit_s, counts):
    world, agents, filler = full_cluster(plan_allocator() if planned else None)
    urgent = SharedFramework(world, "urgent", role="prod")
    seats = [agents[0]] * counts[0] + [agents[1]] * counts[1]
    declare(urgent, len(seats))
    claims = [urgent.claim(f"u{n}", agent, TASK) for n, agent in enumerate(seats)]
    assert urgent.commit(*claims, precedence=10, preempt=True).pending == len(seats)

    victims = count_victims(world, agents, filler, exit_s)

    assert [each.message for each in urgent.latest.rejections] == []
    assert (urgent.latest.launched, victims) == (len(seats), len(seats))
    world.check()


@pytest.mark.parametrize("planned", [False, True], ids=["drf", "plan"])
def test_remaining_needs_are_served_after_a_preempting_transaction_ends(planned):
    world, agents, filler = full_cluster(plan_allocator() if planned else None)
    urgent = SharedFramework(world, "urgent", role="prod")
    declare(urgent, 3)
    urgent.commit(urgent.claim("u", agents[0], TASK), precedence=10, preempt=True)

    assert count_victims(world, agents, filler, 2) == 3


@pytest.mark.parametrize("planned", [False, True], ids=["drf", "plan"])
def test_resources_held_for_a_framework_do_not_block_its_pending_claims(planned):
    world, agents, filler = full_cluster(plan_allocator() if planned else None)
    urgent = SharedFramework(world, "urgent", role="prod")
    declare(urgent, 4)
    world.advance(7)
    calendar = world.cluster.allocator.scheduler.calendar
    agent_id = next(each.agent_id for each in calendar if each.owner.framework_id == urgent.id)
    claims = [urgent.claim(f"u{n}", agent_id, TASK) for n in range(2)]
    assert urgent.commit(*claims, precedence=10, preempt=True).pending == 2

    count_victims(world, agents, filler, 2)

    assert urgent.latest.launched == 2


@pytest.mark.parametrize(
    ("is_owner", "label", "launched"),
    [(True, "first", 1), (True, "", 1), (True, "second", 0), (False, "first", 0)],
)
def test_claim_takes_a_booking_only_for_its_own_framework_and_need(is_owner, label, launched):
    world = World()
    agent = world.agent(resources=TASK)
    owner, other = SharedFramework(world, "owner"), SharedFramework(world, "other")
    size = Resources.parse(TASK).to_proto()
    requests = [pb.Request(name=name, resources=size, count=1) for name in ("first", "second")]
    owner.call(type=Call.REQUEST, request=Call.Request(requests=requests))
    world.settle()
    claimant = owner if is_owner else other
    claim = claimant.claim("t", agent, TASK)
    UnitLabels(need=label).add_to(claim.task)

    assert claimant.commit(claim).launched == launched
