"""The shell around the agent core, which persists state before every effect except kills."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from agent.api import shell as shells
from agent.api.shell import Shell
from agent.checkpoint.store import CheckpointUnwritable
from agent.core.agent import AgentCore
from agent.core.state.agent_state import Settings
from agent.core.state.effects import LinkVolumes, Signal
from agent.core.state.volume_mounts import VolumeKey, VolumeMount
from mesos_py.base.clock import SystemClock
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import CountingIds, agent_info, command, for_executor, framework_info
from tests.kit.master.reserving import amount, by, reserve

Event = agent_pb2.Event


class FullDisk:
    """A checkpoint whose writes can be made to fail."""

    def __init__(self) -> None:
        self.full = False
        self.count = 0

    def write(self, changes: list[Any]) -> None:
        if self.full:
            raise CheckpointUnwritable("database or disk is full")
        self.count += len(changes)


class Recorder:
    """A stub that accepts any call and records the method names in `done`, in order."""

    def __init__(self) -> None:
        self.done: list[str] = []
        self.news = asyncio.Event()

    def __getattr__(self, name: str) -> Any:
        def call(*_: object, **__: object) -> None:
            if name != "flush":
                self.done.append(name)
                self.news.set()

        return call


@pytest.fixture
async def disk() -> FullDisk:
    return FullDisk()


@pytest.fixture
async def launcher() -> Recorder:
    return Recorder()


@pytest.fixture
async def shell(disk: FullDisk, launcher: Recorder, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(shells, "WRITE_RETRY_S", 0.01)
    core = AgentCore(Settings("/srv/agent", executor_endpoint=""), agent_info(), CountingIds())
    others: Any = Recorder()
    made = Shell(core, SystemClock(), Metrics(), disk, others, others)  # type: ignore[arg-type]
    made.wire(others, launcher, others, others, others)
    registered = Event.Registered(agent_id=pb.AgentID(value="A1"))
    made.on_master_events([Event(type=Event.REGISTERED, registered=registered)])
    yield made
    made.close()


def run(task_id: str) -> Event:
    order = Event.RunTasks(framework_info=framework_info(), tasks=[command(task_id)])
    return Event(type=Event.RUN_TASKS, run_tasks=order)


def apply(info: pb.Offer.Operation) -> Event:
    operation = pb.Operation(info=info, uuid=pb.UUID(value=b"u" * 16))
    order = Event.ApplyOperation(operation=operation)
    return Event(type=Event.APPLY_OPERATION, apply_operation=order)


def kill(task_id: str) -> Event:
    order = Event.KillTask(framework_id=framework_info().id, task_id=pb.TaskID(value=task_id))
    return Event(type=Event.KILL_TASK, kill_task=order)


async def test_task_is_checkpointed_before_it_is_launched(shell, disk, launcher):
    shell.on_master_events([run("t")])
    assert launcher.done == ["launch"]
    assert disk.count > 0


async def test_launch_waits_until_the_checkpoint_is_writable(shell, disk, launcher):
    disk.full = True
    shell.on_master_events([run("t")])
    assert launcher.done == []
    disk.full = False
    await launcher.news.wait()
    assert launcher.done == ["launch"]


async def test_running_task_can_be_killed_while_the_disk_is_full(shell, disk, launcher):
    shell.on_master_events([run("t")])
    disk.full = True
    shell.on_master_events([kill("t")])
    assert launcher.done == ["launch", "kill"]


async def test_operator_kill_request_reaches_the_launcher(shell, launcher):
    shell.on_master_events([run("t")])
    (container_id,) = shell.core.state.containers
    shell.kill_requested(container_id, Signal.TERM)
    assert launcher.done == ["launch", "kill"]


async def test_kill_is_ordered_after_a_launch_that_waits_for_the_checkpoint(shell, disk, launcher):
    disk.full = True
    shell.on_master_events([run("t"), kill("t")])
    assert launcher.done == []
    disk.full = False
    await launcher.news.wait()
    assert launcher.done == ["launch", "kill"]


async def test_agent_registration_waits_until_reservations_are_checkpointed(shell, disk):
    """Keep them out of REGISTER too, or the agent would report what its next run forgets."""
    await shell.may_register()
    disk.full = True
    shell.on_master_events([apply(reserve(amount(by("ads"), cpus=1)))])
    shell.link_lost()
    waiting = asyncio.create_task(shell.may_register())
    await asyncio.sleep(0)
    assert not waiting.done()
    disk.full = False
    await waiting
    assert shell.register_call().register.reserved


async def test_agent_may_register_on_a_full_disk_without_pending_reservations(shell, disk):
    """Allow registration, because killing the agent's tasks may be what frees space."""
    disk.full = True
    shell.on_master_events([run("t")])
    shell.link_lost()
    await shell.may_register()


class Unshown:
    """Volumes whose paths cannot be encoded in the agent's locale."""

    links = property(lambda self: self)

    def link_beneath(self, *_args):
        "é".encode("ascii")


@pytest.mark.parametrize(
    ("volumes", "why"),
    [(None, "does not support persistent volumes"), (Unshown(), "UnicodeEncodeError")],
)
async def test_task_fails_if_its_volume_cannot_be_linked_into_the_sandbox(
    shell, launcher, volumes, why
):
    shell._volumes = volumes
    order = Event.RunTasks(framework_info=framework_info(), tasks=[for_executor("t")])
    shell.on_master_events([Event(type=Event.RUN_TASKS, run_tasks=order)])
    state = shell.core.state
    (task,) = state.tasks.values()
    use = VolumeMount(VolumeKey("ads", "v1"), "data")
    key, sandbox = task.executor.key, task.executor.sandbox
    state.effects.append(LinkVolumes(key, executor_pb2.Event(), (task.key,), sandbox, [use]))
    shell.flush_container_events()
    assert task.state == pb.TASK_FAILED
    assert why in task.status.message
