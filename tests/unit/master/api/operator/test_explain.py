"""Response messages of the EXPLAIN call."""

import pytest

from master.api.operator import explain
from mesos_py.constraints import hosts_only
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.master.core import World


@pytest.fixture
def world():
    return World()


def explanation_of(framework) -> op.Response.Explain.Framework:
    world = framework.world
    record = world.cluster.frameworks[framework.id]
    return explain.explain_framework(world.cluster, record, world.clock.now())


def test_explain_lists_the_roles_share_and_then_the_frameworks_share(world):
    world.agent(resources="cpus:4;mem:100")
    framework = world.framework("f", role="web")
    framework.start("t", text="cpus:1;mem:10")
    role, own = explanation_of(framework).standings
    assert (role.role, role.HasField("framework_id")) == ("web", False)
    assert own.framework_id.value == framework.id
    assert (own.position, own.contenders, own.share) == (1, 1, 0.25)
    assert [(each.name, each.scalar.value) for each in own.held] == [("cpus", 1), ("mem", 10)]


def test_explain_reports_skipped_offer_count_and_time_per_reason(world):
    framework = world.framework("f")
    only = sched.OfferConstraints(role_constraints={"*": hosts_only(["elsewhere"])})
    framework.subscribe(offer_constraints=only)
    agent = world.agent()
    world.settle()
    at = world.clock.now().wall_s
    world.advance(5.0)
    (refusal,) = explanation_of(framework).refusals
    assert (refusal.code, refusal.count, refusal.agent_id) == ("constraint", 1, agent.id)
    assert refusal.last_time == pytest.approx(at, abs=0.1)


def test_role_explanation_includes_its_frameworks(world):
    framework = world.framework("f", role="web")
    world.settle()
    answer = explain.explain_role(world.cluster, "web", world.clock.now())
    assert [(each.role, each.framework_id.value) for each in answer.standings] == [
        ("web", ""),
        ("web", framework.id),
    ]
    assert answer.findings
