"""Agents' network usage in the cell state."""

import math

import pytest

from mesos_py import NetworkUsage
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Call
from tests.kit.master.core import World
from tests.kit.master.transactions import SharedFramework


def report(agent, **fields):
    update = Call.UpdateNetwork(usage=pb.NetworkUsage(**fields))
    agent.call(type=Call.UPDATE_NETWORK, update_network=update)


def test_network_report_changes_only_the_agents_network_usage_in_cell_state():
    world = World()
    a, f = world.agent(), SharedFramework(world)
    f.commit(f.claim("t", a))
    before = f.view().agents[a.id]
    cycles = world.cluster.counters["allocation_cycles"]
    assert before.network is None
    report(a, received_mbps=1, sent_mbps=2, speed_mbps=3)
    assert f.view().agents[a.id] == before._replace(network=NetworkUsage(1, 2, 3))
    assert world.cluster.counters["allocation_cycles"] == cycles


def test_network_usage_is_in_cell_snapshots_and_survives_claims():
    world = World()
    a = world.agent()
    report(a, sent_mbps=7)
    f = SharedFramework(world)
    assert f.view().agents[a.id].network == (0, 7, 0)
    f.commit(f.claim("t", a))
    assert f.view().agents[a.id].network == (0, 7, 0)


def test_unchanged_network_usage_report_sends_no_cell_update():
    world = World()
    a, f = world.agent(), SharedFramework(world)
    report(a, sent_mbps=7)
    before = f.view()
    report(a, sent_mbps=7)
    assert f.view() is before


@pytest.mark.parametrize("field", NetworkUsage._fields)
@pytest.mark.parametrize("value", [-1, math.inf, math.nan])
def test_invalid_network_usage_report_is_ignored(field, value):
    world = World()
    a, f = world.agent(), SharedFramework(world)
    report(a, sent_mbps=7)
    report(a, **{field: value})
    assert f.view().agents[a.id].network == (0, 7, 0)
    assert world.cluster.counters["dropped/network-usage-invalid"] == 1


def test_empty_report_or_reregistration_clears_an_agents_network_usage():
    world = World()
    a, f = world.agent(), SharedFramework(world)
    report(a)
    assert f.view().agents[a.id].network == (0, 0, 0)
    a.call(type=Call.UPDATE_NETWORK)
    assert f.view().agents[a.id].network is None
    report(a)
    assert a.register()[0].registered.accepts_network_usage
    assert f.view().agents[a.id].network is None


def test_network_report_does_not_count_as_a_ping_reply():
    world = World()
    a = world.agent()
    world.cluster.agents[a.id].pings_unanswered = 2
    report(a, sent_mbps=7)
    assert world.cluster.agents[a.id].pings_unanswered == 2
