"""Regression tests for bugs that the property tests in tests/property/master/test_core.py found."""

import pytest

from master.core.agents import liveness
from master.core.frameworks.status_updates import CONFIRMING_PINGS, MAX_TERMINAL_ACKS
from master.core.state.cluster import Options
from mesos_py.model.task_states import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_RUNNING,
    TASK_STARTING,
)
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

AWARE = [pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.PARTITION_AWARE)]
AWAY_S = Options().agent_timeout_s


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


def states(statuses):
    return [pb.TaskState.Name(status.state) for status in statuses]


def away_and_back(world, agent, *tasks, **report):
    """Let the agent become unreachable, then re-register it."""
    agent.disconnect()
    world.advance(AWAY_S)
    agent.register(tasks, **report)


def test_expired_filter_does_not_make_the_master_busy_loop():
    world = World(Options(offer_timeout_s=10.0))
    world.agent()
    world.framework()
    world.settle()
    world.clock.advance(10.0)
    world.core.tick(world.clock.now())  # the offer expires with a zero-length filter
    assert (world.core.next_deadline_s() or 0.0) > world.clock.monotonic_s


def test_new_scheduler_instance_does_not_inherit_decline_filters(world):
    world.agent()
    framework = world.framework(failover_timeout=60.0)
    framework.decline(*framework.offers(), refuse_s=1000.0)
    framework.subscribe()
    assert framework.offers()


def test_new_scheduler_instance_does_not_inherit_resource_requests(world):
    framework = world.framework(failover_timeout=60.0)
    needs = sched.Call.Request(requests=[pb.Request(name="rank 0", waiting=True)])
    framework.call(type=sched.Call.REQUEST, request=needs)
    framework.subscribe()
    assert world.cluster.frameworks[framework.id].requests == []


def test_launch_message_lists_an_executor_as_new_only_for_its_first_task(world):
    # An agent whose executor has just exited must not restart it without it being charged.
    agent = world.agent()
    framework = world.framework()
    new = []
    for task_id in ("t1", "t2"):
        framework.launch(framework.offers()[0], world.custom_task(task_id, "e1"))
        (order,) = agent.take(agent_pb2.Event.RUN_TASKS)
        new.append([each.value for each in order.run_tasks.new_executors])
    assert new == [["e1"], []]


def test_stale_update_is_not_forwarded_after_the_terminal_state_was_reported(world):
    agent = world.agent()
    framework = world.framework(capabilities=AWARE)
    framework.start("t1")
    first = agent.report("t1", TASK_STARTING, framework, latest=TASK_FAILED)
    framework.take()
    listed = agent.task(
        "t1", framework, TASK_FAILED, status_update_state=TASK_STARTING, status_update_uuid=first
    )
    away_and_back(world, agent, listed)
    assert states(framework.updates()) == ["TASK_FAILED"]
    agent.report("t1", TASK_STARTING, framework, uuid=first, latest=TASK_FAILED)
    assert framework.updates() == []
    (reported,) = agent.take(agent_pb2.Event.ACKNOWLEDGE)
    assert reported.acknowledge.uuid == first
    last = agent.report("t1", TASK_FAILED, framework)
    assert states(framework.updates()) == ["TASK_FAILED"]
    framework.acknowledge(agent, "t1", last)
    assert world.cluster.frameworks[framework.id].tasks == {}


def test_undelivered_updates_are_replayed_after_an_unreachable_agent_returns(world):
    agent = world.agent()
    framework = world.framework(capabilities=AWARE, failover_timeout=3600.0)
    framework.start("t1")
    first = agent.report("t1", TASK_STARTING, framework, latest=TASK_FAILED)
    framework.disconnect()
    listed = agent.task(
        "t1", framework, TASK_FAILED, status_update_state=TASK_STARTING, status_update_uuid=first
    )
    away_and_back(world, agent, listed)
    framework.subscribe()
    agent.report("t1", TASK_STARTING, framework, uuid=first, latest=TASK_FAILED)
    assert states(framework.updates()) == ["TASK_STARTING"]


def test_terminal_update_can_be_acknowledged_after_an_unreachable_agent_returns(world):
    agent = world.agent()
    framework = world.framework(capabilities=AWARE)
    framework.start("t1")
    last = agent.report("t1", TASK_FINISHED, framework)
    listed = agent.task(
        "t1", framework, TASK_FINISHED, status_update_state=TASK_FINISHED, status_update_uuid=last
    )
    away_and_back(world, agent, listed)
    framework.acknowledge(agent, "t1", last)
    assert world.cluster.frameworks[framework.id].tasks == {}


def test_task_running_after_task_finished_is_acknowledged_but_not_forwarded(world):
    agent = world.agent()
    framework = world.framework()
    framework.start("t1")
    agent.report("t1", TASK_FINISHED, framework)
    framework.take()
    late = agent.report("t1", TASK_RUNNING, framework)
    assert framework.updates() == []
    (reported,) = agent.take(agent_pb2.Event.ACKNOWLEDGE)
    assert reported.acknowledge.uuid == late


def test_task_of_a_torn_down_then_resubscribed_framework_is_removed_without_an_ack():
    # The agent considers the framework removed, so it does not retain the terminal update.
    world = World(Options(max_completed_frameworks=0))
    agent = world.agent()
    framework = world.framework()
    framework.start("t1")
    agent.disconnect()
    framework.call(type=sched.Call.TEARDOWN)
    framework.subscribe()
    agent.register([agent.task("t1", framework, TASK_RUNNING)], frameworks=[framework.info])
    framework.take()
    agent.report("t1", TASK_KILLED, framework, uuid=b"")
    (update,) = framework.updates()
    assert update.state == TASK_KILLED
    assert not update.uuid
    assert world.cluster.frameworks[framework.id].tasks == {}
    assert not world.cluster.ledger.allocated(agent.id)
    world.check()


def test_update_for_a_removed_framework_triggers_shutdown_framework(world):
    # The agent's copy of the task had been replaced, so the teardown did not affect it.
    agent = world.agent()
    framework = world.framework()
    framework.call(type=sched.Call.TEARDOWN)
    agent.take()
    agent.report("t1", TASK_RUNNING, framework)
    assert agent.orders() == ["SHUTDOWN_FRAMEWORK"]


def test_final_update_for_a_removed_framework_frees_resources_without_a_reply(world):
    agent = world.agent()
    framework = world.framework()
    framework.start("t1")
    framework.call(type=sched.Call.TEARDOWN)
    agent.take()
    agent.report("t1", TASK_KILLED, framework, uuid=b"")
    assert agent.orders() == []
    assert not world.cluster.ledger.allocated(agent.id)


def test_completed_task_reported_running_is_charged_the_reported_resources(world):
    agent = world.agent()
    framework = world.framework()
    framework.start("t1", text="cpus:1;mem:32")
    framework.acknowledge(agent, "t1", agent.report("t1", TASK_FAILED, framework))
    agent.register([agent.task("t1", framework, TASK_RUNNING, "cpus:2;mem:64")])
    task = world.cluster.frameworks[framework.id].tasks["t1"]
    assert world.cluster.ledger.allocation(agent.id, task.holder) == task.resources
    assert task.resources.scalar("cpus") == 2.0


def test_repeated_terminal_update_does_not_end_a_new_task_with_the_same_id(world):
    agent = world.agent()
    framework = world.framework()
    framework.start("t1")
    last = agent.report("t1", TASK_KILLED, framework)
    framework.acknowledge(agent, "t1", last)
    framework.start("t1")
    agent.take()
    agent.report("t1", TASK_KILLED, framework, uuid=last)  # already in flight
    assert framework.updates() == []
    assert agent.orders() == ["ACKNOWLEDGE"]
    task = world.cluster.frameworks[framework.id].tasks["t1"]
    assert world.cluster.ledger.allocation(agent.id, task.holder) == task.resources


def test_relaunched_task_is_dropped_if_its_launch_and_the_old_ack_were_lost(world):
    agent = world.agent()
    framework = world.framework(capabilities=AWARE)
    framework.start("t1")
    last = agent.report("t1", TASK_KILLED, framework)
    framework.acknowledge(agent, "t1", last)
    framework.start("t1")
    framework.take()
    listed = agent.task(
        "t1", framework, TASK_KILLED, status_update_state=TASK_KILLED, status_update_uuid=last
    )
    agent.register([listed])
    assert states(framework.updates()) == ["TASK_DROPPED"]
    agent.report("t1", TASK_KILLED, framework, uuid=last)
    assert framework.updates() == []
    assert agent.orders() == ["ACKNOWLEDGE"]
    assert world.cluster.frameworks[framework.id].tasks == {}
    assert not world.cluster.ledger.allocated(agent.id)


def test_remembered_terminal_acks_per_agent_are_bounded(world):
    agent = world.agent()
    framework = world.framework()
    for number in range(MAX_TERMINAL_ACKS + 1):
        framework.start(f"t{number}")
        uuid = agent.report(f"t{number}", TASK_FINISHED, framework)
        framework.acknowledge(agent, f"t{number}", uuid)
    ended = world.cluster.agents[agent.id].terminal_acks
    assert len(ended) == MAX_TERMINAL_ACKS
    assert "t0" not in {task_id for _, task_id, _ in ended.values()}


@pytest.mark.parametrize("answers", [True, False])
def test_master_remembers_a_terminal_ack_until_the_agent_answers_later_pings(world, answers):
    agent = world.agent()
    framework = world.framework()
    ended = world.cluster.agents[agent.id].terminal_acks
    for number in range(CONFIRMING_PINGS + 1):
        assert len(ended) == number
        framework.start(f"t{number}")
        uuid = agent.report(f"t{number}", TASK_FINISHED, framework)
        framework.acknowledge(agent, f"t{number}", uuid)
        world.clock.advance(world.cluster.options.agent_ping_s)
        liveness.send_pings(world.cluster, "", world.clock.now())
        (event,) = agent.take(agent_pb2.Event.PING)
        # A reply to an earlier ping does not show that the agent has caught up.
        pong = agent_pb2.Call.Pong(sequence=event.ping.sequence - (not answers))
        agent.call(type=agent_pb2.Call.PONG, pong=pong)
    assert ("t0" in {task_id for _, task_id, _ in ended.values()}) is not answers


def late(world, agent, instance, attempt):
    """Send a REGISTER for the agent on a new stream and return the response events."""
    link = world.link()
    register = agent_pb2.Call.Register(
        agent_info=agent.info, protocol_version=1, instance=instance, attempt=attempt
    )
    call = agent_pb2.Call(type=agent_pb2.Call.REGISTER, register=register)
    world.core.agent_call(link, call, world.clock.now())
    return world.outbox.take(link)


def test_out_of_order_older_agent_registration_is_ignored(world):
    # The old registration lists outdated tasks, and would free everything launched since.
    agent = world.agent()
    assert late(world, agent, "process 1", attempt=2)
    record = world.cluster.agents[agent.id]
    link = record.link
    assert late(world, agent, "process 1", attempt=1) == []
    assert record.link == link
    assert late(world, agent, "process 1", attempt=3)
    assert late(world, agent, "process 2", attempt=1)


def test_out_of_order_older_subscription_does_not_replace_the_stream(world):
    framework = world.framework(failover_timeout=60.0)
    framework.subscribe(instance="process 1", attempt=2)
    link = framework.link
    assert framework.subscribe(instance="process 1", attempt=1) == []
    assert world.cluster.frameworks[framework.id].link == link
    assert framework.subscribe(instance="process 2", attempt=1)


def test_delayed_first_subscription_does_not_create_a_second_framework(world):
    framework = world.framework()
    first = pb.FrameworkInfo(name="f", user="nobody")
    framework.subscribe(instance="process 1", attempt=2)
    other = type(framework)(world, first)
    assert other.subscribe(instance="process 1", attempt=1) == []
    assert len(world.cluster.frameworks) == 1
