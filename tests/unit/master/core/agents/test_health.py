"""How the master treats the health that agents report."""

import pytest

from master.core.agents import health
from mesos_py import CellAgent, CellView, agent_sizes
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

FULL = pb.AgentProblem(check="disk_space", message="the disk is full")


def report(agent, *problems):
    agent.call(type=agent_pb2.Call.UPDATE_HEALTH, update_health={"problems": problems})


def test_unhealthy_agent_is_not_offered_until_it_recovers():
    world = World()
    agent, framework = world.agent(), world.framework()
    assert framework.offers()
    report(agent, FULL)
    assert framework.kinds() == ["RESCIND"]
    assert not framework.offers()
    record = world.core.cluster.agents[agent.id]
    assert record.why_inactive == "the agent is unhealthy: the disk is full"
    report(agent)
    assert framework.offers()
    world.check()


def test_registration_replaces_the_reported_problems():
    world = World()
    agent = world.agent()
    agent.register(problems=[FULL])
    framework = world.framework()
    assert not framework.offers()
    agent.register()
    assert framework.offers()


def test_reported_problems_are_bounded_and_printable():
    odd = pb.AgentProblem(check='a"b', message="one\ntwo\x1b" + "x" * 10_000)
    parsed = health.parse([odd, *(pb.AgentProblem(check="c" * n) for n in range(1, 30))])
    assert len(parsed) == health.MAX_PROBLEMS
    assert parsed["other"].startswith("one two x")
    assert len(parsed["other"]) <= health.MAX_MESSAGE_CHARS


@pytest.mark.parametrize("deactivated", [False, True])
@pytest.mark.parametrize(
    ("field", "value"), [("problems", {"script": "x"}), ("link", None), ("leaving", True)]
)
def test_retries_wait_for_an_inactive_agent_unless_an_operator_removed_it(
    field, value, deactivated
):
    world = World()
    record = world.cluster.agents[world.agent().id]
    setattr(record, field, value)
    record.deactivated = deactivated
    seen = CellAgent(
        "a", record.info, record.total, ("*",), record.why_inactive, None, record.total, 0
    )
    assert ("a" in agent_sizes(CellView({"a": seen}))) != deactivated
