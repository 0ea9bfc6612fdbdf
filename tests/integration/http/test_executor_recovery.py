"""An Apache Mesos executor process: its environment and its recovery from agent restarts."""

from __future__ import annotations

import json
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import FRAMEWORK, executor_info, for_executor
from tests.kit.agent.fake_master import FakeMaster, eventually, processes_of
from tests.kit.agent.host import Host, distinct_states
from tests.kit.http.executor import HttpExecutor

PROGRAM = Path(__file__).parents[2] / "kit/http/plain_http_executor.py"
ARGUMENTS = [sys.executable, "-IS", str(PROGRAM)]
EXECUTOR = executor_info(
    command=pb.CommandInfo(
        shell=False,
        value=sys.executable,
        arguments=ARGUMENTS,
        environment=pb.Environment(variables=[pb.Environment.Variable(name="OWN", value="x")]),
    )
)


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        made.framework.checkpoint = True
        yield made


@pytest.fixture
async def host(master: FakeMaster, tmp_path: Path) -> AsyncIterator[Host]:
    made = Host(master, tmp_path / "agent")
    try:
        yield made
    finally:
        await made.close()


def port_of(master: FakeMaster) -> int:
    return master.registrations[-1].agent_info.http_port


def run(master: FakeMaster, task_id: str, data: bytes = b"hold", **more: Any) -> None:
    agent_id = pb.AgentID(value="A1")
    master.run(for_executor(task_id, EXECUTOR, data=data, agent_id=agent_id, **more))


async def test_executor_gets_the_same_environment_variables_as_on_mesos(master, host):
    agent = await host.start()
    run(master, "a", b"finish")
    await master.status("a", pb.TASK_FINISHED)
    first, second = agent.output("ex").splitlines()[:2]
    found, sandbox = json.loads(first), str(agent.sandbox("ex"))
    assert all(found.pop(name) for name in ("HOME", "USER", "LOGNAME", "TMPDIR"))
    # Mesos sets this variable too if it authenticates executors.
    assert found.pop("MESOS_EXECUTOR_AUTHENTICATION_TOKEN")
    # Ignore the variable that Python adds and those specific to mesos-py.
    for name in ("LC_CTYPE", "MESOS_PY_FILES_URL", "MESOS_PY_EXECUTOR_ENDPOINT"):
        found.pop(name, None)
    assert found == {
        "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "OWN": "x",
        "LIBPROCESS_PORT": "0",
        "MESOS_AGENT_ENDPOINT": f"127.0.0.1:{port_of(master)}",
        "MESOS_AGENT_ID": "A1",
        "MESOS_ALLOCATION_ROLE": "*",
        "MESOS_CHECKPOINT": "1",
        "MESOS_CONTAINER_ID": agent.sandbox("ex").name,
        "MESOS_DIRECTORY": sandbox,
        "MESOS_EXECUTOR_ID": "ex",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD": "5secs",
        "MESOS_FRAMEWORK_ID": FRAMEWORK,
        "MESOS_HTTP_COMMAND_EXECUTOR": "0",
        "MESOS_RECOVERY_TIMEOUT": "15mins",
        "MESOS_SANDBOX": sandbox,
        "MESOS_SLAVE_ID": "A1",
        "MESOS_SLAVE_PID": f"slave(1)@127.0.0.1:{port_of(master)}",
        "MESOS_SUBSCRIPTION_BACKOFF_MAX": "2secs",
    }
    # The executor runs in its sandbox, with its own session and process group.
    assert second.split() == [sandbox, "True", "True"]


@pytest.mark.parametrize("how", ["kill", "leave"])
async def test_executor_resubscribes_after_an_agent_restart(master, host, how):
    await host.start()
    run(master, "a")
    running = await master.status("a", pb.TASK_RUNNING)
    port = port_of(master)
    await getattr(host, how)()
    agent = await host.start()
    assert port_of(master) == port
    await eventually(lambda: agent.output("ex").count("SUBSCRIBED") == 2)
    run(master, "b", b"finish")
    await master.status("b", pb.TASK_FINISHED)
    assert running.container_status.executor_pid in processes_of("ex")
    assert agent.output("ex").count("LAUNCH") == 2
    assert distinct_states(master, "a") == ["RUNNING"]
    master.kill("a")
    await master.status("a", pb.TASK_KILLED)


async def test_executor_updates_get_403_after_an_agent_restart_until_resubscription(
    master, host, tmp_path
):
    """Use a placeholder executor process, so that only the test can resubscribe."""
    agent = await host.start()
    silent = executor_info(command=pb.CommandInfo(value="echo here; exec sleep 1000"))
    master.run(for_executor("a", silent, agent_id=pb.AgentID(value="A1")))
    await eventually(lambda: agent.output("ex"))
    async with HttpExecutor(port_of(master)) as executor:
        await executor.subscribe()
        await executor.event("SUBSCRIBED")
        await executor.event("LAUNCH")
        status = executor.status("a", "TASK_RUNNING")
        assert (await executor.call("UPDATE", update={"status": status})).status == 202
        await executor.event("ACKNOWLEDGED")
    await master.status("a", pb.TASK_RUNNING)
    await host.kill()
    await host.start("--executor-reregistration-timeout", "100s")
    async with HttpExecutor(port_of(master)) as executor:
        late = executor.status("a", "TASK_RUNNING", message="meanwhile")
        assert (await executor.call("UPDATE", update={"status": late})).status == 403
        # Both may be unacknowledged, but the agent has already checkpointed one.
        await executor.subscribe(
            unacknowledged_updates=[{"status": each} for each in (status, late)]
        )
        await executor.event("SUBSCRIBED")
        for each in (status, late):
            assert (await executor.event("ACKNOWLEDGED"))["uuid"] == each["uuid"]
        await master.until(lambda: any(u.message == "meanwhile" for u in master.updates("a")))
        assert (await executor.update("a", "TASK_FINISHED")).status == 202
        await master.status("a", pb.TASK_FINISHED)
    assert distinct_states(master, "a") == ["RUNNING", "RUNNING", "FINISHED"]


async def test_executor_that_does_not_resubscribe_in_time_is_killed(master, host):
    agent = await host.start()
    silent = executor_info(command=pb.CommandInfo(value="echo here; exec sleep 1000"))
    master.run(for_executor("a", silent, agent_id=pb.AgentID(value="A1")))
    await eventually(lambda: agent.output("ex"))
    async with HttpExecutor(port_of(master)) as executor:
        await executor.subscribe()
        await executor.event("SUBSCRIBED")
        await executor.event("LAUNCH")
        assert (await executor.update("a", "TASK_RUNNING")).status == 202
        await master.status("a", pb.TASK_RUNNING)
    await host.kill()
    await host.start("--executor-reregistration-timeout", "100ms")
    lost = await master.status("a", pb.TASK_LOST)
    assert lost.reason == pb.TaskStatus.REASON_EXECUTOR_REREGISTRATION_TIMEOUT
    # If it exited before the agent re-registered, the registration omits it instead.
    if (await master.registered(2)).executors:
        await master.call(agent_pb2.Call.EXECUTOR_EXITED)
    assert not processes_of("ex")


async def test_executor_without_checkpointing_exits_when_the_agent_dies(master, host):
    master.framework.checkpoint = False
    agent = await host.start()
    run(master, "a")
    await master.status("a", pb.TASK_RUNNING)
    assert '"MESOS_CHECKPOINT": "0"' in agent.output("ex")
    await host.kill()
    await eventually(lambda: not processes_of("ex"))
    assert agent.sandbox("ex").is_dir()
