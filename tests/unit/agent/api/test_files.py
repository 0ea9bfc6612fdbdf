"""Following a file whose task has not arrived yet."""

import asyncio

import pytest

from agent.api import files
from agent.api.files import UNKNOWN_TASK_POLLS, FileService
from agent.core.state.records import SandboxLocation
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from mesos_py.errors import NotFound
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

SANDBOX = ("agents", "A1", "frameworks", "F", "executors", "t", "runs", "c1")
REQUEST = agent_pb2.ReadLogRequest(
    framework_id=pb.FrameworkID(value="F"),
    task_id=pb.TaskID(value="t"),
    path="stdout",
    follow=True,
)


@pytest.fixture
async def stalls(monkeypatch):
    """Simulate a one-minute stall of the whole machine between polls."""
    loop = asyncio.get_running_loop()
    began, looks = loop.time(), []

    async def stood_still(changed, timeout_s):
        looks.append(timeout_s)
        await asyncio.sleep(0)

    monkeypatch.setattr(files, "_wait_for_change", stood_still)
    monkeypatch.setattr(loop, "time", lambda: began + 60 * len(looks))
    return looks


def service(tmp_path, find):
    removals = Removals(tmp_path / "removed")
    return FileService(str(tmp_path), lambda: "A1", find, removals, lambda *_: RotationState())


async def read(made):
    return b"".join([chunk.data async for chunk in made._read(REQUEST)])


@pytest.mark.parametrize("late", [1, 3])
async def test_log_follow_waits_for_a_late_task_even_if_the_machine_stalls(tmp_path, stalls, late):
    sandbox = tmp_path.joinpath(*SANDBOX)
    ended = SandboxLocation(SANDBOX, started=True, ended=True)

    def find(_):
        if len(stalls) < late:
            return None
        sandbox.mkdir(parents=True, exist_ok=True)
        (sandbox / "stdout").write_text("x")
        return ended

    assert await read(service(tmp_path, find)) == b"x"


async def test_log_follow_raises_not_found_if_the_task_never_arrives(tmp_path, stalls):
    with pytest.raises(NotFound):
        await read(service(tmp_path, lambda _: None))
    assert len(stalls) == UNKNOWN_TASK_POLLS - 1
