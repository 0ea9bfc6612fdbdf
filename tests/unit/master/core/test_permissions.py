"""Authorization and ID ownership in the core."""

import pytest

from master.core.state import owners
from master.core.state.cluster import Options
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.model.task_states import TASK_ERROR, TASK_RUNNING
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import Rejection
from tests.kit.master import reserving
from tests.kit.master.core import FakeAgent, FakeFramework
from tests.kit.master.reserving import amount, by
from tests.kit.master.secured import SecuredWorld
from tests.kit.master.transactions import SharedFramework

Call = sched.Call
OPEN = Options(durable=True)


@pytest.fixture
def world():
    made = SecuredWorld()
    yield made
    made.check()


def subscribe(world, principal, user="nobody", **fields):
    """Subscribe and return the error, or "" on success."""
    info = pb.FrameworkInfo(name="f", user=user, failover_timeout=60, **fields)
    return FakeFramework(world.login(principal), info).subscribe()[0].error.message


# --- Frameworks ----------------------------------------------------------------------------------


def test_framework_principal_is_taken_from_authentication(world):
    framework = world.login("ann").framework()
    assert world.cluster.frameworks[framework.id].info.principal == "ann"
    assert "does not match the authenticated principal 'ann'" in subscribe_claiming(world, "ann")
    assert "an anonymous caller is not authorized" in subscribe_claiming(world, None)


def subscribe_claiming(world, principal):
    info = pb.FrameworkInfo(name="f", user="nobody", principal="admin")
    return FakeFramework(world.login(principal), info).subscribe()[0].error.message


def test_every_role_is_authorized_on_subscribing_and_updating(world):
    multi = [pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)]
    assert "register_frameworks on 'ops'" in subscribe(
        world, "ann", roles=["ads", "ops"], capabilities=multi
    )
    framework = world.login("ann").framework(roles=["ads"], capabilities=multi)
    for role, codes in (("ops", ["forbidden"]), ("*", [])):
        framework.info.roles[:] = [role]
        update = Call.UpdateFramework(framework_info=framework.info)
        framework.call(type=Call.UPDATE_FRAMEWORK, update_framework=update)
        assert [each.code for each in framework.refusals()] == codes
    assert world.cluster.frameworks[framework.id].roles == ("*",)


@pytest.mark.parametrize("failover", [False, True])
def test_only_its_owner_can_use_a_framework_id(world, failover):
    framework = world.login("ann").framework(failover_timeout=60)
    # No agent has reported the framework to the new leader.
    leader = world.next_leader() if failover else world
    for principal in ("bob", "admin"):
        assert "another principal owns this ID" in subscribe(
            leader, principal, id=framework.info.id
        )
    assert framework.link not in world.outbox.closed
    assert subscribe(leader, "ann", id=framework.info.id) == ""


def test_another_principal_cannot_queue_as_a_standby_scheduler(world):
    framework = world.login("ann").framework()
    (event,) = FakeFramework(world.login("bob"), framework.info).subscribe(standby=True)
    assert "another principal owns this ID" in event.error.message


def test_number_of_stored_framework_id_owners_is_bounded(world, monkeypatch):
    monkeypatch.setattr(owners, "MAX_OWNERS", 2)
    monkeypatch.setattr(owners, "MAX_ENDED", 1)
    frameworks = []
    for _ in range(5):
        frameworks.append(world.login("ann").framework())
        world.advance(1)
    for framework in frameworks[3:]:
        framework.call(type=Call.TEARDOWN)
    kept = world.next_leader().cluster.owners
    assert [each.id in kept for each in frameworks] == [False, True, True, False, True]


def test_master_without_authentication_records_no_framework_or_agent_id_owners():
    world = SecuredWorld(OPEN)
    world.agent()
    world.framework()
    world.stored()
    assert [key.partition("/")[0] for key in world.records] == ["agent"]


def test_framework_can_resubscribe_after_authentication_is_turned_on_or_off():
    def recover(leader, info):
        agent = FakeAgent(leader.login("node"), "host", "cpus:4;mem:4096", {})
        agent.register(frameworks=[info], tasks=[agent.task("t", "old", TASK_RUNNING)])
        leader.stored()
        return leader.cluster.frameworks["old"]

    framework_id = pb.FrameworkID(value="old")
    secure = SecuredWorld()
    record = recover(secure, pb.FrameworkInfo(name="f", user="nobody", id=framework_id))
    assert "run_tasks on 'nobody'" in subscribe(secure, "bob", "daemon", id=framework_id)
    assert subscribe(secure, "ann", id=framework_id) == ""
    assert (record.info.principal, list(record.tasks)) == ("ann", ["t"])
    reopened = secure.next_leader(OPEN)
    reopened.policy.authorizer = Authorizer()
    recover(reopened, record.info)
    assert subscribe(reopened, None, id=framework_id) == ""


# --- Agents --------------------------------------------------------------------------------------


def test_unauthorized_agent_may_retry_and_cannot_raise_the_leader_epoch(world):
    (event,) = FakeAgent(world.login("ann"), "h", "cpus:1", {}).register(epoch=9)
    assert (event.refused.code, event.refused.final) == ("forbidden", False)
    assert (world.outbox.newer_epochs, world.cluster.agents) == ([], {})


def test_only_its_owner_can_use_or_replace_an_agent_id(world):
    agent = world.login("node").agent("h")
    leader = world.next_leader()
    other = FakeAgent(leader.login("admin"), "h", "cpus:1", {})
    other.info.CopyFrom(agent.info)
    assert "another principal owns this ID" in other.register()[0].refused.message
    other.info.ClearField("id")
    other.register()
    leader.stored()
    assert agent.id in leader.cluster.expected
    agent.world = leader.login("node")
    assert agent.register()[0].registered.agent_id.value == agent.id


# --- Tasks and operations ------------------------------------------------------------------------


def test_only_the_unauthorized_task_of_a_launch_fails(world):
    agent = world.agent()
    framework = world.login("ann").framework()
    denied = world.task("denied")
    denied.command.user = "root"
    framework.launch(framework.offers()[0], world.task("allowed"), denied)
    (status,) = framework.updates()
    assert (status.state, status.reason) == (TASK_ERROR, pb.TaskStatus.REASON_TASK_UNAUTHORIZED)
    assert [task.name for task in agent.take()[0].run_tasks.tasks] == ["allowed"]
    outcomes = [(each["outcome"], each["action"], each.get("tasks")) for each in world.audit[-2:]]
    assert outcomes == [("denied", "run_tasks", None), ("allowed", "launch", {"allowed": "nobody"})]


def test_one_denied_task_fails_its_whole_group(world):
    agent = world.agent(resources="cpus:4;mem:4096;disk:100")
    framework = world.login("ann").framework()
    offer = framework.offers()[0]
    operation = pb.Offer.Operation(type=pb.Offer.Operation.LAUNCH_GROUP)
    executor = operation.launch_group.executor
    executor.type, executor.executor_id.value = pb.ExecutorInfo.DEFAULT, "e"
    executor.framework_id.value = framework.id
    executor.resources.extend(amount(cpus=0.1, mem=32, disk=10).to_proto())
    tasks = operation.launch_group.task_group.tasks
    tasks.extend([world.task("a", agent.id), world.task("b", agent.id)])
    tasks[1].command.user = "root"
    framework.accept([offer], [operation])
    reasons = [each.reason for each in framework.updates()]
    assert reasons == [pb.TaskStatus.REASON_TASK_GROUP_UNAUTHORIZED] * 2
    assert agent.take() == []


def test_secrets_reach_the_agent_but_not_master_state_or_the_audit_log(world):
    agent = world.agent()
    framework = world.framework()
    tasks = [world.custom_task("a"), world.custom_task("b")]
    secret = pb.Secret(type=pb.Secret.VALUE, value=pb.Secret.Value(data=b"hunter2"))
    for task in tasks:
        variables = task.executor.command.environment.variables
        variables.add(name="KEY", type=pb.Environment.Variable.SECRET, secret=secret)
        source = pb.Volume.Source(type=pb.Volume.Source.SECRET, secret=secret)
        task.container.volumes.add(container_path="key", source=source)
    framework.launch(framework.offers()[0], *tasks)
    assert str(agent.take()).count("hunter2") == 4
    record = world.cluster.frameworks[framework.id]
    assert len(record.tasks) == 2
    assert "hunter2" not in f"{record.tasks} {record.executors} {world.audit}"


def test_a_framework_needs_permission_to_reserve(world):
    agent = world.agent()
    framework = world.login("ann").framework(role="ads")
    operation = reserving.reserve(amount(by("ads", "ann"), cpus=1))
    framework.accept(framework.offers(), [operation], 0)
    assert [each.code for each in framework.refusals()] == ["forbidden"]
    world.grant("ann", {Action.RESERVE_RESOURCES: ["ads"]})
    framework.accept(framework.offers(), [operation], 0)
    assert len(reserving.ordered(agent)) == 1


def test_operators_cannot_forge_or_bypass_a_reservation_or_volume_principal(world):
    agent = world.agent(resources="cpus:4;mem:4096;disk:100")

    def operate(principal, operation):
        world.core.operate(agent.id, operation, world.clock.now(), world.caller(principal))

    stack = by("ads", "admin")
    with pytest.raises(InvalidValue, match="authenticated principal 'ann'"):
        operate("ann", reserving.reserve(amount(stack, disk=20)))
    operate("admin", reserving.reserve(amount(by("ads"), disk=20)))
    operate("admin", reserving.create(reserving.volume(stack, 10)))
    own = {Action.DESTROY_VOLUMES: ["ann"], Action.UNRESERVE_RESOURCES: ["ann"]}
    world.grant("ann", {**own, Action.RESERVE_RESOURCES: ["ads"]})
    volume = reserving.volume(stack, 10, principal="admin")
    for operation, action in [
        (reserving.destroy(volume), "destroy_volumes on 'admin'"),
        (
            reserving.destroy(reserving.volume(stack, 10, principal="ann")),
            "destroy_volumes on 'admin'",
        ),
        (reserving.shrink(volume, 1), "resize_volumes on 'ads'"),
        (reserving.unreserve(amount(stack, disk=5)), "unreserve_resources on 'admin'"),
        (
            reserving.reserve(amount(by("ads", "ann"), disk=5), source=amount(stack, disk=5)),
            "unreserve_resources on 'admin'",
        ),
    ]:
        with pytest.raises(Forbidden, match=action):
            operate("ann", operation)


# --- Shared state --------------------------------------------------------------------------------


def test_transaction_commit_requires_run_tasks_and_use_precedence_permissions():
    world = SecuredWorld()
    agent = world.agent()
    framework = SharedFramework(world.login("ann"))
    claim = framework.claim("root", agent)
    claim.task.command.user = "root"
    result = framework.commit(claim)
    assert (result.reason, "run_tasks on 'root'" in result.message) == (Rejection.INVALID, True)
    assert "use_precedence" in framework.commit(framework.claim("a", agent), precedence=1).message
    world.grant("ann", {Action.USE_PRECEDENCE: ["*"]})
    assert framework.commit(framework.claim("a", agent), precedence=1).launched == 1


def test_cell_state_is_filtered_by_the_watchers_current_permissions(world):
    agent = world.agent()
    world.grant("eve", grants.user_grants("eve", ["*"], ["nobody"]) | {Action.VIEW_TASKS: []})
    watchers = {name: SharedFramework(world.login(name)) for name in ("admin", "ann", "eve")}
    for name, framework in watchers.items():
        task = framework.claim(name, agent)
        task.task.command.user = "root" if name == "admin" else ""
        assert framework.commit(task).launched == 1

    def seen(name):
        return sorted(task.task_id for task in watchers[name].view().agents[agent.id].tasks)

    assert [seen(name) for name in watchers] == [["admin", "ann", "eve"], ["ann", "eve"], ["eve"]]
    world.deny_all(Action.WATCH_CELL_STATE)
    world.login("node").agent()
    assert len(watchers["ann"].view().agents) == 1
    assert [each.refused.code for each in watchers["ann"].events if each.refused.code] == [
        "forbidden"
    ]
    assert not world.cluster.transactions.watchers
