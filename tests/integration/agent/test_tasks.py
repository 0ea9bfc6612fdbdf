"""The agent daemon and command tasks: run, fail, kill, stop."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.integration.agent.test_warden import POLITE, RUDE
from tests.kit.agent.core import CAPABILITY, command, framework_info
from tests.kit.agent.fake_master import (
    USER,
    AgentProcess,
    FakeMaster,
    children_of,
    eventually,
    parent_of,
    processes_of,
    running_agent,
    until_gone,
)

Event = agent_pb2.Event


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def agent(master: FakeMaster, tmp_path: Path) -> AsyncIterator[AgentProcess]:
    async with running_agent(master, tmp_path / "agent") as made:
        yield made


async def test_agent_registers_its_info_and_keeps_a_port_file_while_running(master, tmp_path):
    flags = ("--attributes", "rack:r1", "--hostname", "h1")
    async with running_agent(master, tmp_path / "agent", *flags) as agent:
        info = master.registrations[0].agent_info
        assert (info.hostname, info.ip) == ("h1", "127.0.0.1")
        amounts = {r.name: r.scalar.value for r in info.resources if r.type == pb.Value.SCALAR}
        assert amounts == {"cpus": 8, "mem": 1024, "disk": 1024}
        assert [a.text.value for a in info.attributes] == ["r1"]
        await eventually(agent.port_file.exists)
        assert info.port == await agent.port()
    assert not agent.port_file.exists()


async def test_task_reports_its_exit_code_and_writes_output_to_the_sandbox(master, agent):
    master.run(command("t", "echo out; echo err >&2; env; exit 3"))
    ended = await master.status("t", pb.TASK_FAILED)
    assert master.states("t") == ["STARTING", "RUNNING", "FAILED"]
    assert ended.exit_status.exit_code == 3
    assert ended.message == "Command exited with status 3"
    assert (agent.sandbox("t") / "stderr").read_text() == "err\n"
    lines = agent.output("t").splitlines()
    assert lines[0] == "out"
    assert f"MESOS_SANDBOX={agent.sandbox('t')}" in lines
    assert {line.partition("=")[0] for line in lines[1:]} == {
        *("HOME", "USER", "LOGNAME", "TMPDIR", "MESOS_TASK_CPUS", "MESOS_TASK_MEM"),
        "MESOS_PY_AGENT_PYTHON",
        *("PATH", "PWD", "MESOS_FRAMEWORK_ID", "MESOS_EXECUTOR_ID", "MESOS_TASK_ID"),
        *("MESOS_AGENT_ID", "MESOS_SLAVE_ID", "MESOS_DIRECTORY", "MESOS_SANDBOX"),
        *("MESOS_ALLOCATION_ROLE", "MESOS_CONTAINER_ID", "MESOS_PY_FILES_URL"),
    }


async def test_reported_executor_pid_is_the_pid_of_the_task_process(master, agent):
    master.run(command("t", "echo $$; exec sleep 1000"))
    running = await master.status("t", pb.TASK_RUNNING)
    pid = running.container_status.executor_pid
    await eventually(lambda: agent.output("t") == f"{pid}\n")
    # One process per task, as a child of the agent's only helper, the warden.
    assert parent_of(parent_of(pid)) == agent.pid
    assert len(children_of(agent.pid)) == 1


async def test_a_hundred_concurrent_tasks_all_reach_their_terminal_state(master, agent):
    names = [f"t{n}" for n in range(100)]
    master.run(*(command(name, f"exit {n % 3}") for n, name in enumerate(names)))
    for n, name in enumerate(names):
        await master.status(name, pb.TASK_FINISHED if n % 3 == 0 else pb.TASK_FAILED)
        assert master.states(name)[:2] == ["STARTING", "RUNNING"]


@pytest.mark.parametrize(
    ("info", "words"),
    [
        (pb.CommandInfo(shell=False, value="/no/such/thing"), "/no/such/thing"),
        (pb.CommandInfo(value="true", user="no-such-user"), "no-such-user"),
    ],
)
async def test_unlaunchable_task_fails_with_the_cause(master, agent, info, words):
    master.run(command("t", command=info), command("good"))
    failed = await master.status("t", pb.TASK_FAILED)
    assert failed.reason == pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    assert failed.source == pb.TaskStatus.SOURCE_AGENT
    assert words in failed.message
    await master.status("good", pb.TASK_FINISHED)


@pytest.mark.needs("root")
async def test_task_runs_as_the_requested_user(master, agent, tmp_path):
    for directory in [tmp_path, *tmp_path.parents][:4]:
        directory.chmod(directory.stat().st_mode | 0o011)
    info = pb.CommandInfo(value="id -un; touch mine", user="nobody")
    master.run(command("t", command=info))
    await master.status("t", pb.TASK_FINISHED)
    assert agent.output("t") == "nobody\n"
    assert (agent.sandbox("t") / "mine").owner() == "nobody"


# ---- Kill ---------------------------------------------------------------------------


def shell_started(program: str) -> pb.TaskInfo:
    """Return a task whose shell runs the program as a child, with more commands after it."""
    script = f"cat > srv.py <<'END'\n{program}\nEND\n{sys.executable} srv.py; echo x"
    return command("t", script)


async def test_kill_grace_period_applies_to_a_program_started_by_a_shell(master, agent):
    master.framework = framework_info(CAPABILITY.TASK_KILLING_STATE, user=USER)
    master.run(shell_started(POLITE))
    await master.status("t", pb.TASK_RUNNING)
    await eventually((agent.sandbox("t") / "ready").exists)
    master.kill("t", grace_s=60)
    killed = await master.status("t", pb.TASK_KILLED)
    assert (agent.sandbox("t") / "polite").read_text() == "said goodbye"
    assert master.states("t") == ["STARTING", "RUNNING", "KILLING", "KILLED"]
    assert killed.exit_status.signal == signal.SIGTERM
    assert not processes_of("t")


async def test_whole_process_group_is_killed_after_the_grace_period(master, agent):
    master.framework = framework_info(CAPABILITY.TASK_KILLING_STATE, user=USER)
    master.run(shell_started(RUDE))
    await master.status("t", pb.TASK_RUNNING)
    await eventually((agent.sandbox("t") / "ready").exists)
    began = asyncio.get_running_loop().time()
    master.kill("t", grace_s=1)
    await master.status("t", pb.TASK_KILLING)
    await master.status("t", pb.TASK_KILLED)
    assert asyncio.get_running_loop().time() - began >= 1
    assert not processes_of("t")


async def test_task_exceeding_max_completion_time_is_killed_and_fails(master, agent):
    limit = pb.DurationInfo(nanoseconds=200_000_000)
    master.run(command("t", "trap '' TERM; sleep 1000", max_completion_time=limit))
    failed = await master.status("t", pb.TASK_FAILED)
    assert failed.reason == pb.TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED
    assert not processes_of("t")


async def test_a_removed_framework_leaves_no_process(master, agent):
    master.run(command("t", "sleep 1000 & sleep 1000"))
    await master.status("t", pb.TASK_RUNNING)
    order = Event.ShutdownFramework(framework_id=master.framework.id)
    master.send(Event(type=Event.SHUTDOWN_FRAMEWORK, shutdown_framework=order))
    settled = await master.status("t", pb.TASK_KILLED)
    assert not settled.HasField("uuid")
    assert not processes_of("t")


# ---- The end of the agent -----------------------------------------------------------


async def test_sigterm_makes_the_agent_kill_its_tasks_and_unregister(master, tmp_path):
    async with running_agent(master, tmp_path / "agent") as agent:
        master.run(command("a", "sleep 1000"), command("b", "(setsid sleep 1000 &) ; sleep 1000"))
        for name in ("a", "b"):
            await master.status(name, pb.TASK_RUNNING)
        agent.process.send_signal(signal.SIGTERM)
        assert await agent.ended() == 0
    for name in ("a", "b"):
        await master.status(name, pb.TASK_KILLED)
        assert not processes_of(name)
    assert master.calls[-1].type == agent_pb2.Call.UNREGISTER


async def test_second_sigterm_stops_the_agent_without_the_grace_period(master, tmp_path):
    flags = ("--executor-shutdown-grace-period", "60s")
    async with running_agent(master, tmp_path / "agent", *flags) as agent:
        master.run(command("t", "trap '' TERM; echo up; sleep 1000"))
        await master.status("t", pb.TASK_RUNNING)
        await eventually(lambda: agent.output("t") == "up\n")
        agent.process.send_signal(signal.SIGTERM)
        await eventually(lambda: "agent stopping" in agent.log.read_text())
        agent.process.send_signal(signal.SIGTERM)
        assert await agent.ended() == 0
    assert not processes_of("t")


async def test_sigkill_of_the_agent_also_kills_its_tasks_and_warden(master, tmp_path):
    async with running_agent(master, tmp_path / "agent") as agent:
        master.run(command("t", "(setsid sleep 1000 &); sleep 1000"))
        running = await master.status("t", pb.TASK_RUNNING)
        (warden,) = children_of(agent.pid)
        await eventually(lambda: len(processes_of("t")) == 3)
        agent.process.kill()
        await agent.ended()
        await until_gone(running.container_status.executor_pid)
        await until_gone(warden)
        assert not processes_of("t")


# ---- The loss of the warden -----------------------------------------------------------


async def test_running_tasks_survive_a_warden_crash_and_new_tasks_start(master, agent):
    master.run(
        command("runs", "while [ ! -e go ]; do sleep 0.05; done; exit 7"),
        command("killed", "sleep 1000 & sleep 1000"),
    )
    pids = [
        (await master.status(name, pb.TASK_RUNNING)).container_status.executor_pid
        for name in ("runs", "killed")
    ]
    (warden,) = children_of(agent.pid)
    signal_to(warden)
    master.run(command("new", "exit 0"))
    await master.status("new", pb.TASK_FINISHED)
    assert set(pids) < set(children_of(agent.pid))
    master.kill("killed")
    await master.status("killed", pb.TASK_KILLED)
    assert not processes_of("killed")
    (agent.sandbox("runs") / "go").touch()
    ended = await master.status("runs", pb.TASK_FAILED)
    # The exit status is known because the task was reparented to the agent.
    assert ended.exit_status.exit_code == 7
    await eventually(lambda: len(children_of(agent.pid)) == 1)


async def test_warden_is_replaced_after_each_of_repeated_crashes(master, agent):
    for number in range(4):
        (warden,) = children_of(agent.pid)
        signal_to(warden)
        master.run(command(f"t{number}", "exit 0"))
        await master.status(f"t{number}", pb.TASK_FINISHED)


def signal_to(pid: int) -> None:
    import os

    os.kill(pid, signal.SIGKILL)
