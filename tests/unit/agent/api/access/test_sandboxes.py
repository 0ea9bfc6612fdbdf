"""Who may read a sandbox, the agent's log and its history, and who may write to a task's stdin."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from agent.api.access.sandboxes import may_read
from agent.api.files import NAMES_SANDBOX, FileService
from agent.api.history import HistoryService
from agent.api.stdin import InputService
from agent.api.virtual_files import OWN_LOG, VirtualFiles
from agent.sandboxes.logfile import RotationState
from mesos_py.errors import Forbidden, NotFound
from mesos_py.http.log_file import OwnLog
from mesos_py.security import tokens
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_pb2, history_pb2
from mesos_py.v1.transfer_pb2 import InputRequest
from tests.kit.denials import caller_without, deny, denying
from tests.kit.http.raw_http import connected, request

pytestmark = pytest.mark.long

ACCESS = Action.ACCESS_SANDBOXES


@pytest.fixture
def files(agent):
    service = FileService(
        *(str(agent.work_dir), lambda: "A1", agent.world.core.find_task, agent.removals),
        *(lambda *_: RotationState(), agent.logins),
    )
    yield service
    service.close()


def log_request(task="live-task", **fields):
    ids = {"framework_id": {"value": "F1"}, "task_id": {"value": task}}
    return agent_pb2.ReadLogRequest(**ids, **fields)


async def read_log(files, context, **fields):
    chunks = files.ReadLog(log_request(path="stdout", **fields), context)
    return b"".join([chunk.data async for chunk in chunks])


async def list_files(files, context, **fields):
    return await files.ListFiles(log_request(**fields), context)


async def read_output(files, context, task="live-task", **fields):
    cursors = [{"task_id": task, "path": "stdout"}]
    asked = agent_pb2.OutputRequest(framework_id={"value": "F1"}, cursors=cursors, **fields)
    return await files.ReadOutput(asked, context)


READERS = [read_log, list_files, read_output]


@pytest.mark.parametrize("read", READERS)
async def test_grpc_read_needs_access_sandboxes_and_hides_invisible_tasks(agent, files, read):
    deny(agent.guard, ACCESS, on=["bob"])
    assert await read(files, agent.context())
    deny(agent.guard, ACCESS, on=["ann"])
    with pytest.raises(Forbidden):
        await read(files, agent.context())
    deny(agent.guard, ACCESS, Action.VIEW_TASKS, on=["ann"])
    for task in ("live-task", "unknown"):
        with pytest.raises(NotFound, match="no sandbox"):
            await read(files, agent.context(), task=task)


@pytest.mark.parametrize("read", READERS)
async def test_master_reads_only_the_sandboxes_of_the_users_that_it_names(agent, files, read):
    assert await read(files, agent.context("master"), only_users=["ann"])
    with pytest.raises(Forbidden, match="only_users"):
        await read(files, agent.context("master"), only_users=["bob"])


async def test_output_of_another_user_is_denied_even_if_it_has_no_file(agent, files):
    with pytest.raises(Forbidden):
        await read_output(files, agent.context("master"), "queued-task", only_users=["bob"])


async def test_file_that_is_private_to_another_user_needs_access_to_that_user(
    agent, files, monkeypatch
):
    # Creating a file of another user would need root.
    status = (agent.sandbox / "stdout").stat()
    monkeypatch.setattr("agent.api.access.sandboxes._inspect", lambda *_: (0, status))
    deny(agent.guard, ACCESS, on=["bob"])
    assert await read_log(files, agent.context()) == b"secret-output"
    deny(agent.guard, ACCESS, on=["root"])
    with pytest.raises(Forbidden, match="'root'"):
        await read_log(files, agent.context())


async def test_executor_cannot_read_sandboxes(agent, files):
    with pytest.raises(Forbidden, match="own nested containers only"):
        await list_files(files, agent.context("executor"))


async def test_only_an_unrestricted_caller_may_name_a_sandbox_and_its_user(agent, files):
    named = {"agent_id": "A1", "executor_id": "live-task", "container_id": agent.root}
    assert await list_files(files, agent.context("master", NAMES_SANDBOX), sandbox=named)
    deny(agent.guard, ACCESS, on=["bob"])
    for context in (agent.context("", NAMES_SANDBOX), agent.context("master")):
        with pytest.raises(Forbidden, match="only masters set sandbox"):
            await list_files(files, context, sandbox=named)


async def test_restricted_caller_does_not_learn_that_a_sandbox_was_removed(agent, files):
    agent.removals.of_executor = lambda *_: Mock(at_wall_s=1e9)
    with pytest.raises(NotFound, match="was removed"):
        await list_files(files, agent.context(), task="forgotten")
    deny(agent.guard, ACCESS, on=["bob"])
    with pytest.raises(NotFound, match="no sandbox"):
        await list_files(files, agent.context(), task="forgotten")


def urls(agent):
    virtual = "/frameworks/F1/executors/live-task/runs/latest/stdout"
    return f"/files/F1/live-task/{agent.root}/stdout", f"/files/download?path={virtual}"


@pytest.mark.parametrize("route", [0, 1])
async def test_http_read_needs_access_sandboxes_and_hides_invisible_tasks(agent, route):
    url = urls(agent)[route]
    deny(agent.guard, ACCESS, on=["bob"])
    assert await agent.get(url) == (200, "secret-output")
    deny(agent.guard, ACCESS, on=["ann"])
    status, text = await agent.get(url)
    assert (status, "access_sandboxes[0]" in text) == (403, True)
    deny(agent.guard, ACCESS, Action.VIEW_TASKS, on=["ann"])
    assert (await agent.get(url))[0] == 404


async def test_token_opens_only_a_sandbox_that_lists_it(agent):
    deny(agent.guard, ACCESS)
    (agent.sandbox / tokens.SANDBOX_READERS).write_text(tokens.digest_of("listed").hex())
    assert (await agent.get(urls(agent)[0], Authorization="Bearer listed"))[0] == 200
    assert (await agent.get(urls(agent)[0], Authorization="Bearer other"))[0] in (401, 403)


async def test_followed_file_is_cut_off_when_the_permission_is_withdrawn(agent):
    async with connected(agent.http.port) as client:
        await client.send(request("GET", f"{urls(agent)[0]}?follow=1"))
        assert (await client.head()).status == 200
        deny(agent.guard, ACCESS, on=["ann"])
        # A stream that was not cut off now ends normally.
        agent.http.sandboxes.close()
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await client.reader.readuntil(b"0\r\n\r\n")


@pytest.mark.parametrize("restricted", [(), (ACCESS,)])
def test_open_read_keeps_depending_on_access_sandboxes(restricted):
    caller = caller_without(*restricted, on=["bob"])
    allowed = may_read(caller)
    assert allowed is None or allowed("ann")
    caller.recheck()
    caller.policy.authorizer = denying(ACCESS, on=["ann"])
    with pytest.raises(Forbidden):
        caller.recheck()


async def test_agents_log_needs_access_mesos_logs_for_as_long_as_it_is_open(tmp_path):
    with (tmp_path / "log").open("w") as log:
        files = VirtualFiles("", lambda: "A1", Mock(), OwnLog(OWN_LOG, log.fileno()))
        with pytest.raises(Forbidden):
            await files.open_path(OWN_LOG, caller_without(Action.ACCESS_MESOS_LOGS))
        with contextlib.closing(await files.open_path(OWN_LOG, caller := caller_without())):
            caller.policy.authorizer = denying(Action.ACCESS_MESOS_LOGS)
            with pytest.raises(Forbidden):
                caller.recheck()


@pytest.mark.parametrize(
    ("action", "only_for_details"),
    [
        (Action.VIEW_FRAMEWORKS, False),
        (Action.VIEW_TASKS, False),
        (Action.VIEW_EXECUTORS, False),
        (Action.VIEW_CONTAINERS, True),
        (ACCESS, True),
    ],
)
async def test_history_needs_each_permission_for_every_user(agent, action, only_for_details):
    stored = AsyncMock(**{"details.return_value": history_pb2.TaskDetails()})
    service = HistoryService(stored, agent.state, agent.logins)
    page, details = history_pb2.AgentQuery(), history_pb2.AgentQuery(details_of={})
    assert (await service.ReadHistory(details, agent.context())).HasField("details")
    with pytest.raises(Forbidden):
        await service.ReadHistory(page, agent.context("executor"))
    deny(agent.guard, action, on=["bob"])
    with pytest.raises(Forbidden, match=action):
        await service.ReadHistory(details, agent.context())
    with contextlib.nullcontext() if only_for_details else pytest.raises(Forbidden):
        await service.ReadHistory(page, agent.context())


async def test_stdin_accepts_only_unrestricted_callers_and_the_users_that_they_name(agent):
    class Writer(set):
        write = AsyncMock(return_value=Mock(received=1, closed=True))

    service = InputService(agent.world.core.find_task, [Writer({agent.root})], Mock(), agent.logins)

    def write(login, *users):
        given = InputRequest(framework_id="F1", task_id="live-task", data=b"x", only_users=users)
        return service.WriteInput(given, agent.context(login))

    for login, user in (("executor", "ann"), ("master", "bob")):
        with pytest.raises(Forbidden):
            await write(login, user)
    deny(agent.guard, Action.ATTACH_CONTAINERS_INPUT, on=["bob"])
    with pytest.raises(Forbidden, match="through the master"):
        await write("")
    Writer.write.assert_not_called()
    assert (await write("master", "ann")).received == 1


async def test_grpc_call_is_interrupted_when_a_permission_that_it_holds_is_withdrawn(agent):
    async def stream():
        with agent.logins.grpc(agent.context()) as caller:
            caller.hold(ACCESS, "ann")
            deny(agent.guard, ACCESS, on=["ann"])
            await asyncio.sleep(0)

    with pytest.raises(Forbidden):
        await asyncio.create_task(stream())
