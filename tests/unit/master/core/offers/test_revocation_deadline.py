"""Revocation: completion, failures in progress, and cancellation."""

from dataclasses import replace

import pytest

from master.core.state.cluster import Options
from mesos_py.model.task_states import TASK_KILLED, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from tests.kit.master.revoking import PREEMPTED, Call, Event, Scene


@pytest.fixture
def scene():
    made = Scene()
    yield made
    made.world.check()


def at_once():
    return Scene(Options(revocation_grace_s=0.0))


# ---- Over -------------------------------------------------------------------------------


def test_revocation_of_unknown_tasks_frees_and_kills_nothing(scene):
    gone = scene.world.framework("gone")
    scene.world.revoke(gone, scene.agent, "cpus:1", "x")
    scene.world.advance(5)
    assert scene.ends() == [(("x",), False)]
    role = scene.world.revoke(scene.framework, scene.agent, "cpus:1", "nobody's")
    scene.world.advance(5)
    assert scene.ends() == [(role.task_ids, False)]
    assert scene.kills() == []


def test_revocation_for_a_removed_framework_is_dropped_at_once(scene):
    plan = scene.revoke("cpus:1", "t1")
    scene.world.advance(5)
    scene.end("t1")
    scene.ends()
    scene.framework.call(type=Call.TEARDOWN)
    scene.world.script.plans.append(plan)
    scene.world.cluster.request_allocation(scene.world.clock.now())
    scene.world.settle()
    assert scene.ends() == [(("t1",), False)]
    assert scene.counters["dropped/revocation-stale"] == 1


@pytest.mark.parametrize("when", ["asked", "killed"])
def test_revocation_ends_unsuccessfully_when_the_agent_is_lost(scene, when):
    scene.revoke("cpus:1", "t1")
    if when == "killed":
        scene.world.advance(5)
    scene.agent.disconnect()
    scene.world.advance(80)
    assert scene.ends() == [(("t1",), False)]
    assert not scene.world.cluster.revocations.by_name
    assert ("revoke", "m-O1") not in scene.world.cluster.timers


def test_revocation_completes_after_teardown_only_once_a_task_exits(scene):
    scene.revoke("cpus:1", "t1")
    scene.framework.call(type=Call.TEARDOWN)
    scene.world.advance(6)
    assert scene.ends() == []
    scene.end("t3")
    assert scene.ends() == [(("t1",), True)]


def test_revocation_that_frees_too_little_succeeds_once_all_its_known_tasks_exit(scene):
    scene.revoke("cpus:2", "t1", "unknown")
    scene.world.advance(5)
    assert scene.killed() == ["t1"]
    scene.end("t1")
    assert scene.ends() == [(("t1", "unknown"), True)]


# ---- Faults -------------------------------------------------------------------------------


def test_revocation_kill_is_resent_with_its_reason_when_the_agent_reregisters(scene):
    scene.revoke("cpus:1", "t1")
    scene.agent.disconnect()
    scene.world.advance(6)
    tasks = [
        scene.agent.task(f"t{n}", scene.framework, TASK_RUNNING, "cpus:1;mem:100")
        for n in range(1, 5)
    ]
    events = scene.agent.register(tasks, frameworks=[scene.framework.info])
    (order,) = [e.kill_task for e in events if e.type == agent_pb2.Event.KILL_TASK]
    assert (order.task_id.value, order.reason) == ("t1", PREEMPTED)
    scene.end("t1")
    assert scene.ends() == [(("t1",), True)]


def test_revocation_completes_if_the_agent_reregisters_without_the_tasks(scene):
    scene.revoke()
    scene.agent.disconnect()
    scene.agent.register(frameworks=[scene.framework.info])
    for n in range(1, 5):
        scene.agent.report(f"t{n}", TASK_KILLED, scene.framework)
    scene.world.settle()
    assert scene.ends() == [(("t1", "t2"), True)]


def test_master_pause_extends_the_revocation_deadline(scene):
    scene.revoke("cpus:1", "t1")
    scene.world.clock.advance(100)
    scene.world.core.tick(scene.world.clock.now())
    assert scene.kills() == []
    scene.world.advance(5)
    assert scene.killed() == ["t1"]


def test_framework_kill_of_a_preempted_task_keeps_the_preemption_reason(scene):
    scene.revoke("cpus:1", "t1")
    scene.world.advance(5)
    scene.agent.take()
    scene.framework.kill("t1")
    (order,) = scene.kills()
    assert order.reason == PREEMPTED


def test_each_revocation_stage_increments_its_counter(scene):
    scene.revoke()
    scene.accept(scene.asked()[0])
    scene.world.advance(5)
    scene.end("t1")
    scene.end("t2")
    stages = {name: n for name, n in scene.counters.items() if name.startswith("revocations/")}
    assert stages == {
        f"revocations/{each}": 1 for each in ("planned", "asked", "accepted", "freed")
    }


# ---- Called off ---------------------------------------------------------------------------


def test_cancelled_revocation_rescinds_the_inverse_offer_and_kills_nothing(scene):
    plan = scene.revoke()
    (offer,) = scene.asked()
    scene.world.cancel_revocation(plan)
    (event,) = scene.framework.take()
    assert event.type == Event.RESCIND_INVERSE_OFFER
    assert event.rescind_inverse_offer.inverse_offer_id == offer.id
    assert scene.ends() == [(("t1", "t2"), False)]
    scene.world.advance(10.0)
    assert scene.kills() == []


def test_cancelling_a_revocation_after_the_kills_has_no_effect(scene):
    plan = scene.revoke()
    scene.world.advance(6.0)
    assert scene.killed() == ["t1", "t2"]
    scene.world.cancel_revocation(plan)
    assert scene.ends() == []
    scene.end("t1")
    scene.end("t2")
    assert scene.ends() == [(("t1", "t2"), True)]


def test_cancelling_a_completed_revocation_has_no_effect(scene):
    plan = scene.revoke()
    for name in ("t1", "t2"):
        scene.end(name)
    assert len(scene.ends()) == 1
    scene.world.cancel_revocation(plan)
    scene.world.cancel_revocation(plan)
    assert scene.ends() == []


def test_reduced_revocation_keeps_its_deadline_and_kills_fewer_tasks(scene):
    plan = scene.revoke()
    (first,) = scene.asked()
    scene.world.advance(3)
    smaller = replace(plan, resources=Resources.parse("cpus:1"), task_ids=("t2",))
    scene.world.script.smaller.append((plan, smaller))
    scene.world.cluster.request_allocation(scene.world.clock.now())
    scene.world.settle()

    (second,) = scene.asked()
    assert [each.value for each in second.revocation.task_ids] == ["t2"]
    assert second.revocation.deadline == first.revocation.deadline
    scene.world.advance(2)
    assert scene.killed() == ["t2"]
    scene.end("t2")
    assert scene.ends() == [(("t2",), True)]


def test_kill_for_a_later_revocation_does_not_satisfy_an_earlier_one(scene):
    slow = scene.revoke("cpus:1", "t1")
    scene.world.script.plans.append(replace(slow, task_ids=("t2",), grace_s=1.0))
    scene.world.cluster.request_allocation(scene.world.clock.now())
    scene.world.settle()

    scene.world.advance(1.5)
    assert scene.killed() == ["t2"]
    scene.end("t2")
    assert scene.ends() == [(("t2",), True)]
    scene.world.advance(4)
    assert scene.killed() == ["t1"]
