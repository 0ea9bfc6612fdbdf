"""Command probes by `docker exec`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import pytest

from agent.containers.docker.execs import ExecResult
from agent.containers.docker.probes import DockerProbes
from agent.core.state.check_state import Outcome
from mesos_py.v1 import types_pb2 as pb


class Scene:
    """A fake container whose commands exit under the test's control."""

    def __init__(self) -> None:
        self.probes = DockerProbes(self.run_in, self)
        self.begun: list[tuple[list[str], Mapping[str, str]]] = []
        self.answers: list[asyncio.Future[ExecResult | None]] = []
        self.killed = 0
        self.ended: list[tuple[int, Outcome]] = []
        self.notified = asyncio.Event()

    async def run_in(
        self, container_id: str, argv: list[str], environment: Mapping[str, str]
    ) -> ExecResult | None:
        self.begun.append((argv, environment))
        answer: asyncio.Future[ExecResult | None] = asyncio.get_running_loop().create_future()
        self.answers.append(answer)
        try:
            return await answer
        except asyncio.CancelledError:
            self.killed += 1
            raise

    def probe_ended(self, container_id: str, kind: str, number: int, outcome: Outcome) -> None:
        self.ended.append((number, outcome))

    def flush_container_events(self) -> None:
        self.notified.set()

    def probe(self, number: int = 1, **command: object) -> None:
        info = pb.CommandInfo(**(command or {"value": "look"}))  # type: ignore[arg-type]
        self.probes.probe("c", "health", number, info, 20.0)

    async def settle(self) -> None:
        for _ in range(5):
            await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("ran", "good", "value", "text"),
    [
        (ExecResult(0, "fine"), True, 0, "the command exited with status 0"),
        (ExecResult(7, "x\nno disk\n"), False, 7, "the command exited with status 7: no disk"),
        (ExecResult(None, "no answer"), None, None, "dockerd reported no exit code: no answer"),
        (None, None, None, "the container is not running"),
    ],
)
async def test_docker_exec_result_maps_to_the_probe_outcome(ran, good, value, text):
    scene = Scene()
    scene.probe()
    await scene.settle()
    scene.answers[0].set_result(ran)
    await scene.notified.wait()
    assert scene.ended == [(1, Outcome(good, value, text))]


@pytest.mark.parametrize(
    ("command", "argv"),
    [
        ({"value": "test -f up"}, ["/bin/sh", "-c", "test -f up"]),
        (
            {"shell": False, "value": "curl", "arguments": ["curl", "-f", "x"]},
            ["curl", "-f", "x"],
        ),
        ({"shell": False, "value": "/bin/look"}, ["/bin/look"]),
    ],
)
async def test_probe_command_maps_to_docker_exec_argv_and_environment(command, argv):
    scene = Scene()
    given = pb.Environment.Variable(name="A", value="1")
    scene.probe(**command, environment=pb.Environment(variables=[given]))
    await scene.settle()
    assert scene.begun == [(argv, {"A": "1"})]
    scene.answers[0].set_result(None)
    await scene.notified.wait()


async def test_stopped_docker_probe_is_killed_unreported_and_the_next_one_runs():
    scene = Scene()
    scene.probe(1)
    await scene.settle()
    scene.probes.stop_probe("c", "health")
    scene.probe(2)
    await scene.settle()
    assert scene.killed == 1
    assert len(scene.begun) == 2
    scene.answers[1].set_result(ExecResult(0, ""))
    await scene.notified.wait()
    assert [number for number, _ in scene.ended] == [2]
    scene.probes.stop_probe("c", "health")


async def test_close_kills_running_docker_probes_without_reporting_them():
    scene = Scene()
    scene.probe()
    await scene.settle()
    await scene.probes.close()
    await scene.probes.close()
    assert scene.killed == 1
    assert scene.ended == []
