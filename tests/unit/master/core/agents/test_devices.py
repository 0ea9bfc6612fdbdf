"""How the master withholds the capacity of unavailable devices."""

import pytest

from master.api.metrics.agents import agent_families
from master.api.metrics.capacity import capacity_families
from master.api.operator.convert import agent_message
from master.core import explain
from mesos_py.cli import rows
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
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
