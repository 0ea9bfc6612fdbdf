"""Agent deactivation, draining and reactivation by an operator."""

import pytest

from master.core import explain
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.draining import Scene
from tests.kit.master.operators import Operator

Event = agent_pb2.Event


@pytest.fixture
def scene():
    made = Scene()
    yield made
    made.world.check()


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


# ---- Deactivated -----------------------------------------------------------------------------


def test_deactivation_rescinds_offers_only_after_it_is_persisted(scene):
    (offer,) = scene.framework.offers()
    done = scene.operator.deactivate(scene.agent)
    assert (done, scene.framework.kinds()) == ([], [])
    scene.world.stored()
    assert len(done) == 1
    assert scene.record().deactivated
    [event] = scene.framework.take()
    assert event.rescind.offer_id == offer.id


def test_deactivated_agent_is_not_offered_and_keeps_its_tasks(scene):
    scene.operator.deactivate(scene.agent)
    scene.world.stored()
    scene.framework.take()
    assert scene.framework.offers() == []
    assert scene.agent.orders() == []
    scene.world.advance(60)
    assert scene.framework.kinds() == ["GUARANTEE"]
    text = " ".join(
        explain.findings(
            scene.world.cluster,
            scene.world.cluster.frameworks[scene.framework.id],
            scene.world.clock.now(),
        )
    )
    assert "the agent is deactivated by an operator (inactive)" in text


def test_agent_stays_deactivated_after_reregistering(scene):
    scene.operator.deactivate(scene.agent)
    scene.world.stored()
    scene.agent.disconnect()
    scene.agent.register(**scene.running())
    scene.framework.take()
    assert scene.framework.offers() == []


def test_unreachable_agent_can_be_deactivated(scene):
    scene.cut_off()
    scene.operator.deactivate(scene.agent)
    scene.world.stored()
    scene.reregister()
    scene.framework.take()
    assert scene.framework.offers() == []


def test_agent_stays_deactivated_after_master_failover(scene):
    scene.operator.deactivate(scene.agent)
    scene.world.stored()
    successor = scene.world.successor()
    scene.agent.world = scene.framework.world = successor
    scene.framework.subscribe()
    scene.agent.register(**scene.running())
    successor.stored()
    assert scene.framework.offers() == []


@pytest.mark.parametrize("word", ["deactivate", "drain", "reactivate", "mark_gone"])
def test_operator_call_for_an_unknown_agent_raises_not_found(world, word):
    with pytest.raises(NotFound, match="agent 'a7': unknown"):
        getattr(Operator(world), word)("a7")


@pytest.mark.parametrize("word", ["deactivate", "drain", "reactivate"])
def test_operator_call_for_an_agent_being_marked_gone_raises_not_found(scene, word):
    scene.operator.mark_gone(scene.agent)
    with pytest.raises(NotFound, match="has been marked as gone"):
        getattr(scene.operator, word)(scene.agent)
    scene.world.stored()


def test_agent_deactivation_is_immediate_without_a_registry(world):
    agent, framework = world.agent(), world.framework()
    framework.offers()
    done = Operator(world).deactivate(agent)
    assert len(done) == 1
    assert framework.kinds() == ["RESCIND"]
    assert framework.offers() == []


# ---- Reactivated -----------------------------------------------------------------------------


def test_reactivated_agent_is_offered_only_after_the_change_is_persisted(scene):
    scene.operator.deactivate(scene.agent)
    scene.world.stored()
    scene.framework.take()
    done = scene.operator.reactivate(scene.agent)
    assert scene.framework.offers() == []
    scene.world.stored()
    assert len(done) == 1
    assert len(scene.framework.offers()) == 1
    assert not scene.record().deactivated
    assert scene.agent.orders() == []


def test_only_a_deactivated_agent_can_be_reactivated(scene):
    with pytest.raises(Conflict, match="is not deactivated"):
        scene.operator.reactivate(scene.agent)


def test_operator_calls_see_earlier_changes_that_are_not_yet_persisted(scene):
    scene.operator.deactivate(scene.agent)
    first = scene.operator.reactivate(scene.agent)
    with pytest.raises(Conflict, match="is not deactivated"):
        scene.operator.reactivate(scene.agent)
    assert first == []
    scene.world.stored()
    assert len(first) == 1
    scene.framework.take()
    assert len(scene.framework.offers()) == 1


def test_agent_cannot_be_reactivated_while_draining(scene):
    scene.drain()
    with pytest.raises(Conflict, match="is being drained, which cannot be undone"):
        scene.operator.reactivate(scene.agent)


def test_reactivating_a_drained_agent_clears_its_drain_and_resumes_offers(scene):
    scene.drain()
    scene.end()
    scene.agent.take()
    scene.operator.reactivate(scene.agent)
    scene.world.stored()
    [event] = scene.agent.take()
    assert event.type == Event.DRAIN
    assert not event.drain.HasField("config")
    scene.framework.take()
    assert len(scene.framework.offers()) == 1
    assert not scene.record().HasField("drain_info")


def test_agent_that_missed_its_reactivation_gets_the_drain_cleared_on_reregistration(scene):
    scene.drain()
    scene.end()
    scene.operator.reactivate(scene.agent)
    scene.world.stored()
    scene.agent.disconnect()
    scene.agent.draining = True
    _, drain = scene.agent.register()
    assert drain.type == Event.DRAIN
    assert not drain.drain.HasField("config")


def test_unreachable_agent_cannot_be_reactivated(scene):
    scene.operator.deactivate(scene.agent)
    scene.world.stored()
    scene.cut_off()
    with pytest.raises(Conflict, match="is not registered now"):
        scene.operator.reactivate(scene.agent)


# ---- Drained ---------------------------------------------------------------------------------


def test_drain_is_sent_to_the_agent_only_after_it_is_persisted(scene):
    scene.framework.offers()
    done = scene.operator.drain(scene.agent, grace_s=30)
    assert (done, scene.agent.orders(), scene.framework.kinds()) == ([], [], [])
    scene.world.stored()
    assert len(done) == 1
    assert scene.framework.kinds() == ["RESCIND"]
    [event] = scene.agent.take()
    assert event.type == Event.DRAIN
    assert event.drain.config.max_grace_period.nanoseconds == 30 * 10**9
    assert not event.drain.config.mark_gone
    assert scene.record().deactivated
    assert scene.record().drain_info.state == pb.DRAINING


def test_agent_is_drained_once_the_last_terminal_update_is_acknowledged(scene):
    scene.drain()
    scene.end(acknowledge=False)
    assert not scene.drained()
    scene.end()
    assert scene.drained()
    assert scene.record().drain_info.state == pb.DRAINED
    assert scene.framework.offers() == []


def test_drained_state_takes_effect_only_after_it_is_persisted(scene):
    scene.drain()
    uuid = scene.agent.report("t1", pb.TASK_KILLED, scene.framework)
    scene.framework.acknowledge(scene.agent, "t1", uuid)
    scene.world.advance(0)
    assert not scene.drained()
    scene.world.stored()
    assert scene.drained()


def test_empty_agent_is_drained_immediately(scene):
    scene.end()
    scene.drain()
    scene.world.advance(0)
    scene.world.stored()
    assert scene.drained()


def test_an_executor_keeps_an_agent_from_being_drained(scene):
    (offer,) = scene.framework.offers()
    scene.framework.launch(offer, scene.world.custom_task("t2"))
    scene.drain()
    scene.end()
    scene.end("t2")
    assert not scene.drained()
    scene.agent.executor_exited("e1", scene.framework)
    scene.world.advance(0)
    scene.world.stored()
    assert scene.drained()


def test_task_of_a_removed_framework_blocks_drain_completion(scene):
    scene.drain()
    scene.world.core.teardown(scene.framework.id, scene.world.clock.now())
    scene.world.advance(0)
    scene.world.stored()
    assert not scene.drained()
    scene.agent.report("t1", pb.TASK_KILLED, scene.framework, uuid=b"")
    scene.world.advance(0)
    scene.world.stored()
    assert scene.drained()


@pytest.mark.parametrize("own", ["", "cpus:0.5"])
@pytest.mark.parametrize("comes_back", [False, True])
def test_executor_of_a_removed_framework_blocks_drain_completion(scene, own, comes_back):
    (offer,) = scene.framework.offers()
    task = scene.world.custom_task("t2", own=own)
    scene.framework.launch(offer, task)
    scene.drain()
    scene.world.core.teardown(scene.framework.id, scene.world.clock.now())
    if comes_back:
        scene.agent.disconnect()
        task.executor.framework_id.value = scene.framework.id
        scene.reregister(executors=[task.executor])
    else:
        for task_id in ("t1", "t2"):
            scene.agent.report(task_id, pb.TASK_KILLED, scene.framework, uuid=b"")
    scene.world.advance(0)
    scene.world.stored()
    assert not scene.drained()
    scene.agent.executor_exited("e1", scene.framework)
    scene.world.advance(0)
    scene.world.stored()
    assert scene.drained()


def test_drain_is_resent_on_every_reregistration(scene):
    scene.drain(grace_s=7)
    for _ in range(2):
        scene.agent.disconnect()
        events = scene.agent.register(**scene.running())
        assert [each.type for each in events] == [Event.REGISTERED, Event.DRAIN]
        assert events[1].drain.config.max_grace_period.nanoseconds == 7 * 10**9
        scene.framework.take()
        assert scene.framework.offers() == []


def test_unreachable_agent_is_drained_after_it_reregisters(scene):
    scene.cut_off()
    scene.drain()
    scene.world.advance(1)
    scene.world.stored()
    assert not scene.drained()
    assert [each.type for each in scene.reregister()][:2] == [Event.REGISTERED, Event.DRAIN]
    scene.world.advance(0)
    scene.world.stored()
    assert scene.drained()


def test_disconnected_agent_is_not_marked_drained(scene):
    scene.end()
    scene.agent.disconnect()
    scene.drain()
    scene.world.advance(1)
    scene.world.stored()
    assert not scene.drained()


def test_drain_continues_after_master_failover(scene):
    scene.drain(grace_s=9)
    successor = scene.world.successor()
    scene.agent.world = scene.framework.world = successor
    scene.framework.subscribe()
    events = scene.agent.register(**scene.running())
    successor.stored()
    events += scene.agent.take()
    drains = [each for each in events if each.type == Event.DRAIN]
    assert drains[0].drain.config.max_grace_period.nanoseconds == 9 * 10**9
    scene.world = successor
    scene.end()
    assert scene.drained()


def test_repeated_drain_call_replaces_the_drain_config(scene):
    scene.drain()
    scene.agent.take()
    scene.drain(grace_s=1, mark_gone=True)
    [event] = scene.agent.take()
    assert event.drain.config.mark_gone
    assert event.drain.config.max_grace_period.nanoseconds == 10**9


def test_concurrent_drain_calls_are_applied_in_order(scene):
    first = scene.operator.drain(scene.agent, grace_s=60)
    second = scene.operator.drain(scene.agent, grace_s=5)
    scene.world.stored()
    assert (len(first), len(second)) == (1, 1)
    graces = [each.drain.config.max_grace_period.nanoseconds for each in scene.agent.take()]
    assert graces == [60 * 10**9, 5 * 10**9]
    assert scene.row.drain.config.max_grace_period.nanoseconds == 5 * 10**9


def test_negative_drain_grace_period_is_rejected(scene):
    with pytest.raises(InvalidValue, match="max_grace_period"):
        scene.operator.drain(scene.agent, grace_s=-1)
    assert scene.row.drain is None


# ---- While the agent is being admitted -------------------------------------------------------


@pytest.fixture
def away(scene):
    """Make the agent unreachable, so that its registration waits for the registry."""
    scene.cut_off()
    scene.framework.take()
    return scene


def test_drain_requested_during_agent_admission_is_sent_once_persisted(away):
    assert away.agent.register() == []
    done = away.operator.drain(away.agent)
    first, changes = away.world.outbox.writes[0]
    away.world.core.stored(first, away.world.clock.now())
    assert away.agent.orders() == ["REGISTERED"]
    assert away.framework.offers() == []
    away.world.outbox.writes.pop(0)
    away.world.records.update(changes)
    away.world.stored()
    assert len(done) == 1
    assert away.agent.orders() == ["DRAIN"]
    away.world.advance(0)
    away.world.stored()
    assert away.drained()


def test_deactivation_during_reregistration_keeps_an_earlier_drain(away):
    away.operator.drain(away.agent)
    away.world.stored()
    away.agent.register()
    away.operator.deactivate(away.agent)
    away.world.stored()
    assert away.agent.orders() == ["REGISTERED", "DRAIN"]
    assert away.row.draining


def test_agent_expected_after_failover_can_be_drained(scene):
    successor = scene.world.successor()
    scene.agent.world = scene.framework.world = successor
    done = Operator(successor).drain(scene.agent)
    successor.stored()
    assert len(done) == 1
    scene.framework.subscribe()
    assert [each.type for each in scene.agent.register()] == [Event.REGISTERED, Event.DRAIN]
    scene.world = successor
