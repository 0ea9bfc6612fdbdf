"""What a real agent reports about a task's environment, and when it deletes the environment."""

import platform
import shutil
import sys

import pytest

from mesos_py.builders.tasks import command_info
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import FakeMaster
from tests.kit.agent.host import Host
from tests.kit.projects import make_project, write

VERSIONS = pb.VenvVersions(python=platform.python_version(), packages=["dep==1"])
TERMINAL = pb.ContainerInfo(type=pb.ContainerInfo.MESOS, tty_info=pb.TTYInfo())


@pytest.fixture
async def master():
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def host(master, tmp_path):
    made = Host(master, tmp_path / "agent")
    try:
        yield made
    finally:
        await made.close()


@pytest.fixture
def task(tmp_path):
    """Return a function that creates the task "t", which runs in a project's environment."""

    def create(value, python=sys.executable, **info):
        root = make_project(tmp_path / "study", file="requirements.txt")
        archive = shutil.make_archive(str(tmp_path / "study"), "gztar", root)
        given = command_info(
            value, uris=[archive], env={"UV_OFFLINE": "1", "UV_PYTHON": str(python)}
        )
        return command("t", command=given, venv=True, **info)

    return create


def waiting_for(path):
    return f"while [ ! -e {path} ]; do sleep 0.02; done"


def reported(master):
    return [each.venv_versions for each in master.updates("t") if each.HasField("venv_versions")]


@pytest.mark.parametrize("container", [None, TERMINAL], ids=["plain", "terminal"])
async def test_versions_are_reported_while_the_task_runs_and_after_a_restart(
    master, host, task, tmp_path, container
):
    await host.start()
    master.run(task(waiting_for(tmp_path / "go"), container=container))
    await master.until(lambda: reported(master))
    await master.status("t", pb.TASK_RUNNING)
    await host.kill()
    agent = await host.start()
    assert master.registrations[-1].tasks[0].statuses[0].venv_versions == VERSIONS
    (agent.sandbox("t") / ".venv/mesos-py-versions").write_text("3.1\nedited==1\n")
    (tmp_path / "go").touch()
    assert (await master.status("t", pb.TASK_FINISHED)).venv_versions == VERSIONS
    assert not (agent.sandbox("t") / ".venv").exists()


async def test_build_on_a_terminal_that_outlives_the_agent_is_reported(
    master, host, task, tmp_path
):
    await host.start()
    # The interpreter, and with it the build, waits for the test.
    python = (
        write(
            tmp_path,
            {"python": f'#!/bin/sh\n{waiting_for(tmp_path / "go")}; exec {sys.executable} "$@"'},
        )
        / "python"
    )
    python.chmod(0o755)
    master.run(task("sleep 1000", python, container=TERMINAL))
    await master.status("t", pb.TASK_RUNNING)
    await host.kill()
    await host.start()
    assert not reported(master)
    (tmp_path / "go").touch()
    await master.until(lambda: reported(master) == [VERSIONS])


async def test_pinned_task_reports_no_versions(master, host, task):
    agent = await host.start()
    master.run(task("study", venv_versions=VERSIONS))
    await master.status("t", pb.TASK_FINISHED)
    assert (agent.output("t"), reported(master)) == ("first 1\n", [])
