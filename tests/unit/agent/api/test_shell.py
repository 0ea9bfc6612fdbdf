"""The shell around the agent core, which persists state before every effect except kills."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from agent.api import shell as shells
from agent.api.shell import Shell
from agent.checkpoint.store import CheckpointUnwritable
from agent.core.agent import AgentCore
from agent.core.state.agent_state import Settings
from agent.core.state.effects import LinkVolumes, Signal
from agent.core.state.records import Exit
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
async def link():
    return Mock()


@pytest.fixture
async def executors():
    return Mock()


@pytest.fixture
async def health():
    return Mock(checked=AsyncMock())


@pytest.fixture
async def shell(disk, launcher, link, executors, health, monkeypatch):
    monkeypatch.setattr(shells, "WRITE_RETRY_S", 0.01)
    core = AgentCore(Settings("/srv/agent", executor_endpoint=""), agent_info(), CountingIds())
    others: Any = Recorder()
    others.keeper = others
    made = Shell(core, SystemClock(), Metrics(), disk, others, others, health)  # type: ignore[arg-type]
    made.wire(link, launcher, executors, others, others)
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


def last_status(shell, link):
    """Acknowledge updates until no more arrive, and return the last."""
    while True:
        calls = [each.args[0] for each in link.send.call_args_list]
        update = [call.update for call in calls if call.HasField("update")][-1]
        status = update.status
        ack = Event.Acknowledge(
            framework_id=update.framework_id, task_id=status.task_id, uuid=status.uuid
        )
        shell.on_master_events([Event(type=Event.ACKNOWLEDGE, acknowledge=ack)])
        if link.send.call_count == len(calls):
            return status


async def test_launch_that_cannot_be_checkpointed_is_returned_and_never_runs(
    shell, disk, launcher, link, health
):
    disk.full = True
    shell.on_master_events([run("t")])
    status = last_status(shell, link)
    assert (status.state, status.not_on_agent) == (pb.TASK_LOST, True)
    health.on_checkpoint.assert_called_with("database or disk is full")
    disk.full = False
    await launcher.news.wait()
    assert launcher.done == ["forget"]
    health.on_checkpoint.assert_called_with("")


async def test_task_for_a_running_executor_is_returned_on_a_full_disk(shell, disk, link, executors):
    def launch(task_id):
        order = Event.RunTasks(framework_info=framework_info(), tasks=[for_executor(task_id)])
        shell.on_master_events([Event(type=Event.RUN_TASKS, run_tasks=order)])

    launch("first")
    (executor,) = shell.core.state.executors.values()
    shell.container_started(executor.container_id, 7)
    shell.executor_subscribed(executor.key, executor_pb2.Call.Subscribe())
    shell.flush_executor_events()
    before = executor.resources, executors.send.call_count
    disk.full = True
    launch("second")
    status = last_status(shell, link)
    assert (status.task_id.value, status.not_on_agent) == ("second", True)
    disk.full = False
    shell.flush_executor_events()
    assert (executor.resources, executors.send.call_count) == before


async def test_exit_is_reported_on_a_full_disk_and_kept_by_the_warden(shell, disk, launcher, link):
    shell.on_master_events([run("t")])
    (container_id,) = shell.core.state.containers
    shell.container_started(container_id, 7)
    disk.full = True
    shell.container_ended(container_id, Exit(0))
    shell.flush_container_events()
    assert last_status(shell, link).state == pb.TASK_FINISHED
    assert "forget" not in launcher.done


@pytest.mark.parametrize(
    ("never_ran", "host_fault", "state", "message"),
    [
        (True, "no cgroups", pb.TASK_LOST, "the agent is unhealthy: no cgroups"),
        (True, "", pb.TASK_FAILED, "cannot run"),
        (False, "no cgroups", pb.TASK_FAILED, "cannot run"),
    ],
)
async def test_failed_launch_is_returned_only_if_it_never_ran_and_the_host_is_at_fault(
    shell, link, health, never_ran, host_fault, state, message
):
    health.diagnose = lambda done: done(host_fault)
    shell.on_master_events([run("t")])
    shell.container_failed(*shell.core.state.containers, "cannot run", never_ran=never_ran)
    status = last_status(shell, link)
    assert (status.state, status.message) == (state, message)


async def test_unhealthy_agent_keeps_its_tasks_and_returns_new_ones(shell, launcher, link):
    shell.on_master_events([run("old")])
    shell.core.on_health("too hot")
    shell.on_master_events([run("new")])
    status = last_status(shell, link)
    assert (status.message, status.not_on_agent) == ("the agent is unhealthy: too hot", True)
    shell.core.on_health("")
    shell.on_master_events([run("later")])
    assert launcher.done == ["launch", "launch"]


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


async def test_launch_that_is_killed_on_a_full_disk_is_not_returned(shell, disk, launcher, link):
    disk.full = True
    shell.on_master_events([run("t"), kill("t")])
    assert last_status(shell, link).state == pb.TASK_KILLED
    assert "launch" not in launcher.done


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
