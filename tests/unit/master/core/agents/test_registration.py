"""Agent admission: the registry stores the record before the agent gets REGISTERED."""

import pytest

from master.core.agents import registry_record
from master.core.agents.registration import MAX_INFO_BYTES
from master.core.state.cluster import Options
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeAgent, World
from tests.kit.master.scenes import PARTITION_AWARE

Call = agent_pb2.Call
Event = agent_pb2.Event


@pytest.fixture
def world():
    made = World(Options(durable=True), epoch=1)
    yield made
    made.check()


def fresh(world, hostname="web1", resources="cpus:4;mem:4096", agent_id=""):
    agent = FakeAgent(world, hostname, resources, {})
    if agent_id:
        agent.info.id.value = agent_id
    return agent


def record(world, agent_id):
    """Return the stored record, as a new leader would read it."""
    return reg.Agent.FromString(world.records[f"agent/{agent_id}"])


def reasons(world):
    return [reason for reason, _ in world.outbox.drops]


def kinds(events):
    return [Event.Type.Name(event.type) for event in events]


# ---- Who is admitted, and when it is told --------------------------------------------------


def test_new_agent_is_persisted_before_registered_is_sent(world):
    agent = fresh(world)
    assert agent.register() == []
    assert world.cluster.agents == {}
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]
    assert record(world, agent.id).info == agent.info
    assert world.cluster.counters["agents_registered"] == 1
    assert world.cluster.admissions == world.cluster.admission_of_link == {}


def test_known_agent_reregisters_without_a_registry_write(world):
    agent = world.agent()
    agent.disconnect()
    assert kinds(agent.register()) == ["REGISTERED"]
    assert world.outbox.writes == []


@pytest.mark.parametrize("change", ["port", "resources"])
def test_changed_agent_info_is_persisted_without_delaying_reregistration(world, change):
    agent = world.agent()
    if change == "port":
        agent.info.port += 1
    else:
        del agent.info.resources[:]
        agent.info.resources.extend(Resources.parse("cpus:8;mem:64").to_proto())
    assert kinds(agent.register()) == ["REGISTERED"]
    ((_, changes),) = world.outbox.writes
    assert list(changes) == [f"agent/{agent.id}"]
    world.stored()
    assert record(world, agent.id).info == agent.info


def test_agent_info_update_preserves_other_record_fields(world):
    agent = world.agent()

    def deactivate(found):
        found.deactivated = True

    now = world.clock.now()
    registry_record.change(world.cluster, agent.id, deactivate, registry_record.noop, now)
    agent.info.port += 1
    world.stored()
    agent.register()
    world.stored()
    assert record(world, agent.id).deactivated


@pytest.mark.long
@pytest.mark.extended
def test_four_thousand_known_agents_reregister_without_a_write():
    world = World(Options(durable=True))
    known = [fresh(world, f"h{n}") for n in range(4000)]
    for agent in known:
        agent.register()
    world.stored()
    for agent in known:
        agent.take_registration()
    heir = world.successor()
    for agent in known:
        agent.world = heir
        assert kinds(agent.register()) == ["REGISTERED"]
    assert heir.outbox.writes == []
    assert heir.cluster.expected == {}


def test_unknown_agent_with_an_id_is_admitted_like_a_new_one(world):
    agent = fresh(world, agent_id="old-S1")
    assert agent.register() == []
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]
    assert record(world, "old-S1").info == agent.info


def test_invalid_registration_is_refused_without_a_registry_write(world):
    agent = fresh(world)
    agent.info.ClearField("resources")
    (event,) = agent.register()
    assert event.refused.final
    assert world.outbox.writes == []


def test_generated_agent_id_avoids_ids_of_pending_admissions(world):
    first, second = fresh(world, "a"), fresh(world, "b")
    stranger = fresh(world, "c", agent_id="m1-S0")
    stranger.register()
    first.register()
    second.register()
    world.stored()
    for agent in (first, second):
        agent.take_registration()
    assert (first.id, second.id) == ("m1-S1", "m1-S2")


# ---- While it is on its way ------------------------------------------------------------------


def test_new_agent_disconnecting_during_admission_leaves_no_record(world):
    agent = fresh(world)
    agent.register()
    agent.disconnect()
    world.stored()
    assert world.records == {}
    assert (world.cluster.agents, world.cluster.expected) == ({}, {})
    assert reasons(world) == ["admission-without-agent"]
    assert agent.take() == []


def test_agent_with_an_id_disconnecting_during_admission_stays_in_the_registry(world):
    agent = fresh(world, agent_id="old-S1")
    agent.register()
    agent.disconnect()
    world.stored()
    assert list(world.cluster.expected) == ["old-S1"]
    assert list(world.records) == ["agent/old-S1"]
    # Its record already exists, so registering again needs no write.
    assert kinds(agent.register()) == ["REGISTERED"]
    assert world.cluster.expected == {}


def test_agent_that_disconnects_during_admission_becomes_unreachable(world):
    agent = fresh(world, agent_id="old-S1")
    agent.register()
    agent.disconnect()
    world.stored()
    world.advance(75)
    world.stored()
    assert record(world, "old-S1").HasField("unreachable_time")
    assert world.cluster.agents["old-S1"].unreachable is not None


def test_second_register_during_agent_admission_is_ignored(world):
    agent = fresh(world)
    agent.register()
    agent.call(type=Call.REGISTER, register=Call.Register(agent_info=agent.info))
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]
    assert len(world.cluster.agents) == 1
    assert reasons(world) == ["agent-registered-twice"]


def test_non_register_calls_during_agent_admission_are_rejected(world):
    agent = fresh(world)
    agent.register()
    agent.pong()
    assert reasons(world) == ["agent-call-before-register"]
    # The shell does this when a link has been closed.
    agent.disconnect()
    world.stored()
    assert world.cluster.agents == {}


def test_newer_agent_stream_replaces_one_that_awaits_admission(world):
    agent = fresh(world, agent_id="old-S1")
    agent.register(instance="i", attempt=1)
    first = agent.link
    agent.register(instance="i", attempt=2)
    assert world.outbox.closed == {first: "the agent registered again"}
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]
    assert world.outbox.take(first) == []
    assert world.cluster.agent_of_link == {agent.link: "old-S1"}
    # The older link's disconnect finally arrives.
    world.core.agent_disconnected(first, world.clock.now())
    assert world.cluster.agents["old-S1"].connected


def test_late_older_agent_stream_does_not_replace_a_newer_one(world):
    agent = fresh(world, agent_id="old-S1")
    agent.register(instance="i", attempt=2)
    second = agent.link
    agent.register(instance="i", attempt=1)
    assert reasons(world) == ["registration-overtaken"]
    assert agent.link in world.outbox.closed
    world.stored()
    assert world.cluster.agent_of_link == {second: "old-S1"}


def test_later_agent_stream_also_waits_for_the_pending_registry_write(world):
    agent = fresh(world, agent_id="old-S1")
    agent.register()
    agent.disconnect()
    assert agent.register() == []
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]


def test_pending_agent_admissions_complete_in_registry_write_order(world):
    waiting = [fresh(world, f"h{n}") for n in range(3)]
    for agent in waiting:
        agent.register()
    number, _ = world.outbox.writes[1]
    world.core.stored(number, world.clock.now())
    assert [len(agent.take_registration()) for agent in waiting] == [1, 1, 0]


def test_later_of_two_hosts_registering_concurrently_with_one_agent_id_is_admitted(world):
    one, other = fresh(world, "web1", agent_id="x"), fresh(world, "web2", agent_id="x")
    one.register()
    other.register()
    world.stored()
    assert kinds(other.take_registration()) == ["REGISTERED"]
    assert world.cluster.agents["x"].info.hostname == "web2"
    (event,) = one.register()
    assert "differs from the registered hostname web2" in event.refused.message


def test_agent_marked_gone_during_admission_is_refused_once_persisted(world):
    agent = fresh(world, agent_id="old-S1")
    agent.register()
    mark_gone(world, "old-S1", 1_700_000_000.0)
    agent.disconnect()
    assert agent.register() == []
    world.stored()
    (event,) = agent.take_registration()
    assert event.refused.final
    assert (world.cluster.agents, world.cluster.expected) == ({}, {})
    assert record(world, "old-S1").HasField("gone_time")


def test_another_host_with_the_id_of_a_recovered_agent_is_refused(world):
    one, other = fresh(world, "web1", agent_id="x"), fresh(world, "web2", agent_id="x")
    one.register()
    one.disconnect()
    (event,) = other.register()
    assert "differs from the registered hostname web1" in event.refused.message
    assert list(world.cluster.expected) == ["x"]


# ---- Ends --------------------------------------------------------------------------------------


def test_unregistered_agent_leaves_the_registry_before_frameworks_are_notified(world):
    agent = world.agent()
    framework = world.framework(failover_timeout=1e6)
    framework.start("t1")
    framework.take()
    agent.call(type=Call.UNREGISTER)
    assert framework.take() == []
    world.stored()
    assert [e.type for e in framework.take()] == [sched.Event.FAILURE, sched.Event.UPDATE]
    assert world.records == {}
    assert world.cluster.agents == {}


def test_unregistering_agent_is_no_longer_offered(world):
    agent = world.agent()
    framework = world.framework(failover_timeout=1e6)
    assert framework.offers()
    agent.call(type=Call.UNREGISTER)
    assert framework.kinds() == ["RESCIND"]
    assert framework.offers() == []


def test_agent_reregistering_before_its_removal_is_persisted_is_kept(world):
    agent = world.agent()
    agent.call(type=Call.UNREGISTER)
    agent.disconnect()
    assert agent.register() == []
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]
    assert world.cluster.counters["agents_removed"] == 0
    assert list(world.records) == [f"agent/{agent.id}"]


def test_a_new_agent_replaces_the_old_one_at_its_address_in_one_write(world):
    old = world.agent("web1")
    framework = world.framework(failover_timeout=1e6, capabilities=[PARTITION_AWARE])
    framework.start("t1")
    old.disconnect()
    framework.take()
    new = fresh(world, "web1")
    new.info.port = old.info.port
    new.register()
    ((_, changes),) = world.outbox.writes
    assert changes[f"agent/{old.id}"] is None
    assert len(changes) == 2
    assert framework.take() == []
    world.stored()
    new.take_registration()
    assert list(world.records) == [f"agent/{new.id}"]
    assert [s.state for s in framework.updates()] == [pb.TASK_LOST]


def test_replaced_agent_is_removed_even_if_the_new_one_disconnects(world):
    old = world.agent("web1")
    old.disconnect()
    new = fresh(world, "web1")
    new.info.port = old.info.port
    new.register()
    new.disconnect()
    world.stored()
    assert (world.cluster.agents, world.records) == ({}, {})


def test_agent_reregistering_while_being_replaced_is_kept(world):
    old = world.agent("web1")
    old.disconnect()
    new = fresh(world, "web1")
    new.info.port = old.info.port
    new.register()
    assert old.register() == []
    world.stored()
    old.take_registration()
    assert sorted(world.cluster.agents) == sorted([old.id, new.take_registration() and new.id])
    assert world.cluster.counters["agents_removed"] == 0


# ---- Gone ------------------------------------------------------------------------------------


def mark_gone(world, agent_id, since_wall_s):
    def alter(found):
        found.info.id.value = agent_id
        found.gone_time.nanoseconds = int(since_wall_s * 1e9)

    now = world.clock.now()
    registry_record.change(world.cluster, agent_id, alter, registry_record.noop, now)
    registry_record.remember_gone(world.cluster, agent_id, since_wall_s, now)


def test_gone_agent_is_refused_permanently_with_the_time_it_was_marked(world):
    mark_gone(world, "old-S1", 1_700_000_000.0)
    world.stored()
    for here in (world, world.successor()):
        agent = fresh(here, agent_id="old-S1")
        (event,) = agent.register()
        assert event.refused.final
        assert "marked gone on 2023-11-14 22:13:20 UTC" in event.refused.message
        assert here.cluster.agents == {}


def test_gone_mark_survives_unregistration_and_replacement(world):
    one, other = world.agent("web1"), world.agent("web2")
    other.disconnect()
    for agent in (one, other):
        mark_gone(world, agent.id, 1.0)
    one.call(type=Call.UNREGISTER)
    new = fresh(world, "web2")
    new.info.port = other.info.port
    new.register()
    world.stored()
    new.take_registration()
    assert sorted(world.records) == sorted(f"agent/{each.id}" for each in (one, other, new))
    for agent in (one, other):
        assert record(world, agent.id).HasField("gone_time")


@pytest.mark.parametrize("lost_first", [False, True])
def test_gone_agent_is_not_also_marked_unreachable(world, lost_first):
    agent = world.agent()
    framework = world.framework(failover_timeout=1e6)
    agent.disconnect()
    if not lost_first:
        mark_gone(world, agent.id, 1.0)
    world.advance(75)
    if lost_first:
        mark_gone(world, agent.id, 1.0)
    world.stored()
    assert framework.kinds() == ["GUARANTEE"]
    assert world.cluster.unreachable == {}


def test_gone_agents_are_capped_at_max_remembered_agents():
    world = World(Options(durable=True, max_remembered_agents=2))
    for number in range(3):
        mark_gone(world, f"g{number}", 100.0 + number)
    world.stored()
    assert list(world.cluster.gone) == ["g1", "g2"]
    assert sorted(world.records) == ["agent/g1", "agent/g2"]
    assert world.cluster.counters["dropped/gone-agent-forgotten"] == 1


# ---- Epochs ----------------------------------------------------------------------------------


def test_agent_with_a_newer_leader_epoch_is_refused_and_the_epoch_is_reported(world):
    agent = fresh(world)
    (event,) = agent.register(epoch=2)
    assert not event.refused.final
    assert "epoch 2" in event.refused.message
    assert world.outbox.newer_epochs == [2]
    assert (world.cluster.agents, world.outbox.writes) == ({}, [])
    assert reasons(world) == ["agent-knows-newer-epoch", "agent-refused"]


@pytest.mark.parametrize("epoch", [2**32 + 2, 2**62 - 2, 2**63, 2**64 - 1])
def test_implausibly_high_leader_epoch_refuses_the_agent_without_ending_the_term(world, epoch):
    agent = fresh(world)
    (event,) = agent.register(epoch=epoch)
    assert event.refused.final
    assert "is too far ahead of this master's epoch" in event.refused.message
    assert world.outbox.newer_epochs == []
    assert reasons(world) == ["agent-refused"]


@pytest.mark.parametrize("epoch", [0, 1])
def test_agent_with_the_current_or_an_older_leader_epoch_is_admitted(world, epoch):
    agent = fresh(world)
    agent.register(epoch=epoch)
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]


def test_agent_is_admitted_once_the_masters_leader_epoch_exceeds_the_agents(world):
    agent = fresh(world)
    agent.register(epoch=7)
    world.core.raise_epoch(8)
    agent.register(epoch=7)
    world.stored()
    assert kinds(agent.take_registration()) == ["REGISTERED"]


def test_agent_info_above_the_registry_limit_is_refused(world):
    agent = fresh(world, hostname="h" * MAX_INFO_BYTES)
    (event,) = agent.register()
    assert event.refused.final
    assert "agent_info" in event.refused.message
    assert f"the registry limit is {MAX_INFO_BYTES}" in event.refused.message
    assert (world.cluster.agents, world.outbox.writes) == ({}, [])
