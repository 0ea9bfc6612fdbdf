"""What the master relays to a task's agent, and for how long."""

import asyncio
import contextlib
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from master.api.operator import log_proxy
from master.api.operator.log_proxy import LogRelay, readable_users
from master.history.reader import HistoryReader
from master.uploads.flags import UploadFlags
from master.uploads.service import UploadService
from mesos_py.errors import Forbidden, NotFound, Unavailable
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_pb2, history_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.transfer_pb2 import GetUploadRequest, InputRequest, PutUploadRequest
from tests.kit.denials import caller_without, check_filtering, deny, denying
from tests.kit.http.raw_http import connected, request
from tests.kit.master.secured import SecuredWorld

pytestmark = pytest.mark.long

ACCESS, INPUT = Action.ACCESS_SANDBOXES, Action.ATTACH_CONTAINERS_INPUT


@pytest.fixture(autouse=True)
def relayed(monkeypatch):
    """Replace the calls to agents. Each returns the users that the master restricted it to."""

    async def users(*arguments, **_):
        return list(arguments[-1].only_users)

    monkeypatch.setattr(LogRelay, "list_files", users)
    monkeypatch.setattr(LogRelay, "read_output", users)
    monkeypatch.setattr(
        log_proxy.agent_pb2_grpc, "AgentInputStub", lambda _: Mock(WriteInput=users)
    )
    monkeypatch.setattr("master.api.operator.agent_client.AgentChannels.channel_for", Mock())


def list_files(scene, caller, task="live-task"):
    return scene.operator.sandboxes.list_files(agent_pb2.ReadLogRequest(**scene.ids(task)), caller)


def read_output(scene, caller):
    ids = {"framework_id": {"value": scene.framework.id}, "cursors": [{"task_id": "live-task"}]}
    return scene.operator.sandboxes.read_output(agent_pb2.OutputRequest(**ids), caller)


def write_input(scene, caller):
    ids = {"framework_id": scene.framework.id, "task_id": "live-task", "agent_id": scene.agent.id}
    return scene.operator.sandboxes.write_input(InputRequest(**ids), caller)


@pytest.mark.parametrize(
    ("send", "action"), [(list_files, ACCESS), (read_output, ACCESS), (write_input, INPUT)]
)
async def test_relay_is_limited_to_the_allowed_users_until_it_ends(scene, send, action):
    with pytest.raises(Forbidden, match=action):
        await send(scene, caller_without(action, on=["nobody"]))
    for caller, users in ((caller_without(), []), (caller_without(action, on=["bob"]), ["nobody"])):
        assert await send(scene, caller) == users
        caller.recheck()
        caller.policy.authorizer = denying(action, on=["nobody"])
        with pytest.raises(Forbidden):
            caller.recheck()


async def test_sandbox_of_a_task_in_the_history_needs_access_sandboxes(scene, monkeypatch):
    stored = pb.Task(user="ann"), scene.agent.id
    monkeypatch.setattr(HistoryReader, "find", AsyncMock(return_value=stored))
    assert await list_files(scene, caller_without(ACCESS, on=["bob"]), "old-task") == ["ann"]
    with pytest.raises(Forbidden, match=ACCESS):
        await list_files(scene, caller_without(ACCESS, on=["ann"]), "old-task")


@pytest.mark.parametrize(("principal", "actions"), [("ann", []), ("eve", [INPUT])])
async def test_input_to_another_principals_task_is_audited(scene, principal, actions):
    scene.cluster.frameworks[scene.framework.id].info.principal = "ann"
    caller, records = caller_without(principal=principal), []
    caller.policy.audit = records.append
    await write_input(scene, caller)
    assert [each["action"] for each in records] == actions


def test_only_its_owner_learns_that_a_framework_may_return_after_a_failover():
    world = SecuredWorld()
    framework = world.login("ann").framework(failover_timeout=60)
    leader = world.next_leader()
    for principal, error in (("ann", Unavailable), ("bob", NotFound)):
        with pytest.raises(error):
            readable_users(leader.cluster, leader.caller(principal), framework.id, [])


async def test_console_shows_a_command_and_usage_only_with_their_permissions(scene, monkeypatch):
    details = history_pb2.TaskDetails(command={"words": ["secret-command"], "shell": True})
    monkeypatch.setattr(LogRelay, "details", AsyncMock(return_value=details))
    url = f"/ui/api/task-details?framework={scene.framework.id}&task=live-task"
    needs = {"secret-command": [Action.VIEW_EXECUTORS], "cpu_seconds": [Action.VIEW_CONTAINERS]}
    await check_filtering(scene.guard, lambda: scene.get(url), needs)


async def test_download_is_cut_off_when_the_permission_is_withdrawn(scene, monkeypatch):
    resumed = asyncio.Event()

    async def read(_, cluster, sandbox, asked):
        yield agent_pb2.LogChunk(data=b"first")
        if asked.path and started:
            await resumed.wait()

    started = False
    monkeypatch.setattr(LogRelay, "read", read)
    query = f"framework={scene.framework.id}&task=live-task&path=stdout"
    ticket = json.loads((await scene.get(f"/ui/api/download?{query}"))[1])["ticket"]
    started = True
    async with connected(scene.master.server.port) as client:
        await client.send(request("GET", f"/ui/download?ticket={ticket}"))
        assert (await client.head()).status == 200
        deny(scene.guard, ACCESS)
        resumed.set()
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await client.reader.readuntil(b"0\r\n\r\n")


async def test_upload_needs_run_tasks_and_only_agents_may_fetch_it(monkeypatch):
    store = Mock(limits=UploadFlags(), **{"read.return_value": SimpleNamespace(size=0)})
    service, agent = UploadService(store), caller_without()
    try:
        await service.put(
            PutUploadRequest(user="ann"), caller_without(Action.RUN_TASKS, on=["bob"])
        )
        with pytest.raises(Forbidden):
            await service.put(PutUploadRequest(user="ann"), caller_without(Action.RUN_TASKS))
        with pytest.raises(Forbidden):
            await anext(service.get(GetUploadRequest(), caller_without(Action.REGISTER_AGENTS)))
        assert [each async for each in service.get(GetUploadRequest(), agent)]
    finally:
        service.close()
    agent.policy.authorizer = denying(Action.REGISTER_AGENTS)
    with pytest.raises(Forbidden):
        agent.recheck()


async def test_client_reads_an_upload_only_if_it_may_run_tasks_as_its_user():
    store = Mock(limits=UploadFlags(), **{"read.return_value": SimpleNamespace(size=0)})
    caller = caller_without(Action.RUN_TASKS, on=["bob"])
    with contextlib.closing(UploadService(store)) as service:
        assert (await service.read_chunk(GetUploadRequest(user="ann"), caller)).size == 0
        with pytest.raises(Forbidden):
            await service.read_chunk(GetUploadRequest(user="bob"), caller)
