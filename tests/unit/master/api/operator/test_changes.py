"""TEARDOWN, KILL_TASK and SIGNAL_TASK."""

import grpc
import pytest

from mesos_py.v1 import agent_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.operator_service import named

Call = op.Call


async def test_teardown_succeeds_once_and_then_returns_not_found(scene):
    framework = scene.world.framework()
    wanted = Call.Teardown(framework_id=framework.info.id)
    assert (await scene.ask(Call.TEARDOWN, teardown=wanted)).type == op.Response.DONE
    code, details = await scene.refused(Call.TEARDOWN, teardown=wanted)
    assert code == grpc.StatusCode.NOT_FOUND
    assert "has already ended" in details


def kill(framework=None, task="t1", grace_ns=None):
    wanted = Call.KillTask(**named(framework, task))
    if grace_ns is not None:
        wanted.kill_policy.grace_period.nanoseconds = grace_ns
    return wanted


async def test_kill_task_works_without_a_framework_id_and_forwards_the_policy(scene):
    agent, framework = scene.world.agent(), scene.world.framework()
    framework.start("t1")
    agent.take()
    response = await scene.ask(Call.KILL_TASK, kill_task=kill(grace_ns=7))
    assert response.type == op.Response.DONE
    (event,) = agent.take(agent_pb2.Event.KILL_TASK)
    assert event.kill_task.kill_policy.grace_period.nanoseconds == 7
    await scene.ask(Call.KILL_TASK, kill_task=kill(framework))
    (event,) = agent.take(agent_pb2.Event.KILL_TASK)
    assert not event.kill_task.HasField("kill_policy")


async def test_kill_on_an_unreachable_agent_is_sent_when_it_reregisters(scene):
    agent, framework = scene.world.agent(), scene.world.framework(failover_timeout=1e6)
    framework.start("t1")
    agent.disconnect()
    scene.world.advance(75)
    await scene.ask(Call.KILL_TASK, kill_task=kill())
    running = agent.task("t1", framework, pb.TASK_RUNNING)
    events = agent.register(tasks=[running], frameworks=[framework.info])
    assert agent_pb2.Event.KILL_TASK in [event.type for event in events]


@pytest.mark.parametrize(
    ("task", "grace_ns", "code"),
    [
        ("", None, grpc.StatusCode.INVALID_ARGUMENT),
        ("nonsense", None, grpc.StatusCode.NOT_FOUND),
        ("t1", -1, grpc.StatusCode.INVALID_ARGUMENT),
    ],
)
async def test_invalid_kill_is_rejected_and_not_sent_to_the_agent(scene, task, grace_ns, code):
    agent, framework = scene.world.agent(), scene.world.framework()
    framework.start("t1")
    agent.take()
    found, _ = await scene.refused(Call.KILL_TASK, kill_task=kill(None, task, grace_ns))
    assert found == code
    assert agent.take(agent_pb2.Event.KILL_TASK) == []


async def test_killing_a_terminal_task_is_a_conflict(scene):
    scene.world.agent()
    framework = scene.world.framework()
    framework.start("t1", text="cpus:100")
    code, details = await scene.refused(Call.KILL_TASK, kill_task=kill())
    assert code == grpc.StatusCode.ABORTED
    assert details == "task 't1' has already ended: ERROR"


@pytest.mark.parametrize(
    ("signal", "state", "problem"),
    [
        ("hup", pb.TASK_RUNNING, ""),
        ("hup", pb.TASK_KILLING, ""),
        ("SIGHUPP", pb.TASK_RUNNING, "did you mean 'SIGHUP'"),
        ("hup", pb.TASK_STARTING, "is not running: STARTING"),
    ],
)
async def test_signal_goes_to_the_agent_or_is_refused_with_the_cause(scene, signal, state, problem):
    agent, framework = scene.world.agent(), scene.world.framework()
    framework.start("t1")
    agent.report("t1", state, framework)
    agent.take()
    wanted = Call.SignalTask(**named(None, "t1"), signal=signal)

    if problem:
        assert problem in (await scene.refused(Call.SIGNAL_TASK, signal_task=wanted))[1]
    else:
        await scene.ask(Call.SIGNAL_TASK, signal_task=wanted)

    sent = [each.signal_task.signal for each in agent.take(agent_pb2.Event.SIGNAL_TASK)]
    assert sent == ([] if problem else ["SIGHUP"])
