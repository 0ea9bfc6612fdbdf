"""HTTP and TCP probes that the agent runs itself, against local test servers."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import AsyncIterator, Iterator

import pytest

from agent.checks import dial, tcp
from agent.checks.prober import Prober
from agent.core.state.check_state import Outcome
from agent.core.state.effects import StartProbe, StopProbe
from mesos_py.model.check_specs import CommandProbe, HttpProbe, Probe, TcpProbe
from mesos_py.v1 import types_pb2 as pb


class Containers:
    def __init__(self) -> None:
        self.commands: list[tuple[str, str, int]] = []
        self.stopped: list[tuple[str, str]] = []

    def probe(
        self, container_id: str, kind: str, number: int, command: pb.CommandInfo, timeout_s: float
    ) -> None:
        self.commands.append((container_id, kind, number))

    def stop_probe(self, container_id: str, kind: str) -> None:
        self.stopped.append((container_id, kind))


class Scene:
    def __init__(self) -> None:
        self.containers = Containers()
        self.ended: list[tuple[str, str, int, Outcome]] = []
        self.notified = asyncio.Event()
        # The task's first process. Using our own PID gives it our network namespace.
        self.pid = os.getpid()
        self.prober = Prober(lambda _: self.containers, lambda _: self.pid, self)

    def probe_ended(self, container_id: str, kind: str, number: int, outcome: Outcome) -> None:
        self.ended.append((container_id, kind, number, outcome))

    def flush_container_events(self) -> None:
        self.notified.set()

    def start(self, probe: Probe) -> None:
        self.prober.start(StartProbe("c", "health", 5, probe, 20.0))

    async def outcome(self, probe: Probe) -> Outcome:
        self.start(probe)
        await self.notified.wait()
        ((container_id, kind, number, outcome),) = self.ended
        assert (container_id, kind, number) == ("c", "health", 5)
        return outcome


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    made = Scene()
    yield made
    await made.prober.close()


@pytest.fixture
def listening() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as made:
        made.setblocking(False)
        yield made


def port_of(made: socket.socket) -> int:
    return int(made.getsockname()[1])


async def answer(listening: socket.socket, *answers: str) -> list[str]:
    """Answer one request per response, and return the request lines."""
    loop = asyncio.get_running_loop()
    asked = []
    for each in answers:
        connection, _ = await loop.sock_accept(listening)
        with connection:
            asked.append((await loop.sock_recv(connection, 65536)).decode().splitlines()[0])
            await loop.sock_sendall(connection, each.encode())
    return asked


def status(code: int, *headers: str) -> str:
    return "\r\n".join([f"HTTP/1.1 {code} X", "Content-Length: 0", *headers, "", ""])


@pytest.mark.parametrize(
    ("code", "good"), [(200, True), (399, True), (400, False), (404, False), (503, False)]
)
async def test_http_probe_succeeds_for_status_200_to_399(scene, listening, code, good):
    serving = asyncio.create_task(answer(listening, status(code)))
    outcome = await scene.outcome(HttpProbe(port_of(listening), "/up?a=%20b"))
    assert (outcome.good, outcome.value) == (good, code)
    assert outcome.text.endswith(f"returned {code}")
    assert await serving == ["GET /up?a=%20b HTTP/1.1"]


async def test_http_probe_follows_redirects(scene, listening):
    to = f"Location: http://127.0.0.1:{port_of(listening)}/b"
    serving = asyncio.create_task(answer(listening, status(302, to), status(204)))
    outcome = await scene.outcome(HttpProbe(port_of(listening), "/a"))
    assert (outcome.good, outcome.value) == (True, 204)
    assert await serving == ["GET /a HTTP/1.1", "GET /b HTTP/1.1"]


async def test_http_probe_fails_after_ten_redirects(scene, listening):
    to = f"Location: http://127.0.0.1:{port_of(listening)}/a"
    serving = asyncio.create_task(answer(listening, *[status(302, to)] * 12))
    outcome = await scene.outcome(HttpProbe(port_of(listening), "/a"))
    serving.cancel()
    assert outcome == Outcome(
        False, None, f"GET http://127.0.0.1:{port_of(listening)}/a: more than 10 redirects"
    )


@pytest.mark.parametrize("data", ["nonsense\r\n\r\n", "HTTP/1.1 200 X\r\nbad header\r\n\r\n", ""])
async def test_http_probe_fails_on_a_malformed_response(scene, listening, data):
    # The client retries once if the server hangs up.
    serving = asyncio.create_task(answer(listening, data, data))
    outcome = await scene.outcome(HttpProbe(port_of(listening)))
    serving.cancel()
    assert (outcome.good, outcome.value) == (False, None)


async def test_tcp_probe_succeeds_on_a_listening_port(scene, listening):
    outcome = await scene.outcome(TcpProbe(port_of(listening)))
    assert (outcome.good, outcome.value) == (True, 1)


async def test_tcp_probe_fails_on_a_closed_port(scene, listening):
    port = port_of(listening)
    listening.close()
    outcome = await scene.outcome(TcpProbe(port))
    assert outcome == Outcome(False, 0, f"port {port}: Connection refused")


@pytest.mark.parametrize("probe", [TcpProbe(80), HttpProbe(80)])
async def test_probe_is_inconclusive_when_the_agent_runs_out_of_descriptors(
    scene, monkeypatch, probe
):
    def no_more(family: int) -> socket.socket:
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(dial, "_socket", no_more)
    outcome = await scene.outcome(probe)
    assert outcome.good is None
    assert "Too many open files" in outcome.text


@pytest.mark.parametrize("probe", [TcpProbe(80), HttpProbe(80)])
async def test_probe_is_inconclusive_when_the_network_namespace_is_gone(scene, probe):
    scene.pid = 2**22 + 1
    outcome = await scene.outcome(probe)
    assert outcome.good is None
    assert f"/proc/{scene.pid}/ns/net" in outcome.text


def test_open_socket_in_a_missing_namespace_raises_probe_unavailable():
    with pytest.raises(dial.ProbeUnavailable, match="/proc/self/ns/none"):
        dial.open_socket(socket.AF_INET, ["/proc/self/ns/none"])


async def test_probe_is_inconclusive_after_an_internal_error(scene, monkeypatch):
    async def broken(*_: object) -> Outcome:
        raise RuntimeError("a bug")

    monkeypatch.setattr(tcp, "run_probe", broken)
    outcome = await scene.outcome(TcpProbe(80))
    assert outcome == Outcome(None, None, "RuntimeError: a bug")


async def test_stopped_probe_closes_its_connection_and_is_not_reported(scene, listening):
    scene.start(HttpProbe(port_of(listening)))  # never answered
    connection, _ = await asyncio.get_running_loop().sock_accept(listening)
    with connection:
        scene.prober.stop(StopProbe("c", "health"))
        # Read until the agent closes its end.
        while await asyncio.get_running_loop().sock_recv(connection, 65536):
            pass
    assert scene.ended == []
    assert scene.containers.stopped == []


async def test_command_probes_are_delegated_to_the_containerizer(scene):
    scene.start(CommandProbe(pb.CommandInfo(value="true")))
    scene.prober.stop(StopProbe("c", "health"))
    assert scene.containers.commands == [("c", "health", 5)]
    assert scene.containers.stopped == [("c", "health")]
