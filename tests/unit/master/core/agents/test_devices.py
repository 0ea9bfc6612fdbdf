"""How the master withholds the capacity of unavailable devices."""

import pytest

from master.allocator.plan.allocator import PlanAllocator
from master.api.metrics.agents import agent_families
from master.api.metrics.capacity import capacity_families
from master.api.operator.convert import agent_message
from master.core import explain
from mesos_py.cli import rows
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master.core import World
from tests.kit.master.plans import load_plan
from tests.kit.master.transactions import SharedFramework

GPU = [pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.GPU_RESOURCES)]
MISSING = pb.AgentDevice(resource="gpus", name="a.b/gpu=0", problem="gone\x1b", withheld=True)


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


@pytest.fixture
def agent(world):
    return world.agent("host", "cpus:4;mem:512;gpus:2")


def report(agent, *devices):
    agent.call(type=agent_pb2.Call.UPDATE_DEVICES, update_devices={"devices": devices})


def offered(framework):
    resources = [each for offer in framework.offers() for each in offer.resources]
    return Resources.from_proto("offer", resources)


def test_missing_device_is_rescinded_and_offered_again_when_it_returns(world, agent):
    framework = world.framework(capabilities=GPU)
    assert offered(framework).scalar("gpus") == 2
    report(agent, MISSING)
    assert framework.kinds() == ["RESCIND"]
    (offer,) = framework.offers()
    assert Resources.from_proto("offer", offer.resources) == Resources.of(cpus=4, mem=512, gpus=1)
    framework.decline(offer, refuse_s=3600)
    report(agent)
    assert offered(framework).scalar("gpus") == 2


def test_transaction_cannot_claim_a_device_that_was_missing_at_registration(world, agent):
    agent.register(devices=[MISSING])
    f = SharedFramework(world, capabilities=GPU)
    assert f.view().agents[agent.id].free.scalar("gpus") == 1
    assert f.commit(*(f.claim(name, agent, "cpus:1;gpus:1") for name in "ab")).launched == 1
    report(agent)
    assert f.commit(f.claim("c", agent, "cpus:1;gpus:1")).launched == 1


def test_allocated_device_is_withheld_when_its_task_ends(world, agent):
    framework = world.framework(capabilities=GPU)
    framework.start("t", text="cpus:4;mem:512;gpus:2")
    report(agent, MISSING)
    agent.report("t", pb.TASK_FAILED, framework)
    assert offered(framework).scalar("gpus") == 1


def test_unreserved_devices_are_withheld_before_reserved_ones(world):
    agent = world.agent("host", "cpus:1;gpus(ml):2;gpus:1")
    for missing, left in ((1, 2), (2, 1), (9, 0), (1, 2)):
        report(agent, *[MISSING] * missing)
        free = world.cluster.ledger.free(agent.id)
        assert (free.plain.scalar("gpus"), free.unreserved.scalar("gpus")) == (left, 0)
        world.check()


def test_missing_device_appears_in_the_listing_metrics_and_explanation(world, agent):
    report(agent, MISSING)
    c = world.cluster
    row = rows.agent_row(agent_message(c, c.agents[agent.id]))
    assert (row["active"], row["total"]["gpus"], row["free"]["gpus"]) == (True, 2, 1)
    families = [*agent_families(c), *capacity_families(c)]
    values = {tuple(s.labels.values()): s.value for each in families for s in each.samples}
    assert values[agent.id, "host", "gpus"] == values["gpus", "unavailable"] == 1
    found = explain.findings(c, c.frameworks[world.framework().id], world.clock.now())
    assert "device a.b/gpu=0 on host is unavailable: gone " in found


def gpu_plan():
    allocator = PlanAllocator()
    consumers = {"low": "owned = 1, borrow = true", "high": "owned = 3, lend = true"}
    allocator.set_plan(load_plan(consumers, tables='[[group]]\nname = "all"\nslots = "gpus"'))
    return allocator


def fill(world, size, missing):
    """Fill an agent's four GPUs with tasks of `size` GPUs, and report some as missing."""
    agent = world.agent("host", "cpus:8;mem:512;gpus:4")
    low = SharedFramework(world, "low", role="low", capabilities=GPU)
    for first in range(0, 4, size):
        claim = low.claim(f"t{first}", agent, f"cpus:1;gpus:{size}")
        claim.task.revocation_cost = 0
        assert low.commit(claim).launched
        names = [f"gpu={index}" for index in range(first, first + size)]
        agent.report(f"t{first}", pb.TASK_RUNNING, low, container_status={"devices": names})
    gone = {"resource": "gpus", "problem": "gone", "assigned": True}
    report(agent, *(pb.AgentDevice(name=f"gpu={index}", **gone) for index in missing))
    return agent, low


def run_kills(world, agent, low):
    """Advance by 40 s, end the tasks that the master kills, and return their IDs."""
    killed = set()
    for _ in range(40):
        world.advance(1)
        for event in agent.take(agent_pb2.Event.KILL_TASK):
            killed.add(event.kill_task.task_id.value)
            agent.report(event.kill_task.task_id.value, pb.TASK_KILLED, low)
    return killed


@pytest.mark.parametrize("mode", ["drf", "plan", "precedence"])
@pytest.mark.parametrize(
    ("size", "missing", "victims"),
    [
        (1, (0, 3), {"t1", "t2"}),
        (1, (0, 1, 3), set()),
        (4, (0, 1), {"t0"}),
        (4, (0, 1, 3), set()),
    ],
)
def test_tasks_are_not_killed_for_their_missing_devices(mode, size, missing, victims):
    world = World(allocator=gpu_plan() if mode == "plan" else None)
    agent, low = fill(world, size, missing)
    high = SharedFramework(world, "high", role="high", capabilities=GPU)
    claim = high.claim("new", agent, "cpus:1;gpus:2")
    if mode == "precedence":
        high.commit(claim, precedence=1, preempt=True)
    else:
        high.call(type=Call.REQUEST, request={"requests": [{"resources": claim.task.resources}]})
    assert run_kills(world, agent, low) == victims
    world.check()


@pytest.mark.long
@pytest.mark.parametrize("missing", range(4))
def test_gang_reclaims_the_working_devices_once_enough_have_returned(missing):
    world = World(allocator=gpu_plan())
    agent, low = fill(world, 1, range(4))
    high = SharedFramework(world, "high", role="high", capabilities=GPU)
    each = Resources.of(cpus=1, gpus=1).to_proto()
    high.call(
        type=Call.REQUEST, request={"requests": [{"resources": each, "count": 3, "gang": True}]}
    )
    assert not run_kills(world, agent, low)
    report(agent, pb.AgentDevice(resource="gpus", name=f"gpu={missing}", problem="gone"))
    assert run_kills(world, agent, low) == {f"t{n}" for n in range(4) if n != missing}


def test_explanation_names_a_missing_device_that_a_task_holds(world):
    fill(world, 4, missing=[0])
    c = world.cluster
    found = explain.findings(c, c.frameworks[world.framework().id], world.clock.now())
    assert "device gpu=0 on host is unavailable: gone" in found


def test_plan_guarantees_whole_gpus_to_the_frameworks_of_one_consumer():
    allocator = gpu_plan()
    world = World(allocator=allocator)
    world.agent("host", "cpus:8;mem:512;gpus:4")
    first, _ = (SharedFramework(world, name, role="high", capabilities=GPU) for name in "ab")
    world.advance(1)
    view = world.cluster.ledger
    assert allocator.guarantees(view)[first.id]["gpus"] == 1000
    assert allocator.entitled(view)("high", first.id).guarantee["gpus"] == 1000


def test_plan_reports_whole_gpus_if_a_slot_has_a_fraction_of_one():
    allocator = PlanAllocator()
    group = '[[group]]\nname = "all"\nslots = 8'
    allocator.set_plan(load_plan({"ml": "owned = 3, limit = 5"}, tables=group))
    world = World(allocator=allocator)
    world.agent("host", "cpus:8;mem:512;gpus:4")
    world.advance(1)
    found = allocator.entitled(world.cluster.ledger)("ml", "")
    assert (found.guarantee["gpus"], found.limit["gpus"]) == (1000, 2000)
