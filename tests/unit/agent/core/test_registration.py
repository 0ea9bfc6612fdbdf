"""The agent's registration message, and its responses to the master afterwards."""

from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    AgentWorld,
    command,
    for_executor,
    framework_info,
    status,
)

Event = agent_pb2.Event


def register(world: AgentWorld) -> agent_pb2.Call.Register:
    return world.core.register_call("1.2", 1).register


def reconcile(world: AgentWorld, *task_ids: str, partition_aware: bool = False) -> None:
    expected = [
        Event.Reconcile.Expected(
            framework_id=pb.FrameworkID(value="F1"),
            task_id=pb.TaskID(value=task_id),
            partition_aware=partition_aware,
        )
        for task_id in task_ids
    ]
    world.master(Event(type=Event.RECONCILE, reconcile=Event.Reconcile(tasks=expected)))


def test_new_agent_registers_without_an_id_and_keeps_the_assigned_one():
    world = AgentWorld(registered=False)
    assert register(world).agent_info.id.value == ""
    assert (register(world).version, register(world).protocol_version) == ("1.2", 1)
    world.register("A7")
    assert register(world).agent_info.id.value == "A7"


def test_reregistration_lists_live_and_unacknowledged_terminal_tasks():
    world = AgentWorld()
    for name in ("runs", "ended", "forgotten"):
        world.run(command(name))
        world.started(name)
        world.acknowledge_all(name)
    world.ended("ended", 1 << 8)
    world.ended("forgotten", 0)
    world.acknowledge_all("forgotten")
    reported = {task.task_id.value: task for task in register(world).tasks}
    assert set(reported) == {"runs", "ended"}
    assert reported["runs"].state == pb.TASK_RUNNING
    assert not reported["runs"].HasField("status_update_uuid")
    assert reported["runs"].executor_id.value == ""
    assert reported["ended"].state == pb.TASK_FAILED
    assert reported["ended"].status_update_state == pb.TASK_FAILED
    assert reported["ended"].status_update_uuid == world.last("ended").uuid
    assert [info.id.value for info in register(world).frameworks] == ["F1"]


def test_registration_lists_a_refused_launch_with_a_valid_id_until_it_is_acknowledged():
    world = AgentWorld()
    world.core.state.unhealthy = "the disk is full"
    world.run(command("t"), command("../invalid"))
    (task,) = register(world).tasks
    assert (task.task_id.value, task.state) == ("t", pb.TASK_LOST)
    assert task.status_update_uuid == world.last("t").uuid
    world.acknowledge("t")
    assert not register(world).tasks


def test_registration_includes_a_tasks_revocation_cost():
    world = AgentWorld()
    world.run(command("dear", revocation_cost=0.0), command("plain"))
    reported = {task.task_id.value: task for task in register(world).tasks}
    assert reported["dear"].HasField("revocation_cost")
    assert not reported["plain"].HasField("revocation_cost")


def test_registration_includes_task_resources_role_labels_and_status():
    world = AgentWorld()
    labels = pb.Labels(labels=[pb.Label(key="k", value="v")])
    world.framework.roles.append("ads")
    world.run(command("t", labels=labels, grace_s=4))
    world.started("t", pid=9)
    (task,) = register(world).tasks
    assert task.resources[0].name == "cpus"
    assert task.allocation_role == "ads"
    assert task.labels == labels
    assert task.kill_policy.grace_period.nanoseconds == 4 * 10**9
    assert task.statuses[-1].container_status.executor_pid == 9
    # The in-flight update is still the first one, while the state is the latest.
    assert task.status_update_state == pb.TASK_STARTING
    assert task.state == pb.TASK_RUNNING


def test_registration_includes_a_tasks_limits():
    world = AgentWorld()
    world.run(command("t"))
    task = world.core.state.tasks["F1", "t"]
    task.info.limits["mem"].value = 64
    assert register(world).tasks[0].limits["mem"].value == 64


def test_registration_lists_custom_executors_and_queued_tasks_as_staging():
    world = AgentWorld()
    world.run(for_executor("a"), command("c"))
    call = register(world)
    assert [info.executor_id.value for info in call.executors] == ["ex"]
    assert call.executors[0].framework_id.value == "F1"
    assert {task.task_id.value: task.state for task in call.tasks} == {
        "a": pb.TASK_STAGING,
        "c": pb.TASK_STARTING,
    }
    assert call.tasks[0].executor_id.value == "ex"


def test_registration_omits_the_data_field_of_task_statuses():
    world = AgentWorld()
    world.run(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("a", pb.TASK_RUNNING, data=b"x" * 1_000_000))
    reported = register(world)
    assert reported.tasks[0].statuses[-1].state == pb.TASK_RUNNING
    assert reported.ByteSize() < 10_000
    # The update itself still carries the data.
    world.core.on_disconnected()
    world.register()
    assert len(world.last("a").data) == 1_000_000


def test_removed_frameworks_tasks_are_listed_until_their_processes_exit():
    world = AgentWorld()
    world.run(command("t"))
    world.started("t")
    world.shut_down_framework()
    assert [task.task_id.value for task in register(world).tasks] == ["t"]
    assert not register(world).frameworks
    world.ended("t", 15)
    assert not register(world).tasks


def test_pending_updates_are_resent_after_reregistration():
    world = AgentWorld()
    world.run(command("a"), command("b"))
    world.core.on_disconnected()
    world.started("a")
    assert world.states("a") == ["STARTING"]
    world.effects.clear()
    world.register()
    assert (world.states("a"), world.states("b")) == (["STARTING"], ["STARTING"])
    assert world.updates("a")[0].latest_state == pb.TASK_RUNNING


def test_agent_stops_if_the_master_assigns_a_different_id():
    world = AgentWorld()
    world.register("A2")
    (stop,) = world.stops()
    assert not stop.requested
    assert "A2" in stop.reason


def test_reconciliation_reports_an_unknown_task_as_lost():
    world = AgentWorld()
    world.run(command("here"))
    reconcile(world, "here", "lost")
    last = world.last("lost")
    assert (last.state, last.source) == (pb.TASK_LOST, pb.TaskStatus.SOURCE_AGENT)
    assert last.reason == pb.TaskStatus.REASON_RECONCILIATION
    assert len(last.uuid) == 16
    assert world.states("here") == ["STARTING"]
    reconcile(world, "lost")
    assert len(world.updates("lost")) == 1
    world.acknowledge("lost")
    assert len(world.core.state.updates) == 1


def test_reconciliation_reports_dropped_to_a_partition_aware_framework():
    world = AgentWorld()
    reconcile(world, "lost", partition_aware=True)
    assert world.last("lost").state == pb.TASK_DROPPED


def test_agent_applies_a_framework_info_update_and_drops_one_for_an_unknown_framework():
    world = AgentWorld()
    world.run(command("t"))
    world.started("t")
    world.acknowledge_all("t")
    changed = framework_info(CAPABILITY.TASK_KILLING_STATE)
    event = Event.UpdateFramework(framework_info=changed)
    world.master(Event(type=Event.UPDATE_FRAMEWORK, update_framework=event))
    world.kill("t")
    assert world.states("t")[-1] == "KILLING"
    changed.id.value = "F9"
    event = Event.UpdateFramework(framework_info=changed)
    world.master(Event(type=Event.UPDATE_FRAMEWORK, update_framework=event))
    assert world.drops() == ["update of an unknown framework"]


def test_pending_updates_are_resent_when_the_scheduler_resubscribes():
    world = AgentWorld()
    world.run(command("t"))
    before = len(world.updates("t"))
    world.scheduler_resubscribed()
    assert len(world.updates("t")) == before + 1
    world.acknowledge_all("t")
    before = len(world.updates("t"))
    world.scheduler_resubscribed()
    assert len(world.updates("t")) == before


def test_unknown_master_event_is_ignored():
    world = AgentWorld()
    world.master(Event(type=99))  # type: ignore[arg-type]
    assert world.drops() == ["unknown event"]


def test_updates_queued_while_disconnected_are_sent_in_order():
    world = AgentWorld()
    world.run(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    world.core.on_disconnected()
    world.report("ex", status("a", pb.TASK_RUNNING, b"1" * 16))
    world.report("ex", status("a", pb.TASK_FINISHED, b"2" * 16))
    assert world.executor_event_types("ex")[-2:] == ["ACKNOWLEDGED"] * 2
    world.register()
    world.acknowledge_all("a")
    assert world.states("a") == ["RUNNING", "FINISHED"]


# ---- Leaderships ------------------------------------------------------------------------


def test_registration_reports_the_highest_leader_epoch_seen():
    world = AgentWorld()
    assert register(world).epoch == 0
    for epoch in (5, 4, 0):
        world.core.on_epoch(epoch)
        assert register(world).epoch == 5
    world.core.on_epoch(6)
    assert register(world).epoch == 6


def test_leader_epoch_survives_a_restart():
    world = AgentWorld()
    world.core.on_epoch(5)
    world.run(command("t"))
    world.restart()
    assert register(world).epoch == 5


def test_registry_position_survives_a_restart_and_a_master_that_sends_none():
    world = AgentWorld()
    event = agent_pb2.Event(type="REGISTRY_POSITION", position={"cluster_id": "c", "mark": 7})
    world.core.on_master_event(event, world.clock.now())
    world.register("A1")
    world.restart()
    assert register(world).position == event.position


def test_first_leader_epoch_is_checkpointed_with_the_agent_id():
    world = AgentWorld(registered=False)
    world.core.on_epoch(5)
    world.register("A7")
    world.restart()
    assert (register(world).epoch, register(world).agent_info.id.value) == (5, "A7")


def test_reregistration_keeps_the_checkpointed_leader_epoch():
    world = AgentWorld()
    world.core.on_epoch(5)
    world.register("A1")
    world.restart()
    assert register(world).epoch == 5
