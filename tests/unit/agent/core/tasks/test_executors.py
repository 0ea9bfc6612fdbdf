"""Custom executors: single start, ordered task delivery, acknowledged updates and exit reports."""

import pytest

from agent.core.tasks.executors import SubscriptionStatus
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    AgentWorld,
    command,
    executor_info,
    for_executor,
    framework_info,
    status,
)

REASON = pb.TaskStatus
Update = executor_pb2.Call.Update


def subscribed(*tasks: str) -> AgentWorld:
    """Return a world with one subscribed executor that has `tasks`."""
    world = AgentWorld()
    world.run(*(for_executor(task) for task in tasks))
    world.started("ex", pid=42)
    assert world.subscribe("ex") is None
    return world


def launches(world: AgentWorld) -> list[str]:
    return [
        event.launch.task.task_id.value
        for event in world.executor_events("ex")
        if event.type == executor_pb2.Event.LAUNCH
    ]


def uuid(number: int) -> bytes:
    return bytes([number]) * 16


def test_executor_starts_once_and_gets_tasks_in_order_after_subscribing():
    world = AgentWorld()
    world.run(for_executor("a"), for_executor("b"))
    world.run(for_executor("c"))
    assert [spec.executor_id for spec in world.specs()] == ["ex"]
    assert world.executor_events("ex") == []
    world.started("ex")
    world.subscribe("ex")
    world.run(for_executor("d"))
    assert world.executor_event_types("ex") == ["SUBSCRIBED", *["LAUNCH"] * 4]
    assert launches(world) == ["a", "b", "c", "d"]
    assert world.updates("a") == []  # executor reports


def test_subscribed_event_names_executor_framework_agent_and_container():
    world = subscribed("a")
    event = world.executor_events("ex")[0].subscribed
    assert event.executor_info.executor_id.value == "ex"
    assert event.executor_info.framework_id.value == "F1"
    assert event.framework_info.id.value == "F1"
    assert event.agent_info.id.value == "A1"
    assert event.container_id.value == world.container("ex")


def test_executor_limits_grow_before_delivery_and_shrink_when_tasks_end():
    world = AgentWorld()
    world.run(for_executor("a"), for_executor("b"))
    assert str(world.specs()[0].resources()) == "cpus:1.5"
    world.started("ex")
    world.subscribe("ex")
    assert world.limits() == ["cpus:2.5"]
    world.report("ex", status("a", pb.TASK_FINISHED))
    assert world.limits() == ["cpus:2.5", "cpus:1.5"]


def test_launched_task_carries_the_executor_info_with_its_framework_id():
    world = subscribed("a")
    launch = world.executor_events("ex")[1].launch
    assert launch.task.executor.framework_id.value == "F1"
    assert launch.task.executor == world.executor_events("ex")[0].subscribed.executor_info


def test_subscription_of_an_unknown_executor_is_rejected():
    world = AgentWorld()
    refusal = world.subscribe("nobody")
    assert refusal is not None
    assert "nobody" in refusal


def test_executor_update_is_acknowledged_and_forwarded_with_agent_and_executor_ids():
    world = subscribed("a")
    assert world.report("ex", status("a", pb.TASK_RUNNING, data=b"d", message="m")) is None
    acknowledged = world.executor_events("ex")[-1].acknowledged
    assert (acknowledged.task_id.value, acknowledged.uuid) == ("a", b"u" * 16)
    sent = world.last("a")
    assert (sent.agent_id.value, sent.executor_id.value) == ("A1", "ex")
    assert sent.source == pb.TaskStatus.SOURCE_EXECUTOR
    assert sent.container_status.executor_pid == 42
    assert (sent.data, sent.message, sent.uuid) == (b"d", "m", b"u" * 16)
    assert sent.timestamp == world.clock.wall_s


def test_duplicate_update_is_acknowledged_twice_and_forwarded_once():
    world = subscribed("a")
    world.report("ex", status("a", pb.TASK_RUNNING))
    world.acknowledge("a")
    world.report("ex", status("a", pb.TASK_RUNNING))
    assert world.executor_event_types("ex")[-2:] == ["ACKNOWLEDGED", "ACKNOWLEDGED"]
    assert len(world.updates("a")) == 1
    assert world.drops() == ["update came twice"]


def test_updates_after_a_terminal_state_are_acknowledged_and_dropped():
    world = subscribed("a")
    world.report("ex", status("a", pb.TASK_FINISHED, uuid(1)))
    world.report("ex", status("a", pb.TASK_RUNNING, uuid(2)))
    world.acknowledge_all("a")
    world.report("ex", status("a", pb.TASK_FAILED, uuid(3)))
    assert world.states("a") == ["FINISHED"]
    assert world.executor_event_types("ex").count("ACKNOWLEDGED") == 3
    assert world.drops() == ["update after the end", "update of an unknown task"]


def test_late_status_update_never_reverts_the_tasks_latest_state():
    world = subscribed("a")
    world.report("ex", status("a", pb.TASK_KILLING, uuid(1)))
    world.acknowledge("a")
    world.report("ex", status("a", pb.TASK_RUNNING, uuid(2)))
    update = world.updates("a")[-1]
    assert update.status.state == pb.TASK_RUNNING
    assert update.latest_state == pb.TASK_KILLING


@pytest.mark.parametrize(
    ("bad", "words"),
    [
        (status("a", pb.TASK_STAGING), "TASK_STAGING"),
        (status("a", pb.TASK_UNREACHABLE), "TASK_UNREACHABLE"),
        (status("a", pb.TASK_UNKNOWN), "TASK_UNKNOWN"),
        (status("a", 77), "77"),
        (status("a", pb.TASK_RUNNING, b"short"), "5 bytes"),
        (status("a", pb.TASK_RUNNING, source=pb.TaskStatus.SOURCE_MASTER), "SOURCE_EXECUTOR"),
    ],
)
def test_update_with_an_invalid_state_uuid_or_source_is_rejected(bad, words):
    world = subscribed("a")
    refusal = world.report("ex", bad)
    assert refusal is not None
    assert words in refusal
    assert not world.updates("a")


def test_update_from_an_exited_executor_is_rejected():
    world = AgentWorld()
    assert world.report("ex", status("a", pb.TASK_RUNNING)) == "executor 'ex' has ended"


def test_executors_status_timestamp_is_preserved():
    world = subscribed("a")
    world.report("ex", status("a", pb.TASK_RUNNING, timestamp=12.5))
    assert world.last("a").timestamp == 12.5


def test_executor_may_subscribe_before_its_container_start_is_reported():
    world = AgentWorld()
    world.run(for_executor("a"))
    assert world.subscribe("ex") is None
    world.report("ex", status("a", pb.TASK_RUNNING))
    assert not world.last("a").container_status.HasField("executor_pid")
    world.started("ex", pid=42)
    world.advance(1000)
    assert not world.kills()


def test_kill_is_forwarded_to_the_executor_with_its_grace_period():
    world = subscribed("a")
    world.kill("a", grace_s=9)
    event = world.executor_events("ex")[-1]
    assert event.type == executor_pb2.Event.KILL
    assert event.kill.task_id.value == "a"
    assert event.kill.kill_policy.grace_period.nanoseconds == 9 * 10**9
    world.kill("a")
    assert not world.executor_events("ex")[-1].kill.HasField("kill_policy")
    assert not world.kills()


def test_killing_the_only_undelivered_task_also_terminates_its_executor():
    world = AgentWorld()
    world.run(for_executor("a"))
    world.started("ex")
    world.kill("a")
    last = world.last("a")
    assert (last.state, last.reason) == (
        pb.TASK_KILLED,
        REASON.REASON_TASK_KILLED_DURING_LAUNCH,
    )
    assert [name for _, name in world.kills()] == ["TERM"]
    world.ended("ex", 15)
    assert len(world.calls(4)) == 1


def test_killing_an_undelivered_task_keeps_an_executor_with_other_tasks():
    world = AgentWorld()
    world.run(for_executor("a"), for_executor("b"))
    world.kill("a")
    assert not world.kills()
    world.started("ex")
    world.subscribe("ex")
    assert launches(world) == ["b"]


def test_registration_timeout_kills_the_executor_and_fails_its_tasks():
    world = AgentWorld(executor_registration_timeout_s=60)
    world.run(for_executor("a"), for_executor("b"))
    world.started("ex")
    world.advance(59.9)
    assert not world.kills()
    world.advance(0.1)
    assert [name for _, name in world.kills()] == ["KILL"]
    assert not world.updates("a")  # not before its processes are gone
    world.ended("ex", 9)
    for task in ("a", "b"):
        assert world.last(task).state == pb.TASK_FAILED
        assert world.last(task).reason == REASON.REASON_EXECUTOR_REGISTRATION_TIMEOUT


def test_registration_timeout_starts_at_process_start_not_during_fetch():
    world = AgentWorld(executor_registration_timeout_s=60)
    world.run(for_executor("a"))
    world.advance(1000)
    assert not world.kills()
    world.started("ex")
    world.advance(59.9)
    assert not world.kills()
    world.advance(0.1)
    assert [name for _, name in world.kills()] == ["KILL"]


def test_subscribed_executor_is_not_killed_by_the_registration_timeout():
    world = subscribed("a")
    world.advance(1000)
    assert not world.kills()


def test_agent_stall_does_not_count_toward_the_registration_timeout():
    world = AgentWorld(executor_registration_timeout_s=60)
    world.run(for_executor("a"))
    world.started("ex")
    world.core.on_time(world.clock.advance(300))
    assert not world.core.take_effects()
    assert world.subscribe("ex") is None
    world.advance(1000)
    assert not world.kills()


def test_executor_launch_failure_fails_its_tasks_and_reports_its_exit():
    world = AgentWorld()
    world.run(for_executor("a"), for_executor("b"))
    world.failed("ex", "cannot run './executor'")
    for task in ("a", "b"):
        assert world.last(task).reason == REASON.REASON_CONTAINER_LAUNCH_FAILED
    (gone,) = world.calls(4)
    assert (gone.executor_exited.executor_id.value, gone.executor_exited.status) == ("ex", -1)


def test_executor_exit_fails_its_live_tasks_and_is_reported_to_the_master():
    world = subscribed("a", "b")
    world.report("ex", status("a", pb.TASK_FINISHED))
    world.ended("ex", 1 << 8)
    assert world.states("a") == ["FINISHED"]
    last = world.last("b")
    assert (last.state, last.reason) == (pb.TASK_FAILED, REASON.REASON_EXECUTOR_TERMINATED)
    assert (last.source, last.message) == (
        pb.TaskStatus.SOURCE_AGENT,
        "Executor exited with status 1",
    )
    (gone,) = world.calls(4)
    assert gone.executor_exited.status == 1 << 8


def test_shutdown_notifies_the_executor_once_and_kills_it_after_the_grace():
    world = subscribed("a")
    world.shut_down_executor("ex")
    world.shut_down_executor("ex")
    assert world.executor_event_types("ex").count("SHUTDOWN") == 1
    assert not world.kills()
    world.advance(5)
    assert [name for _, name in world.kills()] == ["KILL"]
    world.ended("ex", 9)
    assert world.last("a").reason == REASON.REASON_EXECUTOR_TERMINATED


def test_executors_own_shutdown_grace_period_is_honored():
    world = AgentWorld()
    own = executor_info(shutdown_grace_period=pb.DurationInfo(nanoseconds=20 * 10**9))
    world.run(for_executor("a", own))
    environment = world.specs()[0].environment
    assert environment["MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD"] == "20secs"
    world.started("ex")
    world.subscribe("ex")
    world.shut_down_executor("ex")
    world.advance(19.9)
    assert not world.kills()
    world.advance(0.1)
    assert world.kills()


def test_executor_subscribing_during_shutdown_gets_shutdown_and_no_tasks():
    world = AgentWorld()
    world.run(for_executor("a"))
    world.started("ex")
    world.shut_down_executor("ex")
    assert [name for _, name in world.kills()] == ["TERM"]
    world.subscribe("ex")
    assert world.executor_event_types("ex") == ["SUBSCRIBED", "SHUTDOWN"]


def test_task_for_a_terminating_executor_is_dropped():
    world = subscribed("a")
    world.shut_down_executor("ex")
    world.run(for_executor("b"))
    assert world.last("b").reason == REASON.REASON_EXECUTOR_TERMINATED
    world.ended("ex", 0)
    world.run(for_executor("c"))
    assert len(world.specs()) == 2


def test_executor_info_differing_only_in_framework_id_matches_the_executor():
    world = subscribed("a")
    named = executor_info(framework_id=pb.FrameworkID(value="F1"))
    world.run(for_executor("b", named))
    assert launches(world) == ["a", "b"]


def test_conflicting_executor_info_under_the_same_id_is_a_task_error():
    world = subscribed("a")
    world.run(for_executor("b", executor_info(name="other")))
    assert world.last("b").state == pb.TASK_ERROR
    assert "differs" in world.last("b").message


def test_executor_with_the_same_id_as_a_command_task_is_reported_as_exited():
    world = AgentWorld()
    launch = agent_pb2.Event.RunTasks(
        framework_info=world.framework,
        tasks=[command("ex"), for_executor("b")],
        new_executors=[pb.ExecutorID(value="ex")],
    )
    world.master(agent_pb2.Event(type=agent_pb2.Event.RUN_TASKS, run_tasks=launch))
    assert world.last("b").reason == REASON.REASON_TASK_INVALID
    [call] = world.calls(agent_pb2.Call.EXECUTOR_EXITED)
    assert call.executor_exited.executor_id.value == "ex"


def test_framework_messages_are_relayed_and_dropped_if_the_peer_is_away():
    world = subscribed("a")
    world.core.on_executor_message(("F1", "ex"), b"up")
    world.collect()
    assert world.calls(3)[0].executor_message.data == b"up"
    event = agent_pb2.Event(
        type=agent_pb2.Event.EXECUTOR_MESSAGE,
        executor_message=agent_pb2.Event.ExecutorMessage(
            framework_id=pb.FrameworkID(value="F1"),
            executor_id=pb.ExecutorID(value="ex"),
            data=b"down",
        ),
    )
    world.master(event)
    assert world.executor_events("ex")[-1].message.data == b"down"
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    world.master(event)
    world.core.on_disconnected()
    world.core.on_executor_message(("F1", "ex"), b"up")
    world.collect()
    assert world.drops() == [
        "message for an executor that is not there",
        "message without a master",
    ]


# ---- Coming back --------------------------------------------------------------------


def test_disconnect_of_a_terminating_or_unknown_executor_changes_nothing():
    world = subscribed("a")
    world.shut_down_executor("ex")
    for executor in ("ex", "ex", "nobody"):
        world.core.on_executor_disconnected(("F1", executor), world.clock.now())
    world.advance(5)
    assert [name for _, name in world.kills()] == ["KILL"]


def test_agent_stall_restarts_the_registration_timeout_of_unsubscribed_executors_only():
    world = subscribed("a")
    world.run(for_executor("b", executor_info("other")))
    world.started("other")
    world.core.on_time(world.clock.advance(300))
    world.advance(59)
    assert not world.kills()
    world.advance(1)
    assert world.kills() == [(world.container("other"), "KILL")]


def test_resubscribed_executor_gets_only_the_tasks_it_never_received():
    world = subscribed("heard", "held", "lost")
    world.report("ex", status("heard", pb.TASK_RUNNING, uuid(1)))
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    world.run(for_executor("new"))
    world.effects.clear()
    held = for_executor("held")
    assert world.subscribe("ex", unacknowledged_tasks=[held]) is None
    assert launches(world) == ["lost", "new"]


def test_unacknowledged_updates_are_accepted_when_the_executor_resubscribes():
    world = subscribed("a")
    world.report("ex", status("a", pb.TASK_RUNNING, uuid(1)))
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    repeated = [
        Update(status=status("a", pb.TASK_RUNNING, uuid(1))),
        Update(status=status("a", pb.TASK_FINISHED, uuid(2))),
    ]
    world.subscribe("ex", unacknowledged_updates=repeated)
    world.acknowledge_all("a")
    assert world.states("a") == ["RUNNING", "FINISHED"]
    assert world.executor_event_types("ex").count("ACKNOWLEDGED") == 3


def test_kill_during_a_disconnect_is_sent_when_the_executor_resubscribes():
    world = subscribed("a")
    world.report("ex", status("a", pb.TASK_RUNNING, uuid(1)))
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    world.kill("a", grace_s=2)
    world.effects.clear()
    world.subscribe("ex")
    assert world.executor_event_types("ex") == ["SUBSCRIBED", "KILL"]


def test_reregistration_timeout_kills_the_executor_with_task_gone():
    world = AgentWorld()
    world.framework = framework_info(CAPABILITY.PARTITION_AWARE)
    world.run(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    world.advance(60)
    assert [name for _, name in world.kills()] == ["KILL"]
    world.ended("ex", 9)
    last = world.last("a")
    assert (last.state, last.reason) == (
        pb.TASK_GONE,
        REASON.REASON_EXECUTOR_REREGISTRATION_TIMEOUT,
    )


def test_updates_for_a_removed_framework_are_acknowledged_not_forwarded():
    world = subscribed("a")
    world.shut_down_framework()
    world.report("ex", status("a", pb.TASK_RUNNING))
    assert world.executor_event_types("ex")[-1] == "ACKNOWLEDGED"
    assert not world.updates("a")


def test_framework_removal_shuts_down_its_executor_and_reports_each_task():
    world = subscribed("a", "b")
    world.shut_down_framework()
    assert world.executor_event_types("ex")[-1] == "SHUTDOWN"
    world.ended("ex", 0)
    for task in ("a", "b"):
        (settled,) = world.updates(task)
        assert not settled.status.HasField("uuid")
    assert len(world.calls(4)) == 1
    assert not world.core.state.tasks
    assert not len(world.core.state.updates)


def test_update_for_a_removed_framework_is_acknowledged_with_its_uuid():
    world = subscribed("a")
    world.shut_down_framework()
    world.report("ex", status("a", pb.TASK_KILLED, uuid(7)))
    assert world.executor_events("ex")[-1].acknowledged.uuid == uuid(7)


def test_executor_status_tracks_subscription_across_disconnect_and_restart():
    world = AgentWorld()
    assert world.core.executor_status(("F1", "ex")) is SubscriptionStatus.NO_FRAMEWORK
    world.run(for_executor("a"), command("c"))
    assert world.core.executor_status(("F1", "ex")) is SubscriptionStatus.NOT_SUBSCRIBED
    assert world.core.executor_status(("F2", "ex")) is SubscriptionStatus.NO_FRAMEWORK
    assert world.core.executor_status(("F1", "other")) is SubscriptionStatus.UNKNOWN
    # The agent runs command tasks itself, so no executor may claim that ID.
    assert world.core.executor_status(("F1", "c")) is SubscriptionStatus.UNKNOWN
    world.started("ex")
    world.subscribe("ex")
    assert world.core.executor_status(("F1", "ex")) is SubscriptionStatus.SUBSCRIBED
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    assert world.core.executor_status(("F1", "ex")) is SubscriptionStatus.SUBSCRIBED
    # After a restart, the agent waits for the executor to subscribe again.
    world.restart()
    assert world.core.executor_status(("F1", "ex")) is SubscriptionStatus.NOT_SUBSCRIBED
    world.subscribe("ex")
    assert world.core.executor_status(("F1", "ex")) is SubscriptionStatus.SUBSCRIBED


def test_invalid_update_resent_at_subscription_is_dropped():
    world = subscribed("a")
    bad = Update(status=status("a", pb.TASK_RUNNING, uuid=b"short"))
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    world.subscribe("ex", unacknowledged_updates=[bad])
    assert world.drops() == ["unacceptable update came again"]
