"""Commits on free resources: conflicts, atomicity, validation, limits and repeats."""

import pytest

from master.allocator.drf import DrfAllocator
from master.core import explain
from master.core.state.cluster import Options
from mesos_py.allocation import Allocator, AllocatorOptions
from mesos_py.model.precedence import PRECEDENCE_LABEL
from mesos_py.model.task_states import TASK_FINISHED
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1.cell_pb2 import Claim, CommitResult, Rejection
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.master.core import World
from tests.kit.master.transactions import SharedFramework, limited, reasons, snapshot


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


def launched(agent):
    events = agent.take(agent_pb2.Event.RUN_TASKS)
    return [task.task_id.value for event in events for task in event.run_tasks.tasks]


def policy(world, role, **fields):
    world.core.set_policy(role, RolePolicy(**fields), world.clock.now())


def test_transaction_commit_launches_tasks_and_adds_to_the_roles_share(world):
    a, b = world.agent(), world.agent()
    f = SharedFramework(world, role="r")
    f.view()
    result = f.commit(f.claim("1", a), f.claim("2", b), f.claim("3", a))
    assert (result.outcome, result.launched) == (CommitResult.COMMITTED, 3)
    assert (launched(a), launched(b)) == (["1", "3"], ["2"])
    assert world.cluster.allocator.shares(world.cluster.ledger)["r"] == 3 / 8
    # The result itself brings the view up to date.
    assert f.replica.view().agents[a.id].free.scalar("cpus") == 2


def test_non_gang_transaction_launches_the_tasks_that_fit_and_rejects_the_rest(world):
    a, f = world.agent(), SharedFramework(world)
    claims = [f.claim(name, a, f"cpus:{cpus}") for name, cpus in (("1", 3), ("2", 2), ("3", 1))]
    result = f.commit(*claims, f.claim("4", "nowhere"))
    assert result.outcome == CommitResult.PARTIAL
    assert reasons(result) == {"2": "RESOURCES", "4": "AGENT_GONE"}
    assert result.rejections[0].message == "cpus: 2 wanted, 1 available"
    assert launched(a) == ["1", "3"]


def test_rejected_gang_commit_changes_no_state(world):
    a, b = world.agent(), world.agent()
    other = world.framework()
    assert len(other.offers()) == 2
    f = SharedFramework(world)
    before = snapshot(world)
    result = f.commit(f.claim("1", a), f.claim("2", b, "cpus:5"), gang=True, precedence=1)
    assert reasons(result) == {"1": "GANG", "2": "RESOURCES"}
    assert snapshot(world) == before
    assert (launched(a), other.take()) == ([], [])


def test_agent_version_in_cell_state_changes_on_launch_but_not_on_offers_or_task_exit(world):
    a, f, g = world.agent(), SharedFramework(world), SharedFramework(world)
    first = f.view().agents[a.id].version
    assert g.commit(g.claim("g", a)).launched == 1
    assert reasons(f.commit(f.claim("1", a, version=first))) == {"1": "VERSION"}
    second = f.replica.view().agents[a.id].version
    a.report("g", TASK_FINISHED, g)
    offers = world.framework()
    offers.decline(*offers.offers())
    assert f.commit(f.claim("1", a, version=second), f.claim("2", a, version=second)).launched == 2


def test_transaction_claim_on_a_disconnected_agent_is_rejected(world):
    a, f = world.agent(), SharedFramework(world)
    a.disconnect()
    assert reasons(f.commit(f.claim("1", a))) == {"1": "AGENT_INACTIVE"}


@pytest.mark.parametrize(
    ("change", "field"),
    [
        (lambda m: m.claims[1].task.ClearField("command"), "claims[1].task.command"),
        (lambda m: m.claims[1].task.ClearField("resources"), "claims[1].task.resources"),
        (lambda m: m.claims[1].task.ClearField("agent_id"), "claims[1].task.agent_id"),
        (lambda m: setattr(m.claims[1].task.task_id, "value", "1"), "claims[1].task.task_id"),
        (lambda m: setattr(m.claims[1].task, "data", bytes(5 << 20)), "claims[1].task"),
        (lambda m: m.claims.extend([Claim()] * 2), "claims"),
        (lambda m: m.ClearField("claims"), "claims"),
        (lambda m: m.ClearField("transaction_id"), "transaction_id"),
        (lambda m: setattr(m, "role", "other"), "role"),
        (lambda m: setattr(m, "precedence", 1001), "precedence"),
        (lambda m: setattr(m, "job", "j" * 256), "job"),
    ],
)
def test_malformed_transaction_commit_is_refused_whole(change, field):
    world = limited(max_claims=3)
    a, f = world.agent(), SharedFramework(world)
    message = f.message(f.claim("1", a), f.claim("2", a))
    change(message)
    before = snapshot(world)
    result = f.send(message)
    assert (result.outcome, result.reason) == (CommitResult.REJECTED, Rejection.INVALID)
    assert result.field == field
    assert snapshot(world) == before


def test_repeated_transaction_commit_returns_the_first_result(world):
    a, f = world.agent(), SharedFramework(world, failover_timeout=60)
    message = f.message(f.claim("1", a), f.claim("2", a, "cpus:4"))
    first = f.send(message)
    f.disconnect()
    f.connect()
    again = f.send(message)
    assert (again.duplicate, again.launched, reasons(again)) == (True, 1, reasons(first))
    assert launched(a) == ["1"]
    other = f.commit(f.claim("3", a), transaction_id=message.transaction_id)
    assert other.field == "transaction_id"
    assert f.send(message).launched == 1


def test_new_leader_rejects_commits_with_the_old_epoch_or_before_agents_reregister():
    world = World(Options(durable=True))
    a, f = world.agent(), SharedFramework(world)
    message = f.message(f.claim("1", a))
    f.world = world.successor()
    f.connect()
    assert f.send(message).reason == Rejection.STALE_EPOCH
    assert f.commit(f.claim("1", a)).reason == Rejection.RECOVERING
    a.world = f.world
    a.register()
    f.world.stored()
    assert f.view().epoch != message.epoch
    assert f.commit(f.claim("1", a)).launched == 1


def test_role_limit_is_enforced_across_agents_and_commits(world):
    a, b = world.agent(), world.agent()
    policy(world, "eng", limit={"cpus": 3000})
    f = SharedFramework(world, role="eng/ci")
    result = f.commit(f.claim("1", a, "cpus:2"), f.claim("2", b, "cpus:2"), f.claim("3", b))
    assert reasons(result) == {"2": "LIMIT"}
    assert result.rejections[0].message == "role 'eng' is limited to 3 CPUs"
    assert reasons(f.commit(f.claim("4", a))) == {"4": "LIMIT"}


def test_transaction_commit_cannot_use_headroom_guaranteed_to_another_role(world):
    a, b = world.agent(), world.agent()
    policy(world, "web", guarantee={"cpus": 5000})
    f, web = SharedFramework(world), SharedFramework(world, role="web")
    assert f.commit(f.claim("1", a, "cpus:2")).launched == 1
    assert reasons(f.commit(f.claim("2", b), f.claim("3", b))) == {"3": "GUARANTEE"}
    assert web.commit(web.claim("1", a, "cpus:2"), web.claim("2", b, "cpus:3")).launched == 2


def test_transaction_commit_respects_reservations_dedicated_agents_and_the_gpu_filter(world):
    reserved = world.agent(resources="cpus:1;cpus(ads):2")
    dedicated, gpu = world.agent("mine"), world.agent(resources="cpus:4;mem:99;gpus:1")
    policy(world, "ads", agents=frozenset({"mine"}))
    f, ads = SharedFramework(world), SharedFramework(world, role="ads")
    result = f.commit(f.claim("1", reserved, "cpus:2"), f.claim("2", dedicated), f.claim("3", gpu))
    assert reasons(result) == {"1": "RESOURCES", "2": "NOT_ALLOWED", "3": "NOT_ALLOWED"}
    result = f.commit(f.claim("1", reserved, "cpus(ads):1"))
    assert result.field == "claims[0].task.resources.cpus.reservations"
    assert (
        ads.commit(ads.claim("1", reserved, "cpus(ads):2"), ads.claim("2", dedicated)).launched == 2
    )
    assert [agent.id for agent in f.view() if agent.roles] == [reserved.id]


def test_transaction_may_exceed_the_max_offer_size_but_not_use_short_task_capacity():
    options = AllocatorOptions(short_share=0.25, max_offer=Resources.of(cpus=1))
    world = World(allocator=DrfAllocator(options))
    a, f = world.agent(), SharedFramework(world)
    assert reasons(f.commit(f.claim("1", a, "cpus:3"), f.claim("2", a))) == {"2": "GUARANTEE"}


def test_transaction_commit_charges_a_new_executor_once(world):
    a, f = world.agent(), SharedFramework(world)
    tasks = [world.custom_task(name, own="cpus:1.5") for name in "123"]
    for task in tasks:
        task.agent_id.value = a.id
    assert reasons(f.commit(*(Claim(task=task) for task in tasks))) == {"3": "RESOURCES"}


def test_transaction_claims_beyond_the_frameworks_resource_limit_are_rejected():
    world = limited(max_held={"cpus": 2000})
    a, f = world.agent(), SharedFramework(world)
    assert f.commit(f.claim("1", a)).launched == 1
    assert reasons(f.commit(f.claim("2", a), f.claim("3", a), gang=True)) == {
        "2": "GANG",
        "3": "LIMIT",
    }
    assert reasons(f.commit(f.claim("2", a), f.claim("3", a))) == {"3": "LIMIT"}


def test_transaction_commit_beyond_the_job_limit_is_rejected():
    world = limited(max_jobs=1)
    a, f = world.agent(), SharedFramework(world)
    assert f.commit(f.claim("1", a), job="x").launched == 1
    assert f.commit(f.claim("2", a), job="x").launched == 1
    a.report("1", TASK_FINISHED, f)
    assert f.commit(f.claim("3", a), job="y").reason == Rejection.LIMIT
    a.report("2", TASK_FINISHED, f)
    assert f.commit(f.claim("3", a), job="y").launched == 1


def test_transaction_commit_beyond_the_rate_limit_is_rejected():
    world = limited(max_rate=2)
    a, f = world.agent(), SharedFramework(world)
    assert [f.commit(f.claim(name, a)).reason for name in "123"] == [0, 0, Rejection.RATE]
    world.advance(0.5)
    assert f.commit(f.claim("3", a)).launched == 1


def test_task_precedence_limit_is_inherited_by_subroles():
    world = limited(max_precedence=0, role_precedence={"prod": 9})
    a = world.agent()
    dev, prod = SharedFramework(world, role="dev"), SharedFramework(world, role="prod/web")
    assert dev.commit(dev.claim("1", a), precedence=1).field == "precedence"
    assert prod.commit(prod.claim("1", a), precedence=9).launched == 1
    assert prod.view().max_precedence == {"prod/web": 9}


def test_scheduler_cannot_set_the_precedence_label(world):
    world.agent()
    f = world.framework()
    task = world.task("1")
    task.labels.labels.add(key=PRECEDENCE_LABEL, value="999")
    f.launch(f.offers()[0], task)
    assert world.cluster.frameworks[f.id].tasks["1"].precedence == 0


def test_commit_is_refused_if_the_allocator_does_not_support_transactions():
    class Plain(DrfAllocator):
        claim_gate = Allocator.claim_gate

    world = World(allocator=Plain())
    a, f = world.agent(), SharedFramework(world)
    assert f.commit(f.claim("1", a)).field == "--allocator"
    assert f.events[0].refused.call == Call.WATCH_CELL


def test_explain_and_counters_show_commit_conflicts(world):
    a, f = world.agent("busy"), SharedFramework(world)
    f.commit(f.claim("1", a, "cpus:4"))
    f.commit(f.claim("2", a))
    c = world.cluster
    found = explain.findings(c, c.frameworks[f.id], world.clock.now())
    assert found[0] == "its last transaction had a rejection: cpus: 1 wanted, 0 available"
    assert "transactions: 2, with conflicts: 1 (50%)" in found
    assert "agents with the most conflicts: busy (1)" in found
    names = "commits/committed", "commits/rejected", "commit_conflicts", "claims_rejected/resources"
    assert [c.counters[name] for name in names] == [1, 1, 1, 1]
