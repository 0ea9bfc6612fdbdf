"""The TMPDIR of tasks on a real agent."""

import stat
import tempfile
from pathlib import Path

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import FakeMaster, eventually, running_agent

SCRIPT = "mktemp; until [ -e stop ]; do sleep 0.05; done"
MAX_CHARS = 37


@pytest.fixture
def work():
    """Yield a long work directory that every user can enter."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name, "long" * 30)


async def temporary_file(sandbox):
    await eventually((sandbox / "stdout").read_text)
    file = Path((sandbox / "stdout").read_text().strip())
    assert len(str(file.parent)) <= MAX_CHARS
    assert stat.S_IMODE(file.parent.stat().st_mode) == 0o700
    return file


async def test_tmpdir_is_private_survives_a_restart_and_goes_with_its_task(work):
    async with FakeMaster() as master:
        master.framework.checkpoint = True
        async with running_agent(master, work, "--tasks-on-exit=keep") as agent:
            own = command("own", "test $TMPDIR = /elsewhere")
            own.command.environment.variables.add(name="TMPDIR", value="/elsewhere")
            master.run(own, command("a", SCRIPT), command("b", SCRIPT))
            await master.status("own", pb.TASK_FINISHED)
            files = {}
            for name in "ab":
                await master.status(name, pb.TASK_RUNNING)
                files[name] = await temporary_file(agent.sandbox(name))
        (agent.sandbox("a") / "stop").touch()
        async with running_agent(master, work):
            await master.status("a", pb.TASK_FINISHED)
            await eventually(lambda: not files["a"].parent.exists())
            assert files["b"].exists()
            (agent.sandbox("b") / "stop").touch()
            await master.status("b", pb.TASK_FINISHED)
            await eventually(lambda: not files["b"].parent.exists())
    assert not files["b"].parents[2].exists()


@pytest.mark.needs("root")
@pytest.mark.extended
async def test_group_member_shares_its_own_tmpdir_only_with_its_check(work):
    executor = pb.ExecutorInfo(type=pb.ExecutorInfo.DEFAULT, executor_id={"value": "ex"})
    users, files = ("nobody", "daemon"), []
    tasks = [
        command(x, command=pb.CommandInfo(value=SCRIPT, user=x), executor=executor) for x in users
    ]
    check = tasks[0].health_check
    check.type, check.delay_seconds = pb.HealthCheck.COMMAND, 0
    check.command.value = "touch ${TMPDIR:?}/checked"
    async with FakeMaster() as master, running_agent(master, work) as agent:
        master.run_group(*tasks)
        for user in users:
            await master.status(user, pb.TASK_RUNNING)
            files.append(await temporary_file(agent.sandbox("ex") / "tasks" / user))
            assert files[-1].parent.owner() == user
        await eventually(files[0].with_name("checked").exists)
        (agent.sandbox("ex") / "tasks/nobody/stop").touch()
        await eventually(lambda: not files[0].parent.exists())
        assert files[1].exists()
