"""Operator requests about agents: answered once durable, or rejected with an error message."""

import asyncio

import grpc
import pytest
from google.protobuf.duration_pb2 import Duration

from master.api.operator.agent_client import AgentChannels, UsageRelay
from master.api.operator.log_proxy import LogRelay
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from master.api.runtime.shell import Shell
from master.core.state.cluster import Options
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.operator_service import Aborted, context

Call = op.Call


class Scene:
    """A master with one agent, whose registry confirms writes only when the test says so."""

    def __init__(self):
        self.world = World(Options(durable=True))
        self.agent = self.world.agent("web1")
        self.shell = Shell(self.world.core, self.world.clock)
        self.channels = AgentChannels()
        relay = LogRelay(self.channels)
        self.service = OperatorService(
            self.shell, relay, UsageRelay(self.channels), {"port": "5050"}, TermInfo(4.0, 5.0, 3)
        )

    def agent_id(self):
        return pb.AgentID(value=self.agent.id)

    async def ask(self, kind, **fields):
        """Send a call, confirm all registry writes and return the response."""
        asked = asyncio.create_task(self.service.Execute(Call(type=kind, **fields), context()))
        await asyncio.sleep(0)
        self.world.stored()
        return await asked

    async def shown(self):
        answer = await self.ask(Call.GET_AGENTS)
        return {each.agent_info.hostname: each for each in answer.get_agents.agents}


@pytest.fixture
async def scene():
    made = Scene()
    yield made
    await made.channels.close()
    made.shell.stop()
    made.world.check()


@pytest.mark.parametrize("seconds", [2**63 - 1, 315_576_000_000, 9_223_372_037, -(2**63)])
async def test_out_of_range_drain_grace_period_is_an_invalid_argument(scene, seconds):
    drain = Call.DrainAgent(agent_id=scene.agent_id())
    drain.max_grace_period.seconds = seconds
    with pytest.raises(Aborted) as refused:
        await scene.ask(Call.DRAIN_AGENT, drain_agent=drain)
    assert refused.value.code is grpc.StatusCode.INVALID_ARGUMENT
    assert scene.world.cluster.agents[scene.agent.id].drain is None


@pytest.mark.parametrize("seconds", [-1, 366 * 86400, 2**63 - 1])
async def test_out_of_range_drain_deadline_is_an_invalid_argument(scene, seconds):
    drain = Call.DrainAgent(agent_id=scene.agent_id(), deadline={"seconds": seconds})
    with pytest.raises(Aborted) as refused:
        await scene.ask(Call.DRAIN_AGENT, drain_agent=drain)
    assert refused.value.code is grpc.StatusCode.INVALID_ARGUMENT
    assert scene.world.cluster.agents[scene.agent.id].drain is None


async def test_drain_call_returns_only_after_it_is_persisted(scene):
    drain = Call.DrainAgent(
        agent_id=scene.agent_id(), max_grace_period=Duration(seconds=2, nanos=5), mark_gone=True
    )
    call = Call(type=Call.DRAIN_AGENT, drain_agent=drain)
    asked = asyncio.create_task(scene.service.Execute(call, context()))
    await asyncio.sleep(0)
    assert not asked.done()
    scene.world.stored()
    assert (await asked).type == op.Response.DONE
    config = scene.world.cluster.agents[scene.agent.id].drain.config
    assert config.max_grace_period.nanoseconds == 2_000_000_005
    assert config.mark_gone
    shown = (await scene.shown())["web1"]
    assert (shown.state, shown.active, shown.deactivated) == ("connected", False, True)
    assert shown.drain_info.config == config


async def test_deactivate_and_reactivate_are_reflected_in_get_agents(scene):
    deactivate = Call.DeactivateAgent(agent_id=scene.agent_id())
    await scene.ask(Call.DEACTIVATE_AGENT, deactivate_agent=deactivate)
    shown = (await scene.shown())["web1"]
    assert (shown.active, shown.deactivated) == (False, True)
    reactivate = Call.ReactivateAgent(agent_id=scene.agent_id())
    await scene.ask(Call.REACTIVATE_AGENT, reactivate_agent=reactivate)
    shown = (await scene.shown())["web1"]
    assert (shown.active, shown.deactivated) == (True, False)


async def test_agent_marked_gone_is_still_listed(scene):
    gone = Call.MarkAgentGone(agent_id=scene.agent_id())
    await scene.ask(Call.MARK_AGENT_GONE, mark_agent_gone=gone)
    assert (await scene.shown())["web1"].state == "gone"


async def test_agent_yet_to_reregister_after_failover_is_listed_in_state_expected(scene):
    scene.world = scene.world.successor()
    scene.shell.core = scene.world.core
    shown = (await scene.shown())["web1"]
    assert (shown.state, shown.active) == ("expected", False)


@pytest.mark.parametrize(
    ("kind", "field"),
    [
        (Call.DRAIN_AGENT, "drain_agent"),
        (Call.DEACTIVATE_AGENT, "deactivate_agent"),
        (Call.REACTIVATE_AGENT, "reactivate_agent"),
        (Call.MARK_AGENT_GONE, "mark_agent_gone"),
    ],
)
async def test_maintenance_call_for_an_unknown_agent_returns_not_found(scene, kind, field):
    call = Call(type=kind)
    getattr(call, field).agent_id.value = "nobody"
    with pytest.raises(Aborted) as caught:
        await scene.service.Execute(call, context())
    assert caught.value.code == grpc.StatusCode.NOT_FOUND
    assert "agent 'nobody': unknown" in caught.value.details


async def test_deactivation_completes_even_if_the_caller_cancels(scene):
    deactivate = Call.DeactivateAgent(agent_id=scene.agent_id())
    call = Call(type=Call.DEACTIVATE_AGENT, deactivate_agent=deactivate)
    asked = asyncio.create_task(scene.service.Execute(call, context()))
    await asyncio.sleep(0)
    asked.cancel()
    await asyncio.wait([asked])
    scene.world.stored()
    assert scene.world.cluster.agents[scene.agent.id].deactivated
