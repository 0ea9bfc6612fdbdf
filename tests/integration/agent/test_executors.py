"""Custom executor processes: registration, tasks, reconnection and shutdown."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from agent.api.executor_service import MAX_SOCKET_PATH
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import executor_info, for_executor
from tests.kit.agent.fake_master import (
    AgentProcess,
    FakeMaster,
    eventually,
    processes_of,
    running_agent,
)

Event = agent_pb2.Event

# A minimal executor that does not use the SDK. Each task's data selects its behavior.
PROGRAM = """
import os, queue, sys, uuid, grpc
from mesos_py.v1 import executor_pb2 as e, types_pb2 as pb
from mesos_py.v1.executor_pb2_grpc import ExecutorServiceStub

C, E = e.Call, e.Event
print(os.environ["MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD"], flush=True)

def say(kind, **part):
    out.put(C(type=kind, framework_id=pb.FrameworkID(value=os.environ["MESOS_FRAMEWORK_ID"]),
              executor_id=pb.ExecutorID(value=os.environ["MESOS_EXECUTOR_ID"]), **part))

def report(task_id, state, repeat=1):
    status = pb.TaskStatus(task_id=task_id, state=state, uuid=uuid.uuid4().bytes)
    for _ in range(repeat):
        say(C.UPDATE, update=C.Update(status=status))

def calls(mine):
    while (call := mine.get()) is not None:
        yield e.Calls(calls=[call])

def connect():
    global out
    out, leave = queue.Queue(), False
    channel = grpc.insecure_channel(os.environ["MESOS_PY_EXECUTOR_ENDPOINT"])
    say(C.SUBSCRIBE, subscribe=C.Subscribe(protocol_version=int(os.environ.get("SPEAKS", "1"))))
    login = [("authorization", "Bearer " + os.environ["MESOS_EXECUTOR_AUTHENTICATION_TOKEN"])]
    for events in ExecutorServiceStub(channel).Subscribe(calls(out), metadata=login):
        for event in events.events:
            print(E.Type.Name(event.type), event.error.message, flush=True)
            if event.type == E.LAUNCH:
                task = event.launch.task
                report(task.task_id, pb.TASK_RUNNING, repeat=3)
                if task.data == b"finish":
                    report(task.task_id, pb.TASK_FINISHED)
                elif task.data == b"exit":
                    os._exit(9)
                elif task.data == b"stage":
                    report(task.task_id, pb.TASK_STAGING)
                leave = task.data == b"reconnect"
            elif event.type == E.ACKNOWLEDGED and leave:
                out.put(None)
                channel.close()
                return True
            elif event.type == E.KILL and "DEAF" not in os.environ:
                report(event.kill.task_id, pb.TASK_KILLED)
            elif event.type == E.MESSAGE:
                say(C.MESSAGE, message=C.Message(data=event.message.data[::-1]))
            elif event.type == E.SHUTDOWN and "RUDE" not in os.environ:
                sys.exit(0)
    return False

again = True
while again:
    try:
        again = connect()
    except (grpc.RpcError, ValueError):
        again = True
"""


def executor(**environment: str) -> pb.ExecutorInfo:
    variables = [pb.Environment.Variable(name=n, value=v) for n, v in environment.items()]
    root = str(Path(__file__).parents[3])
    variables.append(pb.Environment.Variable(name="PYTHONPATH", value=root))
    info = pb.CommandInfo(
        shell=False,
        value=sys.executable,
        arguments=[sys.executable, "-c", PROGRAM],
        environment=pb.Environment(variables=variables),
    )
    return executor_info(command=info)


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def agent(master: FakeMaster, tmp_path: Path) -> AsyncIterator[AgentProcess]:
    # Long enough for an executor on a machine that stalls for a while.
    flags = ("--executor-shutdown-grace-period", "20s")
    async with running_agent(master, tmp_path / "agent", *flags) as made:
        yield made


def shut_down(master: FakeMaster) -> None:
    order = Event.ShutdownExecutor(
        framework_id=master.framework.id, executor_id=pb.ExecutorID(value="ex")
    )
    master.send(Event(type=Event.SHUTDOWN_EXECUTOR, shutdown_executor=order))


async def test_executor_handles_launch_kill_message_and_shutdown(master, agent):
    master.run(for_executor("a", executor()), for_executor("b", executor(), data=b"finish"))
    running = await master.status("a", pb.TASK_RUNNING)
    assert running.source == pb.TaskStatus.SOURCE_EXECUTOR
    assert running.executor_id.value == "ex"
    assert running.container_status.executor_pid in processes_of("ex")
    await master.status("b", pb.TASK_FINISHED)
    # The executor sent each update three times; duplicates are dropped.
    assert master.states("b") == ["RUNNING", "FINISHED"]
    assert len(processes_of("ex")) == 1
    master.kill("a")
    await master.status("a", pb.TASK_KILLED)
    order = Event.ExecutorMessage(
        framework_id=master.framework.id, executor_id=pb.ExecutorID(value="ex"), data=b"abc"
    )
    master.send(Event(type=Event.EXECUTOR_MESSAGE, executor_message=order))
    message = await master.call(agent_pb2.Call.EXECUTOR_MESSAGE)
    assert message.executor_message.data == b"cba"
    shut_down(master)
    gone = await master.call(agent_pb2.Call.EXECUTOR_EXITED)
    assert gone.executor_exited.status == 0
    assert agent.output("ex").split("\n")[:3] == ["20secs", "SUBSCRIBED ", "LAUNCH "]


async def test_executor_exit_fails_its_running_tasks(master, agent):
    master.run(for_executor("a", executor()), for_executor("b", executor(), data=b"exit"))
    for name in ("a", "b"):
        failed = await master.status(name, pb.TASK_FAILED)
        assert failed.reason == pb.TaskStatus.REASON_EXECUTOR_TERMINATED
    gone = await master.call(agent_pb2.Call.EXECUTOR_EXITED)
    assert gone.executor_exited.status == 9 << 8


async def test_executor_that_ignores_shutdown_is_killed_after_the_grace_period(master, tmp_path):
    async with running_agent(
        master, tmp_path / "agent", "--executor-shutdown-grace-period", "500ms"
    ):
        master.run(for_executor("a", executor(RUDE="1")))
        await master.status("a", pb.TASK_RUNNING)
        shut_down(master)
        failed = await master.status("a", pb.TASK_FAILED)
        assert failed.reason == pb.TaskStatus.REASON_EXECUTOR_TERMINATED
        assert not processes_of("ex")


def limited(task_id: str, **environment: str) -> pb.TaskInfo:
    """Return a time-limited short task that never exits by itself."""
    limit = pb.DurationInfo(nanoseconds=200_000_000)
    return for_executor(task_id, executor(**environment), max_completion_time=limit, short=True)


async def test_task_over_its_time_limit_fails_and_its_executor_keeps_running(master, agent):
    master.run(for_executor("a", executor()), limited("b"))
    failed = await master.status("b", pb.TASK_FAILED)
    assert failed.reason == pb.TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED
    assert failed.message == "Task exceeded the limit of 0.2 s for short tasks"
    master.run(for_executor("c", executor(), data=b"finish"))
    await master.status("c", pb.TASK_FINISHED)
    assert master.states("a") == ["RUNNING"]


async def test_executor_is_killed_if_it_does_not_stop_a_task_over_its_time_limit(master, tmp_path):
    async with running_agent(
        master, tmp_path / "agent", "--executor-shutdown-grace-period", "100ms"
    ):
        master.run(limited("a", DEAF="1"))
        failed = await master.status("a", pb.TASK_FAILED)
        assert failed.reason == pb.TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED
        assert not processes_of("ex")


async def test_reconnected_executor_keeps_receiving_tasks(master, agent):
    master.run(for_executor("a", executor(), data=b"reconnect"))
    await master.status("a", pb.TASK_RUNNING)
    await eventually(lambda: agent.output("ex").count("SUBSCRIBED") == 2)
    master.run(for_executor("b", executor(), data=b"finish"))
    await master.status("b", pb.TASK_FINISHED)
    assert agent.output("ex").count("LAUNCH") == 2


async def test_executor_reporting_task_staging_gets_an_error(master, agent):
    master.run(for_executor("a", executor(), data=b"stage"))
    await eventually(
        lambda: (
            "ERROR update of task 'a': an executor may not report TASK_STAGING"
            in agent.output("ex")
        )
    )
    await master.status("a", pb.TASK_RUNNING)
    assert set(master.states("a")) == {"RUNNING"}


async def test_executor_with_a_newer_protocol_version_is_refused(master, agent):
    master.run(for_executor("a", executor(SPEAKS="99")))
    await eventually(lambda: "speaks protocol version 99" in agent.output("ex"))


async def test_executor_that_never_registers_is_killed_after_the_timeout(master, tmp_path):
    flags = ("--executor-registration-timeout", "300ms")
    async with running_agent(master, tmp_path / "agent", *flags):
        silent = executor_info(command=pb.CommandInfo(value="exec sleep 1000"))
        master.run(for_executor("a", silent))
        failed = await master.status("a", pb.TASK_FAILED)
        assert failed.reason == pb.TaskStatus.REASON_EXECUTOR_REGISTRATION_TIMEOUT
        assert not processes_of("ex")


async def test_executor_socket_is_relocated_when_the_work_dir_path_is_too_long(master, tmp_path):
    deep = tmp_path / ("d" * MAX_SOCKET_PATH) / "agent"
    deep.parent.mkdir()
    async with running_agent(master, deep) as agent:
        master.run(for_executor("a", executor(), data=b"finish"))
        await master.status("a", pb.TASK_FINISHED)
        assert not (deep / "executors.sock").exists()
        assert agent.process.poll() is None
