"""Who may open a stream to a task, and which ports count as the task's."""

import asyncio
import contextlib
import os
import socket
import subprocess
from unittest.mock import Mock

import aiohttp
import pytest

from agent.api.access.calls import PORT_ACTIONS, authorize_stream
from agent.api.streams import routes
from agent.api.streams.ports import Ports
from agent.api.streams.terminals import Terminals
from mesos_py.errors import Forbidden
from mesos_py.model.streams import ATTACHABLE, PORT_PATH, TERMINAL_PATH
from mesos_py.model.task_input import STDIN_LABEL
from mesos_py.security.authorization.actions import Action
from mesos_py.streams import tunnel
from tests.kit.denials import caller_without, deny, denying

pytestmark = pytest.mark.long

EXEC = Action.LAUNCH_NESTED_CONTAINER_SESSIONS_UNDER_PARENT_WITH_USER


@pytest.fixture
def listening(agent):
    """Return a listening socket that a process of `live-task` holds too."""
    agent.http.streams.open(agent.state, Terminals(agent.state, Mock(), Mock()), Ports())
    agent.state.tasks["F1", "live-task"].info.labels.labels.add(key=STDIN_LABEL, value=ATTACHABLE)
    with socket.create_server(("127.0.0.1", 0)) as made:
        made.setblocking(False)
        with subprocess.Popen(["sleep", "600"], stdin=made, start_new_session=True) as holder:
            agent.state.containers[agent.root].pid = holder.pid
            yield made
            holder.kill()


def target(agent, listening, path=PORT_PATH):
    return f"{path}?container_id={agent.root}&port={listening.getsockname()[1]}"


@contextlib.asynccontextmanager
async def forwarded(agent, listening):
    """Yield the client's and the task's end of a forwarded connection."""
    loop = asyncio.get_running_loop()

    async def forward(local):
        url = f"http://127.0.0.1:{agent.http.port}{target(agent, listening)}"
        with local:
            async with aiohttp.ClientSession() as http, http.ws_connect(url) as link:
                await tunnel.carry(link, local)

    with socket.create_connection(listening.getsockname()) as client:
        client.setblocking(False)
        forwarding = asyncio.create_task(forward((await loop.sock_accept(listening))[0]))
        with (await loop.sock_accept(listening))[0] as server:
            client.send(b"x")
            assert await loop.sock_recv(server, 1) == b"x"
            yield client, server
    async with asyncio.timeout(60):
        await forwarding


async def read_all(connection):
    data = bytearray()
    async with asyncio.timeout(60):
        while piece := await asyncio.get_running_loop().sock_recv(connection, 1 << 20):
            data += piece
    return data


@pytest.mark.parametrize(
    ("path", "action"),
    [
        (PORT_PATH, EXEC),
        (TERMINAL_PATH, Action.ATTACH_CONTAINERS_INPUT),
        (TERMINAL_PATH, Action.ATTACH_CONTAINERS_OUTPUT),
    ],
)
async def test_stream_needs_its_permission_and_is_closed_to_web_pages(
    agent, listening, path, action
):
    url = target(agent, listening, path)
    assert await agent.get(url) == (200, "")
    assert (await agent.get(url, Origin="http://example.com"))[0] == 403
    deny(agent.guard, action, on=["ann"])
    assert (await agent.get(url))[0] == 403
    deny(agent.guard, action, Action.VIEW_CONTAINERS, on=["ann"])
    assert (await agent.get(url))[0] == 404


async def test_stream_holds_its_permission_for_later_checks(agent):
    authorize_stream(caller := caller_without(), agent.state, agent.root, PORT_ACTIONS)
    caller.policy.authorizer = denying(EXEC, on=["ann"])
    with pytest.raises(Forbidden):
        caller.recheck()


async def test_port_of_another_process_is_refused_and_the_own_ports_are_named(agent, listening):
    with socket.create_server(("127.0.0.1", 0)) as foreign:
        status, text = await agent.get(target(agent, foreign))
    assert status == 409
    assert text.endswith(f"it listens on {listening.getsockname()[1]}\n")


@pytest.mark.parametrize("port", ["", "0", "65536", "-1", "127.0.0.1:22", "9" * 5000], ids=len)
async def test_invalid_port_is_refused_by_name(agent, listening, port):
    status, text = await agent.get(f"{PORT_PATH}?container_id={agent.root}&port={port}")
    assert (status, text[:5]) == (400, "port:")


async def test_terminal_of_an_attached_run_is_refused(agent, listening):
    agent.state.tasks["F1", "live-task"].info.labels.labels[-1].value = ""
    assert "has no terminal" in (await agent.get(target(agent, listening, TERMINAL_PATH)))[1]


@pytest.mark.parametrize("order", [1, -1], ids=["client-first", "task-first"])
async def test_each_direction_of_a_forwarded_connection_ends_separately(agent, listening, order):
    async with forwarded(agent, listening) as ends:
        for source, sink in (ends[::order], ends[::-order]):
            reading = asyncio.create_task(read_all(sink))
            await asyncio.get_running_loop().sock_sendall(source, data := os.urandom(8_000_000))
            source.shutdown(socket.SHUT_WR)
            assert await reading == data


async def test_cut_stream_resets_both_ends_and_frees_its_place(agent, listening, monkeypatch):
    monkeypatch.setitem(routes.LIMITS, PORT_PATH, 1)
    async with forwarded(agent, listening) as ends:
        assert "at most 1 streams" in (await agent.get(target(agent, listening)))[1]
        deny(agent.guard, EXEC)
        for each in ends:
            with pytest.raises(ConnectionResetError):
                await read_all(each)
    deny(agent.guard)
    assert await agent.get(target(agent, listening)) == (200, "")
