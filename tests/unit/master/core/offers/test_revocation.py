"""Revocation: the inverse offer, the kills at the deadline, and which released resources count."""

import pytest

from master.core.state.cluster import Options
from mesos_py.model.task_states import TASK_FINISHED
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.revoking import PREEMPTED, Call, Event, Scene
from tests.kit.master.scripted import ScriptedWorld


@pytest.fixture
def scene():
    made = Scene()
    yield made
    made.world.check()


def at_once():
    return Scene(Options(revocation_grace_s=0.0))


# ---- Asked ------------------------------------------------------------------------------


def test_inverse_offer_names_resources_deadline_tasks_and_reason(scene):
    scene.revoke()
    (offer,) = scene.asked()
    assert not offer.HasField("unavailability")
    assert offer.agent_id.value == scene.agent.id
    assert offer.resources[0].scalar.value == 2
    left_s = offer.revocation.deadline.nanoseconds / 1e9 - scene.world.clock.wall_s
    assert left_s == pytest.approx(5.0, abs=0.1)
    assert [item.value for item in offer.revocation.task_ids] == ["t1", "t2"]
    assert offer.revocation.reason == "for a test"
    assert scene.kills() == []
    assert "unless it frees 2 CPUs" in scene.explained()
    assert "tasks t1, t2 on " in scene.explained()
    assert " will be preempted in " in scene.explained()


def test_inverse_offer_to_a_multi_role_framework_names_the_role():
    """Name the role, because resources released in another role do not count."""
    world = ScriptedWorld()
    several = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)
    agent, framework = world.agent(), world.framework(roles=["a", "b"], capabilities=[several])
    offer = world.grant(framework, agent)
    role = offer.allocation_info.role
    framework.launch(offer, world.task("t1"))
    world.revoke(framework, agent, "cpus:1", "t1")
    (asked,) = [
        each
        for event in framework.take()
        if event.type == Event.INVERSE_OFFERS
        for each in event.inverse_offers.inverse_offers
    ]
    assert [each.allocation_info.role for each in asked.resources] == [role]
    world.check()


def test_releasing_other_tasks_satisfies_the_revocation_without_kills(scene):
    scene.revoke()
    (offer,) = scene.asked()
    scene.end("t3", TASK_FINISHED)
    assert scene.ends() == []
    scene.end("t4")
    assert scene.ends() == [(("t1", "t2"), True)]
    voided = [e for e in scene.framework.take() if e.type == Event.RESCIND_INVERSE_OFFER]
    assert [e.rescind_inverse_offer.inverse_offer_id for e in voided] == [offer.id]
    scene.world.advance(60)
    assert scene.kills() == []
    assert scene.counters["tasks_preempted"] == 0


def test_declined_offer_on_the_same_agent_satisfies_the_revocation(scene):
    scene.end("t4")
    offer = scene.world.grant(scene.framework, scene.agent, "cpus:1;mem:100")
    scene.revoke("cpus:1", "t1")
    scene.framework.decline(offer)
    scene.world.settle()
    assert scene.ends() == [(("t1",), True)]


def test_released_resources_satisfy_a_revocation_despite_a_new_offer_to_the_victim(scene):
    scene.end("t4")
    scene.revoke("cpus:1", "t1")
    scene.world.grant(scene.framework, scene.agent, "cpus:1;mem:100")
    scene.end("t2")
    assert scene.ends() == [(("t1",), True)]


def test_resources_released_on_another_agent_do_not_satisfy_the_revocation(scene):
    elsewhere = scene.world.agent("elsewhere")
    offer = scene.world.grant(scene.framework, elsewhere)
    scene.revoke("cpus:1", "t1")
    scene.framework.decline(offer)
    scene.world.settle()
    assert scene.ends() == []


def test_task_is_killed_whether_the_inverse_offer_is_accepted_or_declined(scene):
    for say in (scene.decline, scene.accept):
        task = {scene.decline: "t1", scene.accept: "t2"}[say]
        scene.revoke("cpus:1", task)
        (offer,) = scene.asked()
        say(offer)
        assert ("accepted" if say == scene.accept else "declined") in scene.explained()
        scene.world.advance(5)
        assert scene.killed() == [task]
        assert scene.framework.take() == []  # already answered, so no rescind
        scene.end(task)
    assert scene.counters["revocations/accepted"] == scene.counters["revocations/declined"] == 1


def test_duplicate_late_or_foreign_inverse_offer_response_is_dropped(scene):
    scene.revoke("cpus:1", "t1")
    (offer,) = scene.asked()
    call = Call.AcceptInverseOffers(inverse_offer_ids=[offer.id])
    scene.other.call(type=Call.ACCEPT_INVERSE_OFFERS, accept_inverse_offers=call)
    scene.accept(offer)
    scene.accept(offer)
    scene.world.advance(6)
    scene.decline(offer)
    assert scene.counters["dropped/inverse-offer-unknown"] == 3


def test_maintenance_and_revocation_inverse_offers_are_independent(scene):
    """Leave one inverse offer open when the other is answered.

    On expiry, only the maintenance one is resent.
    """
    cluster = scene.world.cluster
    record = cluster.agents[scene.agent.id]
    record.unavailability = pb.Unavailability(start=pb.TimeInfo(nanoseconds=10**18))
    cluster.publish_agent(record, scene.world.clock.now())
    scene.revoke("cpus:1", "t1")
    offers = scene.asked()
    (leave,) = [offer for offer in offers if offer.HasField("unavailability")]
    (give,) = [offer for offer in offers if offer.HasField("revocation")]
    assert not leave.HasField("revocation")
    scene.accept(leave)
    assert cluster.revocations.by_offer.keys() == {give.id.value}
    scene.accept(give)
    assert cluster.inverse.statuses[scene.agent.id, scene.framework.id].status == 2


# ---- Made to ----------------------------------------------------------------------------


def test_selected_tasks_are_killed_as_preempted_at_the_revocation_deadline(scene):
    scene.revoke()
    (offer,) = scene.asked()
    scene.world.advance(4.9)
    assert scene.kills() == []
    scene.world.advance(0.1)
    orders = scene.kills()
    assert [order.task_id.value for order in orders] == ["t1", "t2"]
    assert {(order.reason, order.message) for order in orders} == {
        (PREEMPTED, "Preempted: for a test")
    }
    assert [e.type for e in scene.framework.take()] == [Event.RESCIND_INVERSE_OFFER]
    assert scene.ends() == []
    assert "are being revoked" in scene.explained()
    scene.end("t1")
    scene.end("t2")
    assert scene.ends() == [(("t1", "t2"), True)]
    assert offer.id.value not in scene.world.cluster.revocations.by_offer
    assert scene.counters["tasks_preempted"] == 2


def test_revocation_kills_only_as_many_tasks_as_needed(scene):
    scene.revoke()
    scene.end("t4")
    scene.world.advance(5)
    assert scene.killed() == ["t1"]


def test_tasks_already_being_killed_count_towards_the_revocation(scene):
    scene.revoke()
    scene.framework.kill("t3")
    scene.framework.kill("t1")
    assert scene.killed() == ["t3", "t1"]
    scene.world.advance(5)
    assert scene.kills() == []
    scene.end("t1")
    scene.end("t3")
    assert scene.ends() == [(("t1", "t2"), True)]


def test_revocation_caps_the_grace_period_of_a_pending_kill(scene):
    scene.revoke("cpus:1", "t1")
    scene.framework.kill("t1", grace_s=3600)
    scene.agent.take()
    scene.world.advance(5)
    (order,) = scene.kills()
    assert order.kill_policy.grace_period.nanoseconds == 30 * 10**9


def test_revocation_caps_the_grace_period_of_the_tasks_kill_policy():
    scene = Scene()
    scene.end("t4")
    offer = scene.world.grant(scene.framework, scene.agent, "cpus:1;mem:100")
    task = scene.world.task("long", text="cpus:1;mem:100")
    task.kill_policy.grace_period.nanoseconds = 3600 * 10**9
    scene.framework.launch(offer, task)
    scene.agent.take()
    scene.revoke("cpus:1", "long")
    scene.world.advance(5)
    (order,) = scene.kills()
    assert order.kill_policy.grace_period.nanoseconds == 30 * 10**9
    scene.world.settle()
    assert scene.kills() == []


def test_revocation_with_zero_grace_kills_at_once_without_an_inverse_offer():
    scene = at_once()
    scene.revoke("cpus:1", "t2")
    assert scene.asked() == []
    assert scene.killed() == ["t2"]
    scene.end("t2")
    assert scene.ends() == [(("t2",), True)]


def test_revocation_without_tasks_rescinds_offers_at_once(scene):
    scene.end("t4")
    offer = scene.world.grant(scene.framework, scene.agent, "cpus:1;mem:100")
    scene.world.revoke(scene.framework, scene.agent, "cpus:1")
    rescinded = [e.rescind.offer_id for e in scene.framework.take() if e.type == Event.RESCIND]
    assert rescinded == [offer.id]
    assert scene.ends() == [((), True)]
    assert "revoked: for a test" in scene.world.cluster.ended_offers[offer.id.value]
    assert scene.kills() == []


def test_revocation_without_offers_or_tasks_frees_nothing(scene):
    scene.world.revoke(scene.framework, scene.agent, "cpus:1")
    assert scene.ends() == [((), False)]


def test_tasks_of_a_disconnected_framework_are_killed_at_the_same_revocation_deadline(scene):
    scene.framework.disconnect()
    scene.revoke("cpus:1", "t1")
    scene.world.advance(5)
    assert scene.killed() == ["t1"]


def test_inverse_offer_is_resent_on_resubscribe_with_the_same_deadline(scene):
    scene.revoke("cpus:1", "t1")
    (first,) = scene.asked()
    scene.world.advance(3)
    scene.framework.disconnect()
    events = scene.framework.subscribe()
    (again,) = [
        offer
        for event in events
        if event.type == Event.INVERSE_OFFERS
        for offer in event.inverse_offers.inverse_offers
    ]
    assert again.id != first.id
    assert again.revocation == first.revocation
    scene.accept(first)
    assert scene.counters["dropped/inverse-offer-unknown"] == 1
    scene.world.advance(2)
    assert scene.killed() == ["t1"]


def test_answered_inverse_offer_is_not_resent_on_resubscribe(scene):
    scene.revoke("cpus:1", "t1")
    scene.accept(scene.asked()[0])
    scene.framework.disconnect()
    assert Event.INVERSE_OFFERS not in [e.type for e in scene.framework.subscribe()]


def test_accepted_inverse_offer_is_resent_to_a_new_scheduler_instance(scene):
    scene.framework.subscribe(instance="one", attempt=1)
    scene.revoke("cpus:1", "t1")
    scene.accept(scene.asked()[0])
    scene.framework.disconnect()
    events = scene.framework.subscribe(instance="two", attempt=1)
    (again,) = [e for e in events if e.type == Event.INVERSE_OFFERS]
    assert [task.value for task in again.inverse_offers.inverse_offers[0].revocation.task_ids] == [
        "t1"
    ]


# ---- Several ----------------------------------------------------------------------------


def test_freed_resources_satisfy_only_one_of_two_pending_revocations(scene):
    scene.revoke("cpus:1", "t1")
    scene.revoke("cpus:1", "t2")
    scene.end("t4")
    assert scene.ends() == [(("t1",), True)]
    scene.world.advance(5)
    assert scene.killed() == ["t2"]
    scene.end("t2")
    assert scene.ends() == [(("t2",), True)]


def test_two_revocations_each_kill_their_tasks_at_their_own_deadline(scene):
    scene.revoke("cpus:1", "t1")
    scene.world.advance(2)
    scene.revoke("cpus:2", "t2", "t3")
    scene.world.advance(3.5)
    assert scene.killed() == ["t1"]
    scene.world.advance(2)
    assert scene.killed() == ["t2", "t3"]
    for task_id in ("t1", "t2", "t3"):
        scene.end(task_id)
    assert scene.ends() == [(("t1",), True), (("t2", "t3"), True)]
