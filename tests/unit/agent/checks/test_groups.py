"""Command probes of task group members, started the way the default executor starts the task."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from agent.checks.command import CommandProbes
from agent.checks.groups import MAX_LOOKUPS, GroupProbes
from agent.core.state.check_state import Outcome
from agent.core.state.records import Framework
from agent.isolation.base import AgentFacts, Isolator, Preparation
from agent.isolation.runner import IsolatorRunner
from agent.os_level.users import User
from mesos_py.builders.tasks import health_command
from mesos_py.errors import Refused
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command, executor_info, for_executor, status

WITHIN_S = 60
LOOK = pb.CommandInfo(value="look")
DEFAULT = executor_info(type=pb.ExecutorInfo.DEFAULT)
DEFAULT.ClearField("command")


class Users:
    """A fake user lookup that records the names and can be made to fail."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.refusal: Refused | None = None

    def find(self, name: str) -> User:
        self.asked.append(name)
        if self.refusal is not None:
            raise self.refusal
        return User(1234, 1235, (1234, 1235, [1235]))


class SlowUsers(Users):
    """A user lookup that blocks until the test releases it."""

    def __init__(self) -> None:
        super().__init__()
        self.answers = threading.Event()
        self._lock = threading.Lock()
        self._inside = self.most_inside = 0

    def find(self, name: str) -> User:
        with self._lock:
            self._inside += 1
            self.most_inside = max(self.most_inside, self._inside)
        assert self.answers.wait(WITHIN_S)
        with self._lock:
            self._inside -= 1
        return super().find(name)


class Cgroup(Isolator):
    """An isolator that gives a joining process a cgroup to enter."""

    def join(self, container_id: str, pid: int) -> Preparation:
        return Preparation({"OF_ISOLATOR": "1"}, enter=(f"/cg/{container_id}/{pid}",))


class Scene:
    """A task group with the single task "a", whose probe requests are recorded."""

    def __init__(self) -> None:
        self.world = AgentWorld(default_executor=("/program",), python_path="/modules")
        self.users: Any = Users()
        self.images = None
        self.isolator_runner = IsolatorRunner([Cgroup(AgentFacts("A1", "/nowhere", Resources()))])
        self.sent: list[list[Any]] = []
        self.flushed = asyncio.Event()
        self.ended: list[tuple[str, int, Outcome]] = []
        self.notified = asyncio.Event()
        self.probes = CommandProbes(self.sent.append, self._ended)
        self.groups = GroupProbes(self.world.core.state, self, self)

    def run(self, **command: Any) -> None:
        variable = pb.Environment.Variable(name="X", value="1")
        given = {"environment": pb.Environment(variables=[variable]), **command}
        info = pb.CommandInfo(value="run", **given)
        health = health_command("true")
        self.world.run_group(for_executor("a", DEFAULT, command=info, health_check=health))
        self.world.started("ex", pid=77)
        self.world.subscribe("ex")
        self.world.report("ex", status("a", pb.TASK_RUNNING))

    @property
    def kind(self) -> str:
        return self.world.core.state.tasks["F1", "a"].checks[0].name

    def probe(self, number: int = 1, kind: str = "", timeout_s: float = 600.0) -> None:
        kind = kind or self.kind
        self.groups.probe(self.world.container("ex"), kind, number, LOOK, timeout_s)

    async def answered(self) -> Outcome:
        """Wait for the next probe outcome and return it."""
        async with asyncio.timeout(WITHIN_S):
            await self.notified.wait()
        self.notified.clear()
        return self.ended[-1][2]

    async def asked(self) -> list[Any]:
        """Wait for a request to the warden and return it."""
        async with asyncio.timeout(WITHIN_S):
            await self.flushed.wait()
        return self.sent[-1]

    # ---- Host and ProbeEvents

    def flush(self) -> None:
        self.flushed.set()

    def _ended(self, container_id: str, kind: str, number: int, outcome: Outcome) -> None:
        self.probe_ended(container_id, kind, number, outcome)

    def probe_ended(self, container_id: str, kind: str, number: int, outcome: Outcome) -> None:
        self.ended.append((kind, number, outcome))

    def flush_container_events(self) -> None:
        self.notified.set()


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    made = Scene()
    yield made
    await made.groups.close()
    await made.isolator_runner.close()


async def test_group_task_probe_runs_with_the_tasks_settings_not_the_executors(scene):
    scene.run()
    scene.probe()
    what, request, (container_id, limit_s) = await scene.asked()
    assert (what, container_id, limit_s) == ("probe", scene.world.container("ex"), 605.0)
    assert request["id"] == f"{container_id}.{scene.kind}"
    assert request["argv"] == ["sh", "-c", "look"]
    assert scene.users.asked == ["root"]
    assert (request["owner"], request["user"]) == ((1234, 1235), (1234, 1235, [1235]))
    assert request["sandbox"] == [*scene.world.specs()[-1].sandbox, "tasks", "a"]
    assert request["enter"] == [f"/cg/{container_id}/77"]
    env = request["env"]
    assert (env["X"], env["OF_ISOLATOR"], env["MESOS_TASK_ID"]) == ("1", "1", "a")
    assert env["MESOS_SANDBOX"].endswith("/tasks/a")
    assert env["MESOS_CONTAINER_ID"] == request["id"]
    assert not {"PYTHONPATH", "MESOS_PY_EXECUTOR_ENDPOINT"} & env.keys()
    assert scene.ended == []


async def test_group_task_probe_uses_the_user_of_the_tasks_command(scene):
    scene.run(user="somebody")
    scene.probe()
    await scene.asked()
    assert scene.users.asked == ["somebody"]


async def test_task_group_probe_that_exits_0_is_reported_as_successful(scene):
    scene.run()
    scene.probe(number=3)
    _, request, _ = await scene.asked()
    scene.probes.on_warden_message("probed", request["id"], [0, "", ""])
    ((kind, number, outcome),) = scene.ended
    assert (kind, number, outcome.good, outcome.value) == (scene.kind, 3, True, 0)


async def test_probe_with_an_unknown_user_is_inconclusive(scene):
    scene.run()
    scene.users.refusal = Refused("user 'x' does not exist")
    scene.probe()
    async with asyncio.timeout(WITHIN_S):
        await scene.notified.wait()
    assert scene.ended == [(scene.kind, 1, Outcome(None, None, "user 'x' does not exist"))]
    assert scene.sent == []


@pytest.fixture
def slow(scene) -> Iterator[SlowUsers]:
    scene.users = made = SlowUsers()
    yield made
    made.answers.set()


async def test_probe_whose_user_lookup_times_out_is_inconclusive(scene, slow):
    scene.run()
    for number in range(1, 4):
        scene.probe(number, timeout_s=0.001)
        text = "lookup of user 'root' timed out"
        assert await scene.answered() == Outcome(None, None, text)
        scene.groups.stop_probe(scene.world.container("ex"), scene.kind)
    assert scene.sent == []
    scene.probe(4)
    slow.answers.set()
    _, request, _ = await scene.asked()
    assert request["owner"] == (1234, 1235)
    # Probes that timed out are never sent to the warden.
    assert slow.most_inside == len(scene.sent) == 1


async def test_blocked_user_lookups_do_not_exhaust_the_thread_pool(scene, slow):
    health = health_command("true")
    names = [f"u{number}" for number in range(3 * MAX_LOOKUPS)]
    scene.world.run_group(
        *(
            for_executor(
                name, DEFAULT, command=pb.CommandInfo(value="run", user=name), health_check=health
            )
            for name in names
        )
    )
    scene.world.started("ex", pid=77)
    for name in names:
        (check,) = scene.world.core.state.tasks["F1", name].checks
        scene.probe(kind=check.name, timeout_s=0.001)
        assert (await scene.answered()).good is None
    async with asyncio.timeout(WITHIN_S):
        await asyncio.to_thread(int)
    assert slow.most_inside <= MAX_LOOKUPS


async def test_probe_of_a_framework_with_an_unknown_owner_does_not_run_as_the_agents_user(scene):
    scene.run()
    for executor in scene.world.core.state.executors.values():
        executor.framework = Framework(pb.FrameworkInfo(), owner_known=False)
    scene.probe()
    async with asyncio.timeout(WITHIN_S):
        await scene.notified.wait()
    ((_, _, outcome),) = scene.ended
    assert (outcome.good, outcome.text) == (None, "its user is not known")
    assert scene.users.asked == []


async def test_probe_stopped_before_its_start_is_never_started(scene):
    scene.run()
    scene.probe(number=1)
    kind = scene.kind
    scene.groups.stop_probe(scene.world.container("ex"), kind)
    scene.probe(number=2)
    _, request, _ = await scene.asked()
    scene.probes.on_warden_message("probed", request["id"], [0, "", ""])
    assert [each[0] for each in scene.sent] == ["probe"]
    assert [number for _, number, _ in scene.ended] == [2]


async def test_stopping_a_running_probe_sends_sigkill(scene):
    scene.run()
    scene.probe()
    _, request, _ = await scene.asked()
    scene.groups.stop_probe(scene.world.container("ex"), scene.kind)
    assert scene.sent[-1] == ["signal", request["id"], 9]


async def test_command_task_probe_inherits_the_tasks_launch_environment(scene):
    info = command("t", health_check=health_command("true"))
    scene.world.run(info)
    scene.world.started("t")
    container_id = scene.world.container("t")
    base = {
        **{key: [] for key in ("enter", "namespaces", "rlimits", "argv")},
        "id": container_id,
        "env": {"A": "1"},
        "sandbox": ["s"],
        "exe": "",
        "user": None,
        "owner": (os.getuid(), os.getgid()),
    }
    scene.probes.about_to_start(base, [info])
    scene.groups.probe(container_id, "health", 1, LOOK, 0.0)
    ((_, request, _),) = scene.sent
    assert (request["id"], request["env"]["A"]) == (f"{container_id}.health", "1")


async def test_privileged_launch_settings_of_the_default_executor_are_not_stored_for_probes(scene):
    """Never reuse them, because the default executor runs with the agent's privileges."""
    health = health_command("true")
    request: Any = {"id": "c"}
    scene.probes.about_to_start(request, [DEFAULT, for_executor("a", DEFAULT, health_check=health)])
    assert "probed" not in request
