"""Claims that wait for offers or preempt tasks."""

from unittest.mock import Mock

import pytest

from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TASK_RUNNING, TASK_STAGING
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import CommitResult
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.master.core import World
from tests.kit.master.transactions import SharedFramework, reasons

GRACE_S = 5.0


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


def killed(agent):
    return [event.kill_task.task_id.value for event in agent.take(agent_pb2.Event.KILL_TASK)]


def fill(world, agent, precedences, cost=None, **info):
    """Launch one-CPU tasks v0, v1, ... a second apart."""
    owner = SharedFramework(world, "victim", **info)
    for number, precedence in enumerate(precedences):
        claim = owner.claim(f"v{number}", agent)
        if cost is not None:
            claim.task.revocation_cost = cost
        assert owner.commit(claim, precedence=precedence).launched
        world.advance(1)
    return owner


def need(framework, cpus, count):
    request = pb.Request(resources=Resources.of(cpus=cpus).to_proto(), count=count)
    framework.call(type=Call.REQUEST, request=Call.Request(requests=[request]))


@pytest.mark.parametrize(
    ("answer", "outcome"),
    [
        ("decline", "COMMITTED"),
        ("use part", "COMMITTED"),
        ("use all", "REJECTED"),
        ("", "COMMITTED"),
    ],
)
def test_transaction_on_recently_offered_resources_waits_for_an_offer_reply_or_rescind(
    world, answer, outcome
):
    a, other, f = world.agent(), world.framework(), SharedFramework(world)
    (offer,) = other.offers()
    assert f.commit(f.claim("1", a, "cpus:2")).outcome == CommitResult.PENDING
    if answer == "decline":
        other.decline(offer, refuse_s=0)
    elif answer:
        other.launch(offer, world.task("o", cpus=2 if answer == "use part" else 4))
    world.advance(1)
    assert CommitResult.Outcome.Name(f.latest.outcome) == outcome
    assert ("RESCIND" in other.kinds()) == (not answer)


@pytest.mark.parametrize(("age_s", "precedence"), [(1, 0), (0, 1)])
def test_transaction_claim_rescinds_an_old_or_lower_precedence_offer_at_once(
    world, age_s, precedence
):
    a, other, f = world.agent(), world.framework(), SharedFramework(world)
    (offer,) = other.offers()
    world.advance(age_s)
    assert f.commit(f.claim("1", a, "cpus:4"), precedence=precedence).launched == 1
    other.launch(offer, world.task("late"))
    assert [status.reason for status in other.updates()] == [pb.TaskStatus.REASON_INVALID_OFFERS]


def test_preemption_kills_lowest_precedence_then_youngest_after_notice(world):
    a = world.agent()
    victim, f = fill(world, a, [-1, 0, 0, 5]), SharedFramework(world)
    result = f.commit(f.claim("1", a, "cpus:2"), precedence=5, preempt=True)
    assert (result.outcome, result.pending) == (CommitResult.PENDING, 1)
    victim.receive()
    (notice,) = [
        e.inverse_offers.inverse_offers[0] for e in victim.events if e.type == Event.INVERSE_OFFERS
    ]
    assert [each.value for each in notice.revocation.task_ids] == ["v0", "v2"]
    assert killed(a) == []
    world.advance(GRACE_S)
    assert killed(a) == ["v0", "v2"]
    a.report("v0", TASK_KILLED, victim)
    # Neither a commit nor an offer can take what was freed.
    assert reasons(victim.commit(victim.claim("again", a))) == {"again": "RESOURCES"}
    assert [
        o for o in world.framework().offers() if any(r.name == "cpus" for r in o.resources)
    ] == []
    a.report("v2", TASK_KILLED, victim)
    assert f.latest.outcome == CommitResult.COMMITTED


@pytest.mark.parametrize("fields", [{"precedence": 3, "preempt": True}, {"precedence": 4}])
def test_no_preemption_at_equal_precedence_or_without_the_preempt_flag(world, fields):
    a = world.agent()
    fill(world, a, [3] * 4)
    f = SharedFramework(world)
    assert reasons(f.commit(f.claim("1", a), **fields)) == {"1": "RESOURCES"}
    assert not world.cluster.revocations.by_name


def test_preemption_spares_small_tasks_if_one_large_task_suffices(world):
    a, victim, f = world.agent(), SharedFramework(world), SharedFramework(world)
    victim.commit(victim.claim("large", a, "cpus:3"))
    victim.commit(victim.claim("small", a, "cpus:1"), precedence=-1)
    f.commit(f.claim("1", a, "cpus:3"), precedence=1, preempt=True)
    world.advance(GRACE_S)
    assert killed(a) == ["large"]


def test_preemption_victim_is_spared_if_another_task_ends_first(world):
    a, other, f = world.agent(), SharedFramework(world), SharedFramework(world)
    other.commit(other.claim("o", a), precedence=9)
    fill(world, a, [0] * 3)
    f.commit(f.claim("1", a), precedence=1, preempt=True)
    a.report("o", TASK_FINISHED, other)
    assert f.latest.launched == 1
    world.advance(GRACE_S)
    assert killed(a) == []


def test_two_preemptors_get_different_victims(world):
    a = world.agent()
    victim, f, g = fill(world, a, [0] * 4), SharedFramework(world), SharedFramework(world)
    for each in (f, g):
        each.commit(each.claim("1", a, "cpus:2"), precedence=1, preempt=True)
    assert reasons(f.commit(f.claim("2", a), precedence=9, preempt=True)) == {"2": "RESOURCES"}
    world.advance(GRACE_S)
    for name in sorted(killed(a)):
        a.report(name, TASK_KILLED, victim)
        world.settle()
    assert (f.latest.launched, g.latest.launched) == (1, 1)


def test_framework_can_preempt_its_own_tasks(world):
    a = world.agent()
    f = fill(world, a, [0] * 4)
    f.commit(f.claim("1", a, "cpus:2"), precedence=1, preempt=True)
    world.advance(GRACE_S)
    for name in killed(a):
        a.report(name, TASK_KILLED, f)
        world.settle()
    assert f.latest.launched == 1
    assert not world.cluster.revocations.by_name


def test_preemption_respects_guarantees(world):
    a = world.agent()
    world.core.set_policy("web", RolePolicy(guarantee={"cpus": 3000}), world.clock.now())
    fill(world, a, [0] * 4, role="web")
    f = SharedFramework(world)
    result = f.commit(f.claim("1", a), f.claim("2", a), precedence=1, preempt=True)
    assert (result.pending, reasons(result)) == (1, {"2": "RESOURCES"})


@pytest.mark.parametrize("event", ["exit", "disconnect", "timeout", "kill", "teardown"])
def test_gang_launches_only_when_all_its_claims_are_satisfied(world, event):
    a, b = world.agent(), world.agent()
    victim, f = fill(world, a, [0] * 4), SharedFramework(world)
    f.commit(f.claim("1", a), f.claim("2", b), gang=True, precedence=1, preempt=True)
    assert b.take(agent_pb2.Event.RUN_TASKS) == []
    assert [status.state for status in f.reconcile(("2", b.id))] == [TASK_STAGING]
    if event == "exit":
        a.report("v3", TASK_FINISHED, victim)
        assert f.latest.launched == 2
    elif event == "teardown":
        world.core.teardown(f.id, world.clock.now())
    else:
        actions = {
            "disconnect": a.disconnect,
            "timeout": lambda: world.advance(52),
            "kill": lambda: f.kill("1"),
        }
        actions[event]()
        reason = {"disconnect": "AGENT_INACTIVE", "timeout": "TIMEOUT", "kill": "WITHDRAWN"}[event]
        assert reasons(f.latest) == {"1": reason, "2": "GANG"}
    assert not world.cluster.transactions.earmarks
    assert world.cluster.ledger.free(b.id).scalar("cpus") == (3 if event == "exit" else 4)
    world.advance(GRACE_S)
    assert killed(a) == (["v3"] if event == "timeout" else [])


def test_task_precedence_survives_a_master_failover(world):
    a, f = world.agent(), SharedFramework(world)
    f.commit(f.claim("1", a), precedence=7)
    (event,) = a.take(agent_pb2.Event.RUN_TASKS)
    task = a.task("1", f, TASK_RUNNING, labels=event.run_tasks.tasks[0].labels)
    a.world = world.successor()
    a.register([task], frameworks=[f.info])
    a.world.stored()
    assert [task.precedence for task in SharedFramework(a.world).view().agents[a.id].tasks] == [7]


def test_resource_needs_of_a_shared_state_framework_trigger_revocation(world):
    a = world.agent()
    victim, f = fill(world, a, [0] * 4, cost=0, role="greedy"), SharedFramework(world, role="late")
    need(f, 1, 2)
    world.advance(1.1 + GRACE_S)
    names = killed(a)
    assert len(names) == 2
    for name in names:
        a.report(name, TASK_KILLED, victim)
    world.settle()
    assert reasons(victim.commit(victim.claim("again", a))) == {"again": "GUARANTEE"}
    assert f.commit(f.claim("1", a, "cpus:1"), f.claim("2", a, "cpus:1")).launched == 2


@pytest.mark.parametrize("guarantee", [0, 2])
def test_tasks_with_precedence_are_revoked_only_to_meet_a_role_guarantee(world, guarantee):
    a = world.agent()
    fill(world, a, [1] * 4, role="urgent")
    if guarantee:
        world.core.set_policy("late", RolePolicy(guarantee={"cpus": 2000}), world.clock.now())
    need(world.framework(role="late"), 1, 2)
    world.advance(1.1 + GRACE_S)
    assert len(killed(a)) == guarantee


def test_preemption_at_a_role_limit_does_linear_work(monkeypatch):
    def reads(count):
        world = World()
        world.core.set_policy("r", RolePolicy(limit={"cpus": 1000 * count}), world.clock.now())
        agents = [world.agent(resources="cpus:1;mem:64") for _ in range(count)]
        low, high = SharedFramework(world, role="r"), SharedFramework(world, role="r")
        low.commit(*(low.claim(f"v{n}", agent) for n, agent in enumerate(agents)))
        calls = []
        for name in ("free", "allocation"):
            spy = Mock(wraps=getattr(world.cluster.ledger, name))
            monkeypatch.setattr(world.cluster.ledger, name, spy)
            calls.append(spy)
        claims = (high.claim(f"t{n}", agent) for n, agent in enumerate(agents))
        high.commit(*claims, gang=True, precedence=1, preempt=True)
        world.advance(GRACE_S)
        for number, agent in reversed(list(enumerate(agents))):
            agent.report(f"v{number}", TASK_KILLED, low)
            world.advance(0)
        assert high.latest.launched == count
        return sum(spy.call_count for spy in calls)

    assert reads(40) < 4.5 * reads(10)


@pytest.mark.parametrize("cpus", [1, 2, 3, 4])
@pytest.mark.parametrize("exit_s", [0.0, 1.5, 10.0])
@pytest.mark.parametrize("declares", [False, True])
def test_preempted_resources_are_not_held_for_the_victims_needs(world, cpus, exit_s, declares):
    a = world.agent()
    victim, f = fill(world, a, [0] * 4), SharedFramework(world)
    need(victim, 1, 4)
    world.advance(1)
    if declares:
        need(f, cpus, 1)
    f.commit(f.claim("1", a, f"cpus:{cpus}"), precedence=5, preempt=True)
    world.advance(GRACE_S)
    for task_id in killed(a):
        world.advance(exit_s / cpus)
        a.report(task_id, TASK_KILLED, victim)
    assert (f.latest.outcome, reasons(f.latest)) == (CommitResult.COMMITTED, {})
    assert not world.cluster.allocator.scheduler.preempting
