"""Registrations from copies of an agent's work directory."""

import copy

import pytest

from mesos_py.v1 import agent_pb2
from tests.kit.master.core import Options, World

Event = agent_pb2.Event


@pytest.fixture
def original():
    agent = World(Options(durable=True)).agent()
    agent.disconnect()
    agent.register(origin="here", instance="first")
    return agent


def claim(original, *, ip="127.0.0.2", origin="there", same_machine=False):
    """Register another process with the same ID, and return "registered", "wait" or "clone"."""
    other = copy.copy(original)
    other.info = copy.deepcopy(original.info)
    other.info.ip = ip
    moved = origin != "here" and not same_machine
    events = other.register(origin=origin, moved=moved, instance="second")
    other.world.stored()
    event = (events or other.take())[0]
    if event.type == Event.REGISTERED:
        return "registered"
    assert not event.refused.shut_down
    return "clone" if event.refused.final else "wait"


def pong(agent, sequence):
    agent.call(type=agent_pb2.Call.PONG, pong={"sequence": sequence})


def test_clone_is_refused_once_the_original_answers_a_later_ping(original):
    assert claim(original) == "wait"
    (event,) = original.take(Event.PING)
    pong(original, event.ping.sequence - 1)
    assert claim(original) == "wait"
    pong(original, event.ping.sequence)
    assert claim(original) == "clone"
    cluster = original.world.core.cluster
    assert cluster.agents[original.id].link == original.link
    assert cluster.counters["agent_clones_refused"] == 1


def test_restart_replaces_a_stale_connection_at_once(original):
    assert claim(original, origin="here") == "registered"


def test_rebooted_host_registers_when_its_stale_connection_closes(original):
    assert claim(original, ip="127.0.0.1") == "wait"
    original.disconnect()
    assert claim(original, ip="127.0.0.1") == "registered"


@pytest.mark.parametrize("failover", [False, True])
@pytest.mark.parametrize("ip", ["127.0.0.2", ""])
def test_directory_on_another_host_gets_the_id_only_after_the_timeout(original, failover, ip):
    original.disconnect()
    if failover:
        original.world = original.world.successor()
    assert claim(original, ip=ip) == "wait"
    original.world.advance(original.world.core.cluster.options.agent_timeout_s + 1)
    original.world.stored()
    assert claim(original, ip=ip) == "registered"


def test_original_registers_with_a_new_leader_that_the_clone_reached_first(original):
    original.world = original.world.successor()
    assert claim(original) == "wait"
    assert original.register(origin="here")[0].type == Event.REGISTERED


@pytest.mark.parametrize("failover", [False, True])
@pytest.mark.parametrize("ip", ["127.0.0.2", ""])
def test_rebooted_machine_registers_at_once_with_any_address(original, failover, ip):
    original.disconnect()
    if failover:
        original.world = original.world.successor()
    assert claim(original, ip=ip, same_machine=True) == "registered"


def test_only_the_same_machine_replaces_a_connection_that_has_missed_a_ping(original):
    assert claim(original, same_machine=True) == "wait"
    original.world.core.cluster.agents[original.id].pings_unanswered = 2
    assert claim(original) == "wait"
    assert claim(original, same_machine=True) == "registered"
