"""Re-registration with a new master, with removed frameworks, and with executors."""

import pytest

from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeAgent, FakeFramework, World
from tests.kit.master.scenes import PARTITION_AWARE, ReturningScene

Event = agent_pb2.Event
MULTI_ROLE = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)
ONE = Resources.parse("cpus:1;mem:32")
REREGISTERED = pb.TaskStatus.REASON_AGENT_REREGISTERED


@pytest.fixture
def scene():
    made = ReturningScene()
    yield made
    made.world.check()


def kinds(events):
    return [Event.Type.Name(event.type) for event in events]


def executor(framework, executor_id="e1", own="cpus:0.5"):
    info = pb.ExecutorInfo(
        executor_id=pb.ExecutorID(value=executor_id),
        command=pb.CommandInfo(value="run"),
        framework_id=pb.FrameworkID(value=framework.id),
    )
    if own:
        info.resources.extend(Resources.parse(own).to_proto())
    return info


# ---- A new master ---------------------------------------------------------------------------


def recovered(**info):
    """Return a master without state, an agent about to re-register, and its framework's info."""
    world = World()
    agent = FakeAgent(world, "web1", "cpus:4;mem:4096", {})
    agent.info.id.value = "old-S1"
    fields = {"name": "f", "user": "nobody", "id": pb.FrameworkID(value="old-0001"), **info}
    return world, agent, pb.FrameworkInfo(**fields)


def test_new_master_recovers_tasks_and_frameworks_from_the_agent():
    world, agent, info = recovered(failover_timeout=1e6)
    running = agent.task(
        "t1",
        "old-0001",
        pb.TASK_RUNNING,
        launched_time=5.0,
        labels=pb.Labels(labels=[pb.Label(key="k")]),
        user="nobody",
        statuses=[
            pb.TaskStatus(state=pb.TASK_STARTING if n % 2 else pb.TASK_RUNNING, data=b"x")
            for n in range(40)
        ],
    )
    assert kinds(agent.register(tasks=[running], frameworks=[info])) == ["REGISTERED"]
    record = world.cluster.frameworks["old-0001"]
    assert record.recovered
    assert not record.connected
    task = record.tasks["t1"]
    assert (task.state, task.name, task.launched_wall_s) == (pb.TASK_RUNNING, "t1", 5.0)
    assert (task.extras.labels.labels[0].key, task.extras.user) == ("k", "nobody")
    assert not task.extras.resources
    assert len(task.statuses) == 16
    assert not any(status.HasField("data") for status in task.statuses)
    assert world.cluster.ledger.allocated("old-S1") == ONE
    world.check()


def test_a_recovered_framework_subscribes_and_finds_its_tasks():
    world, agent, info = recovered(failover_timeout=1e6, capabilities=[PARTITION_AWARE])
    agent.register(tasks=[agent.task("t1", "old-0001", pb.TASK_RUNNING)], frameworks=[info])
    framework = FakeFramework(world, info)
    (subscribed,) = framework.subscribe()
    assert subscribed.subscribed.framework_id.value == "old-0001"
    record = world.cluster.frameworks["old-0001"]
    assert not record.recovered
    assert record.partition_aware
    assert [(s.task_id.value, s.state) for s in framework.reconcile()] == [("t1", pb.TASK_RUNNING)]
    world.check()


def test_already_subscribed_framework_gets_updates_for_recovered_tasks():
    world, agent, info = recovered(failover_timeout=1e6)
    framework = FakeFramework(world, info)
    framework.subscribe()
    agent.register(tasks=[agent.task("t1", "old-0001", pb.TASK_RUNNING)], frameworks=[info])
    (status,) = framework.updates()
    assert (status.state, status.reason) == (pb.TASK_RUNNING, REREGISTERED)
    world.check()


@pytest.mark.parametrize(
    ("info", "allocation_role", "role"),
    [
        ({}, "", "*"),
        ({"role": "web"}, "web", "web"),
        ({"roles": ["a", "b"], "capabilities": [MULTI_ROLE]}, "b", "b"),
    ],
)
def test_recovered_tasks_are_charged_to_their_allocation_role(info, allocation_role, role):
    world, agent, framework = recovered(**info)
    task = agent.task("t1", "old-0001", pb.TASK_RUNNING, allocation_role=allocation_role)
    agent.register(tasks=[task], frameworks=[framework])
    assert world.cluster.ledger.held("old-0001", role) == {"cpus": 1000, "mem": 32_000}
    world.check()


@pytest.mark.parametrize(
    ("info", "task_role", "role"),
    [
        ({"role": "web"}, None, "web"),
        ({"roles": ["a", "b"], "capabilities": [MULTI_ROLE]}, None, "a"),
        ({"roles": ["a", "b"], "capabilities": [MULTI_ROLE]}, "b", "b"),
        ({"capabilities": [MULTI_ROLE]}, None, "*"),
    ],
)
def test_recovered_executors_are_charged_to_the_task_role_or_the_framework_role(
    info, task_role, role
):
    world, agent, framework = recovered(**info)
    tasks = []
    if task_role:
        tasks = [
            agent.task(
                "t1",
                "old-0001",
                pb.TASK_FINISHED,
                allocation_role=task_role,
                executor_id=pb.ExecutorID(value="e1"),
            )
        ]
    wanted = pb.ExecutorInfo(
        executor_id=pb.ExecutorID(value="e1"),
        framework_id=pb.FrameworkID(value="old-0001"),
        resources=Resources.parse("cpus:0.5").to_proto(),
    )
    agent.register(tasks=tasks, executors=[wanted], frameworks=[framework])
    assert world.cluster.ledger.held("old-0001", role) == {"cpus": 500}
    world.check()


def test_kill_received_before_the_task_is_recovered_is_sent_on_reregistration():
    world, agent, info = recovered(failover_timeout=1e6)
    framework = FakeFramework(world, info)
    framework.subscribe()
    framework.kill("t1")
    events = agent.register(
        tasks=[agent.task("t1", "old-0001", pb.TASK_RUNNING)], frameworks=[info]
    )
    assert kinds(events) == ["REGISTERED", "KILL_TASK"]
    assert world.cluster.frameworks["old-0001"].early_kills == {}


def test_invalid_recovered_framework_info_falls_back_to_the_default_role():
    world, agent, info = recovered(roles=["web"])
    running = agent.task("t1", "old-0001", pb.TASK_RUNNING)
    agent.register(tasks=[running], frameworks=[info])
    assert world.cluster.frameworks["old-0001"].roles == ("*",)
    assert [reason for reason, _ in world.outbox.drops] == ["framework-info-unusable"]
    world.check()


def test_recovered_framework_info_is_not_pushed_to_other_agents():
    world, agent, info = recovered()
    agent.register(tasks=[agent.task("t1", "old-0001", pb.TASK_RUNNING)], frameworks=[info])
    other = FakeAgent(world, "web2", "cpus:4;mem:4096", {})
    newer = pb.FrameworkInfo()
    newer.CopyFrom(info)
    newer.name = "newer"
    events = other.register(
        tasks=[other.task("t2", "old-0001", pb.TASK_RUNNING)], frameworks=[newer]
    )
    assert kinds(events) == ["REGISTERED"]
    world.check()


# ---- Frameworks that have ended ----------------------------------------------------------------


def test_removed_frameworks_tasks_get_one_shutdown_and_stay_charged_until_exit(scene):
    scene.agent.disconnect()
    scene.framework.call(type=sched.Call.TEARDOWN)
    events = scene.reregister(
        scene.task(pb.TASK_RUNNING),
        scene.task(pb.TASK_RUNNING, "t2"),
        executors=[executor(scene.framework)],
    )
    assert kinds(events) == ["SHUTDOWN_FRAMEWORK"]
    assert scene.used == Resources.parse("cpus:2.5;mem:64")
    assert scene.world.cluster.frameworks == {}
    for task_id in ("t1", "t2"):
        scene.agent.report(task_id, pb.TASK_KILLED, scene.framework, uuid=b"")
    scene.agent.executor_exited("e1", scene.framework)
    assert scene.used == EMPTY


def test_task_without_framework_info_gets_its_framework_shut_down(scene):
    """Rely on the agent listing every framework except those that it was told to shut down."""
    stray = scene.agent.task("x1", "somebody", pb.TASK_RUNNING)
    events = scene.reregister(scene.task(pb.TASK_RUNNING), stray)
    assert kinds(events) == ["SHUTDOWN_FRAMEWORK"]
    assert events[0].shutdown_framework.framework_id.value == "somebody"
    assert "somebody" not in scene.world.cluster.frameworks
    scene.agent.report("x1", pb.TASK_KILLED, "somebody", uuid=b"")
    assert scene.used == ONE


def test_removed_frameworks_task_missing_from_reregistration_is_freed(scene):
    scene.framework.call(type=sched.Call.TEARDOWN)
    assert scene.used == ONE
    assert scene.reregister(frameworks=[]) == []
    assert scene.used == EMPTY
    assert scene.world.cluster.lingering == {}


def test_removed_frameworks_task_keeps_its_role_on_reregistration(scene):
    scene.framework.call(type=sched.Call.TEARDOWN)
    named = scene.task(pb.TASK_RUNNING, allocation_role="web")
    scene.reregister(named, frameworks=[])
    assert scene.world.cluster.ledger.held(scene.framework.id, "*") == {
        "cpus": 1000,
        "mem": 32_000,
    }


# ---- Executors ---------------------------------------------------------------------------------


def with_executor(scene, own="cpus:0.5"):
    (offer,) = scene.framework.offers()
    task = scene.world.task("t2")
    task.ClearField("command")
    task.executor.CopyFrom(executor(scene.framework, own=own))
    scene.framework.launch(offer, task)
    scene.agent.take()
    scene.framework.take()
    return task.executor


def test_running_executor_keeps_its_resources_on_reregistration(scene):
    info = with_executor(scene)
    named = scene.task(pb.TASK_RUNNING, "t2", executor_id=info.executor_id)
    scene.reregister(scene.task(pb.TASK_RUNNING), named, executors=[info])
    assert scene.used == Resources.parse("cpus:2.5;mem:64")
    assert list(scene.record.executors) == [(scene.agent.id, "e1")]


def test_executor_missing_from_reregistration_is_removed_and_reported(scene):
    with_executor(scene)
    scene.reregister(scene.task(pb.TASK_RUNNING))
    (event,) = scene.framework.take()
    assert event.failure.executor_id.value == "e1"
    assert event.failure.status == -1
    assert scene.record.executors == {}
    assert scene.used == Resources.parse("cpus:2;mem:64")


def test_executor_without_resources_survives_reregistration(scene):
    info = with_executor(scene, own="")
    scene.reregister(scene.task(pb.TASK_RUNNING), executors=[info])
    assert list(scene.record.executors) == [(scene.agent.id, "e1")]


def test_unknown_executor_is_adopted_on_reregistration(scene):
    scene.reregister(scene.task(pb.TASK_RUNNING), executors=[executor(scene.framework, "e9")])
    assert list(scene.record.executors) == [(scene.agent.id, "e9")]
    assert scene.used == Resources.parse("cpus:1.5;mem:32")
    free = executor(scene.framework, "e9", own="")
    scene.reregister(scene.task(pb.TASK_RUNNING), executors=[free])
    assert scene.used == Resources.parse("cpus:1.5;mem:32")


def test_lingering_executor_of_a_removed_framework_keeps_its_role(scene):
    info = with_executor(scene)
    scene.framework.call(type=sched.Call.TEARDOWN)
    scene.reregister(executors=[info], frameworks=[])
    held = scene.world.cluster.ledger.held(scene.framework.id, "*")
    assert held == {"cpus": 500}


def test_unknown_executor_without_resources_is_adopted_and_charged_nothing(scene):
    stray = executor(scene.framework, "e9", own="")
    scene.reregister(scene.task(pb.TASK_RUNNING), executors=[stray])
    assert scene.used == ONE
    assert list(scene.record.executors) == [(scene.agent.id, "e9")]


# ---- Records that cannot be -----------------------------------------------------------------


def test_first_of_duplicate_task_or_executor_records_wins_on_reregistration(scene):
    twice = [scene.task(pb.TASK_RUNNING), scene.task(pb.TASK_FINISHED, allocation_role="web")]
    new = [scene.task(pb.TASK_RUNNING, "t9"), scene.task(pb.TASK_RUNNING, "t9")]
    ones = [executor(scene.framework, "e9"), executor(scene.framework, "e9", own="cpus:2")]
    scene.reregister(*twice, *new, executors=ones, frameworks=[scene.framework.info] * 2)
    assert scene.record.tasks["t1"].state == pb.TASK_RUNNING
    assert scene.used == Resources.parse("cpus:2.5;mem:64")


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (lambda call: call["tasks"][0].task_id.Clear(), "tasks.task_id: ''"),
        (lambda call: call["tasks"][0].framework_id.Clear(), "tasks.framework_id: ''"),
        (lambda call: setattr(call["tasks"][0], "state", 77), "tasks.state: 77"),
        (lambda call: setattr(call["tasks"][0], "state", pb.TASK_UNKNOWN), "tasks.state: 13"),
        (lambda call: setattr(call["tasks"][0], "state", pb.TASK_UNREACHABLE), "tasks.state: 10"),
        (lambda call: setattr(call["tasks"][0], "status_update_state", 77), "tasks.state"),
        (
            lambda call: setattr(call["tasks"][0].resources[0].scalar, "value", -1),
            "tasks.resources.cpus: -1.0",
        ),
        (lambda call: call["executors"][0].executor_id.Clear(), "executors.executor_id: ''"),
        (lambda call: call["executors"][0].framework_id.Clear(), "executors.framework_id: ''"),
        (
            lambda call: setattr(call["executors"][0].resources[0], "name", ""),
            "executors.resources.name",
        ),
        (lambda call: call["frameworks"][0].id.Clear(), "frameworks.id: ''"),
    ],
)
def test_reregistration_with_an_invalid_record_is_refused_and_changes_nothing(scene, change, why):
    call = {
        "tasks": [scene.task(pb.TASK_FINISHED)],
        "executors": [executor(scene.framework)],
        "frameworks": [pb.FrameworkInfo(name="f", id=pb.FrameworkID(value="f9"))],
    }
    change(call)
    old_link = scene.agent.link
    (event,) = scene.agent.register(**call)
    assert event.refused.message.startswith(why)
    assert scene.world.cluster.agents[scene.agent.id].link == old_link
    assert scene.record.tasks["t1"].state == pb.TASK_STAGING
    assert scene.used == ONE
    assert "f9" not in scene.world.cluster.frameworks
