"""A framework's identity across failovers, and withdrawn rights on open streams."""

import pytest

from master.core import explain
from master.core.state import owners
from mesos_py.builders.containers import docker_container
from mesos_py.errors import InvalidValue
from mesos_py.model import image_lookups, successors
from mesos_py.model.task_states import TASK_ERROR, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.master.core import FakeFramework
from tests.kit.master.secured import SecuredWorld
from tests.kit.master.transactions import SharedFramework


@pytest.fixture
def world():
    made = SecuredWorld()
    yield made
    made.check()


def subscribe(world, principal, user, framework_id=None, **fields):
    info = pb.FrameworkInfo(name="f", user=user, failover_timeout=60, id=framework_id)
    framework = FakeFramework(world.login(principal), info)
    framework.error = framework.subscribe(**fields)[0].error.message
    return framework


def withdraw(world, action):
    world.deny_all(action)
    world.core.acls_changed(world.clock.now())


def test_a_tenant_cannot_subscribe_as_another_tenants_user(world):
    assert "run_tasks on 'nobody'" in subscribe(world, "bob", "nobody").error
    assert subscribe(world, "bob", "root").error == ""
    world.grant("bob", {Action.VIEW_FRAMEWORKS: ["nobody"]})
    assert subscribe(world, "bob", "nobody").error == ""


def test_framework_keeps_its_original_user_after_master_failover(world):
    first = subscribe(world, "ann", "nobody")
    leader = world.next_leader()
    assert subscribe(leader, "ann", "root", first.info.id).error == ""
    assert leader.cluster.frameworks[first.id].info.user == "nobody"
    assert "framework-user-kept" in dict(leader.outbox.drops)


def test_only_its_owner_can_reuse_the_id_of_a_removed_framework(world):
    first = subscribe(world, "ann", "nobody")
    first.call(type=Call.TEARDOWN)
    leader = world.next_leader()
    assert (
        "another principal owns this ID" in subscribe(leader, "bob", "daemon", first.info.id).error
    )
    assert "run_tasks on 'daemon'" in subscribe(leader, "ann", "daemon", first.info.id).error
    assert subscribe(leader, "ann", "nobody", first.info.id).error == ""


def test_reused_framework_id_does_not_inherit_tasks_from_a_reregistering_agent(world, monkeypatch):
    monkeypatch.setattr(owners, "MAX_ENDED", 0)
    agent = world.login("node").agent()
    first = subscribe(world, "ann", "nobody")
    info = world.cluster.frameworks[first.id].info
    first.call(type=Call.TEARDOWN)
    leader = world.next_leader()
    second = subscribe(leader, "bob", "daemon", first.info.id)
    agent.world = leader.login("node")
    events = agent.register(frameworks=[info], tasks=[agent.task("t", first, TASK_RUNNING)])
    agent.report("t", TASK_RUNNING, first)
    assert agent_pb2.Event.SHUTDOWN_FRAMEWORK in [each.type for each in events]
    assert (second.updates(), second.reconcile()) == ([], [])
    assert leader.cluster.ledger.free(agent.id).scalar("cpus") == 3
    leader.check()


def test_offers_and_transaction_results_wait_until_the_framework_owner_is_durable(world):
    agent = world.agent()
    framework = subscribe(world, "ann", "nobody")
    world.clock.advance(1)
    world.core.tick(world.clock.now())
    commit = {"transaction_id": "x", "epoch": world.cluster.transactions.epoch}
    commit["claims"] = [{"task": world.task("t", agent.id)}]
    framework.call(type=Call.COMMIT, commit=commit)
    assert framework.kinds() == []
    world.settle()
    assert framework.kinds() == ["COMMIT_RESULT", "OFFERS"]


def test_instance_name_used_by_another_principal_does_not_block_a_subscription(world):
    subscribe(world, "bob", "daemon", instance="same", attempt=9)
    framework = FakeFramework(world.login("ann"), pb.FrameworkInfo(name="f", user="nobody"))
    assert framework.subscribe(instance="same", attempt=1)[0].type == Event.SUBSCRIBED


def test_withdrawn_role_gets_no_offers_until_it_is_granted_again(world):
    world.agent()
    framework = world.login("ann").framework(role="ads")
    framework.start("running")
    need = pb.Request(resources=Resources.of(cpus=1).to_proto())
    framework.call(type=Call.REQUEST, request={"requests": [need]})
    assert framework.offers()
    withdraw(world, Action.REGISTER_FRAMEWORKS)
    assert framework.kinds() == ["REFUSED", "RESCIND"]
    framework.call(type=Call.REVIVE)
    record = world.cluster.frameworks[framework.id]
    assert (framework.offers(), record.needs.rows, list(record.tasks)) == ([], (), ["running"])
    findings = explain.findings(world.cluster, record, world.clock.now())
    assert any("may no longer use role 'ads'" in each for each in findings)
    world.grant("ann", {Action.REGISTER_FRAMEWORKS: ["ads"]})
    world.core.acls_changed(world.clock.now())
    assert (len(framework.offers()), len(record.needs.rows)) == (1, 1)


def test_an_offer_cannot_be_used_once_its_role_is_withdrawn(world):
    world.agent()
    framework = world.login("ann").framework(role="ads")
    offer = framework.offers()[0]
    world.deny_all(Action.REGISTER_FRAMEWORKS)
    framework.launch(offer, world.task("t"))
    (status,) = framework.updates()
    assert (status.state, status.reason) == (TASK_ERROR, pb.TaskStatus.REASON_TASK_UNAUTHORIZED)


def test_a_transaction_commit_in_a_withdrawn_role_is_rejected(world):
    agent = world.agent()
    framework = SharedFramework(world.login("ann"), role="ads")
    claim = framework.claim("t", agent)
    withdraw(world, Action.REGISTER_FRAMEWORKS)
    assert "register_frameworks on 'ads'" in framework.commit(claim).message


def test_messages_to_executors_are_refused_after_run_tasks_permission_is_withdrawn(world):
    agent = world.agent()
    framework = world.login("ann").framework()
    framework.launch(framework.offers()[0], world.custom_task("t"))
    withdraw(world, Action.RUN_TASKS)
    message = {"agent_id": agent.info.id, "executor_id": {"value": "e1"}, "data": b"x"}
    framework.call(type=Call.MESSAGE, message=message)
    assert [each.code for each in framework.refusals()] == ["forbidden"]
    assert agent.orders() == ["RUN_TASKS"]


def test_successor_messages_are_refused_after_run_tasks_permission_is_withdrawn(world):
    agent = world.agent()
    framework = world.login("ann").framework()
    framework.start("t")
    message = {"agent_id": agent.info.id, "executor_id": {"value": successors.EXECUTOR_ID}}
    framework.call(type=Call.MESSAGE, message=message)
    assert framework.refusals() == []
    withdraw(world, Action.RUN_TASKS)
    framework.call(type=Call.MESSAGE, message=message)
    assert [each.code for each in framework.refusals()] == ["forbidden"]


def test_an_image_lookup_needs_its_user_and_an_agent_that_the_framework_may_use(world):
    def look_up(agent, user, data=None):
        data = data or image_lookups.encode_lookup(
            image_lookups.Lookup("token", user, docker_container("app"))
        )
        message = {"agent_id": agent.info.id, "executor_id": {"value": image_lookups.EXECUTOR_ID}}
        agent.take()
        framework.call(type=Call.MESSAGE, message=message | {"data": data})
        return len(agent.take()), [each.message for each in framework.refusals()]

    shared, for_gpus = world.agent(), world.agent(resources="cpus:4;mem:4096;gpus:1")
    framework = world.login("ann").framework()
    assert look_up(shared, "nobody") == (1, [])
    for agent, data, reason in (
        (for_gpus, None, "takes no tasks of this framework"),
        (shared, b"[]", "is not an image lookup"),
    ):
        forwarded, [refusal] = look_up(agent, "nobody", data)
        assert (forwarded, reason in refusal) == (0, True)
    withdraw(world, Action.RUN_TASKS)
    forwarded, [refusal] = look_up(shared, "nobody")
    assert (forwarded, "nobody" in refusal) == (0, True)


def test_an_agent_that_may_no_longer_register_is_disconnected(world):
    denied, allowed = world.login("node").agent(), world.login("admin").agent()
    world.deny_all(Action.REGISTER_AGENTS)
    world.grant("admin", grants.AGENT)
    world.core.acls_changed(world.clock.now())
    assert [each.link in world.outbox.closed for each in (denied, allowed)] == [True, False]


def test_the_audit_record_of_a_launch_names_its_role(world):
    world.agent()
    world.login("ann").framework(role="ads").start("t")
    assert (world.audit[-1]["action"], world.audit[-1]["role"]) == ("launch", "ads")


def request_cpu(framework, **fields):
    need = pb.Request(resources=Resources.of(cpus=1).to_proto(), **fields)
    framework.call(type=Call.REQUEST, request={"requests": [need]})
    return framework.world.cluster.frameworks[framework.id]


def test_needs_do_not_reach_the_allocator_without_the_right_to_run_tasks(world):
    framework = world.login("ann").framework()
    withdraw(world, Action.RUN_TASKS)
    assert request_cpu(framework).needs.rows == ()


@pytest.mark.parametrize(
    ("example", "codes"),
    [
        ({"command": {"value": "id"}}, []),
        ({"command": {"value": "id", "user": "root"}}, ["forbidden"]),
        ({"name": "no command"}, [InvalidValue.code]),
    ],
)
def test_need_is_refused_like_its_example_which_is_not_kept(world, example, codes):
    framework = world.login("ann").framework()
    record = request_cpu(framework, example=example)
    assert [each.code for each in framework.refusals()] == codes
    assert len(record.needs.rows) == 1 - len(codes)
    assert not any(each.HasField("example") for each in record.requests)
