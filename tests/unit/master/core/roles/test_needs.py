"""Needs that frameworks state with REQUEST: validation, limits, admission and lifetime."""

import pytest

from master.core import explain
from master.core.roles import needs
from mesos_py.allocation import FrameworkChanged, Need
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.scripted import ScriptedWorld

Call = sched.Call
MULTI_ROLE = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)


@pytest.fixture
def world():
    made = ScriptedWorld()
    yield made
    made.check()


def record(framework):
    return framework.world.cluster.frameworks[framework.id]


def need(text="cpus:1", **fields):
    return pb.Request(resources=Resources.parse(text).to_proto(), **fields)


def state(framework, *requests):
    framework.call(type=Call.REQUEST, request=Call.Request(requests=requests))


def answers(framework):
    framework.world.settle()
    return [event.needs for event in framework.take() if event.type == sched.Event.NEEDS]


def rows(world):
    """Return the needs in each framework update that the allocator received since the last call."""
    reported = [e.framework.needs for e in world.script.received if isinstance(e, FrameworkChanged)]
    world.script.received.clear()
    return reported


# ---- What is stated -------------------------------------------------------------------


def test_newly_declared_resource_needs_replace_the_previous_ones(world):
    framework = world.framework(failover_timeout=60.0)
    state(framework, need("cpus:1"), need("cpus:2"))
    assert len(record(framework).requests) == 2
    state(framework)
    assert record(framework).requests == []
    assert record(framework).needs.rows == ()


def test_resource_needs_are_passed_to_the_allocator_and_confirmed_to_the_framework(world):
    framework = world.framework(roles=["a", "b"], capabilities=[MULTI_ROLE])
    rows(world)
    state(
        framework,
        need("cpus:2;mem:64", count=3, name="rank", mandatory=True, role="b"),
        need("cpus:1", agent_id=pb.AgentID(value="x")),
    )
    expected = (
        Need("b", Resources.parse("cpus:2;mem:64"), 3, mandatory=True, name="rank"),
        Need("a", Resources.parse("cpus:1"), 1, agent_id="x"),
    )
    assert rows(world) == [expected]
    (answer,) = answers(framework)
    assert (answer.admitted, answer.message) == (True, "")
    assert [(item.role, item.count) for item in answer.accepted] == [("b", 3), ("a", 1)]


def test_resource_need_flagged_as_waiting_appears_in_explain_but_skips_the_allocator(world):
    framework = world.framework()
    rows(world)
    state(framework, need("cpus:100", waiting=True, name="big"))
    assert rows(world) == []
    assert answers(framework) == []
    found = explain.findings(world.cluster, record(framework), world.clock.now())
    assert any("'big' needs" in line for line in found)


def test_same_resource_needs_sent_twice_get_two_responses_but_one_allocator_update(world):
    framework = world.framework()
    rows(world)
    for _ in range(2):
        state(framework, need())
        assert len(answers(framework)) == 1
    assert len(rows(world)) == 1


def test_withdrawing_resource_needs_gets_one_final_response(world):
    framework = world.framework()
    state(framework, need())
    answers(framework)
    state(framework, need(waiting=True))
    (answer,) = answers(framework)
    assert not answer.accepted
    state(framework)
    assert answers(framework) == []


@pytest.mark.parametrize(
    ("bad", "field"),
    [
        (
            pb.Request(resources=[pb.Resource(name="cpus", scalar=pb.Value.Scalar(value=-1))]),
            "cpus",
        ),
        (pb.Request(), "requests.resources"),
        (need(count=0), "requests.count"),
        (need(role="foreign"), "requests.role"),
        (need(role=""), "requests.role"),
        (need(agent_id=pb.AgentID(value="a/b")), "requests.agent_id"),
    ],
)
def test_invalid_resource_needs_are_refused_and_the_previous_ones_stay(world, bad, field):
    framework = world.framework()
    state(framework, need())
    answers(framework)
    state(framework, need("cpus:7"), bad)
    (refusal,) = framework.refusals()
    assert field in refusal.field
    assert [row.resources for row in record(framework).needs.rows] == [Resources.parse("cpus:1")]
    assert len(record(framework).requests) == 1


def test_request_with_too_many_resource_needs_is_refused(world):
    framework = world.framework()
    state(framework, *[pb.Request()] * (needs.MAX_NEEDS + 1))
    (refusal,) = framework.refusals()
    assert "at most 1000" in refusal.message


@pytest.mark.parametrize("waiting", [False, True])
def test_resource_request_over_the_byte_limit_is_refused(world, waiting):
    framework = world.framework()
    state(framework, need(name="x" * needs.MAX_BYTES, waiting=waiting))
    (refusal,) = framework.refusals()
    assert (refusal.field, "bytes" in refusal.message) == ("requests", True)
    assert record(framework).requests == []


def test_resource_needs_of_a_framework_without_roles_are_refused(world):
    framework = world.framework(capabilities=[MULTI_ROLE])
    state(framework, need())
    (refusal,) = framework.refusals()
    assert refusal.field == "requests.role"


# ---- What operators allow ---------------------------------------------------------------


def limit(world, role, **amounts):
    world.core.set_policy(
        role, RolePolicy(need_limit={k: v * 1000 for k, v in amounts.items()}), world.clock.now()
    )


def test_resource_needs_over_the_roles_limit_are_reduced_or_dropped_in_request_order(world):
    limit(world, "a", cpus=10)
    framework = world.framework(role="a")
    state(
        framework,
        need("cpus:2;mem:5", count=3, name="one"),
        need("cpus:2", count=5, name="two"),
        need("cpus:1", name="three"),
        need("mem:1000", name="four"),
    )
    (answer,) = answers(framework)
    assert [(item.name, item.count) for item in answer.accepted] == [
        ("one", 3),
        ("two", 2),
        ("four", 1),
    ]
    assert answer.message == (
        "need 'two': reduced from 5 to 2, role 'a' allows needs of 10 cpus at most; "
        "need 'three': dropped, role 'a' allows needs of 10 cpus at most"
    )
    found = explain.findings(world.cluster, record(framework), world.clock.now())
    assert any("need limit applied: need 'three'" in line for line in found)


def test_resource_need_limit_of_the_nearest_ancestor_is_shared_by_its_subroles(world):
    limit(world, "a", cpus=3)
    limit(world, "a/x", cpus=1)
    framework = world.framework(roles=["a/b", "a/c", "a/x"], capabilities=[MULTI_ROLE])
    state(framework, *(need("cpus:1", count=2, role=role) for role in ("a/b", "a/c", "a/x")))
    (answer,) = answers(framework)
    assert [(i.role, i.count) for i in answer.accepted] == [("a/b", 2), ("a/c", 1), ("a/x", 1)]


def test_resource_need_limit_applies_to_each_framework_separately(world):
    limit(world, "a", cpus=1)
    for name in ("f", "g"):
        framework = world.framework(name, role="a")
        state(framework, need())
        assert answers(framework)[0].message == ""


def test_changed_resource_need_limit_notifies_only_affected_frameworks(world):
    framework, other = world.framework(role="a"), world.framework("other", role="b")
    for each in (framework, other):
        state(each, need("cpus:1", count=4))
        answers(each)
    rows(world)
    limit(world, "a", cpus=2)
    assert [[row.count for row in reported] for reported in rows(world)] == [[2]]
    assert answers(framework)[0].accepted[0].count == 2
    limit(world, "a", cpus=9)
    assert answers(framework)[0].accepted[0].count == 4
    assert answers(other) == []


def test_resource_needs_are_dropped_when_the_framework_leaves_their_role(world):
    framework = world.framework(roles=["a", "b"], capabilities=[MULTI_ROLE], failover_timeout=100.0)
    state(framework, need(role="a"), need(role="b"))
    answers(framework)
    info = pb.FrameworkInfo()
    info.CopyFrom(framework.info)
    del info.roles[1]
    update = Call.UpdateFramework(framework_info=info)
    framework.call(type=Call.UPDATE_FRAMEWORK, update_framework=update)
    (answer,) = answers(framework)
    assert [item.role for item in answer.accepted] == ["a"]
    assert "no longer has the role 'b'" in answer.message


def test_resource_needs_are_restored_when_the_framework_rejoins_their_role(world):
    framework = world.framework(roles=["a", "b"], capabilities=[MULTI_ROLE], failover_timeout=100.0)
    state(framework, need(role="b", name="x"))
    answers(framework)
    for roles, accepted in ((["a"], []), (["a", "b"], ["b"])):
        info = pb.FrameworkInfo()
        info.CopyFrom(framework.info)
        info.roles[:] = roles
        update = Call.UpdateFramework(framework_info=info)
        framework.call(type=Call.UPDATE_FRAMEWORK, update_framework=update)
        assert [item.role for item in answers(framework)[0].accepted] == accepted
        assert [row.role for row in rows(world)[-1]] == accepted


# ---- Admission ----------------------------------------------------------------------------


def test_framework_is_notified_when_its_admission_state_changes(world):
    agent, framework = world.agent(), world.framework()
    world.script.waiting_reasons = {framework.id: "4 cpus are not to be had"}
    state(framework, need("cpus:4", mandatory=True))
    (answer,) = answers(framework)
    assert (answer.admitted, answer.message) == (False, "not admitted: 4 cpus are not to be had")
    world.cluster.freed(agent.id, world.clock.now())
    assert answers(framework) == []
    world.script.waiting_reasons = {}
    world.cluster.freed(agent.id, world.clock.now())
    (answer,) = answers(framework)
    assert answer.admitted


# ---- Streams ------------------------------------------------------------------------------


def instance(framework, name, attempt):
    return framework.subscribe(instance=name, attempt=attempt)


def test_resource_needs_survive_a_reconnect_of_the_same_scheduler_instance(world):
    framework = world.framework(failover_timeout=60.0)
    instance(framework, "one", 1)
    state(framework, need())
    framework.disconnect()
    reported = [e.framework for e in world.script.received if isinstance(e, FrameworkChanged)][-1]
    assert (reported.active, len(reported.needs)) == (False, 1)
    instance(framework, "one", 2)
    assert len(record(framework).needs.rows) == 1


@pytest.mark.parametrize("away", [True, False])
def test_new_scheduler_instance_starts_without_resource_needs(world, away):
    framework = world.framework(failover_timeout=60.0)
    instance(framework, "one", 1)
    state(framework, need())
    if away:
        framework.disconnect()
    instance(framework, "two", 1)
    assert record(framework).needs.rows == ()
    assert record(framework).requests == []
    reported = [e.framework for e in world.script.received if isinstance(e, FrameworkChanged)][-1]
    assert (reported.active, reported.needs) == (True, ())


@pytest.mark.parametrize("end", ["disconnect", "subscribe"])
def test_resource_needs_flagged_as_waiting_are_cleared_on_disconnect_or_resubscribe(end):
    world = World()
    framework = world.framework(failover_timeout=60.0)
    state(framework, need(waiting=True))
    getattr(framework, end)()
    assert record(framework).requests == []


def test_teardown_discards_the_pending_resource_needs_response(world):
    framework = world.framework()
    state(framework, need())
    framework.call(type=Call.TEARDOWN)
    world.settle()
    assert not world.cluster.needs.unanswered
