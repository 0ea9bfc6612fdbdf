"""Docker tasks, and a Docker launcher that runs without an agent."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Final

from agent.containers.docker.launcher import DockerLauncher
from agent.containers.docker.settings import DockerSettings
from agent.core.recovery import SavedContainer
from agent.core.state.effects import ContainerSpec
from agent.core.state.records import Exit
from agent.isolation.base import Limitation
from agent.os_level.users import User
from mesos_py.resources import Resources
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.dockerd import IMAGE, PrivateDockerd

Docker = pb.ContainerInfo.DockerInfo
AGENT_ID: Final = "A1"
LIMIT_S: Final = 90.0


def container_info(
    network: Docker.Network.ValueType = Docker.NONE, image: str = IMAGE, **docker: Any
) -> pb.ContainerInfo:
    info = Docker(image=image, network=network, **docker)
    return pb.ContainerInfo(type=pb.ContainerInfo.DOCKER, docker=info)


def docker_task(
    task_id: str, value: str = "true", *, container: pb.ContainerInfo | None = None, **more: Any
) -> pb.TaskInfo:
    """Build a shell command task with 1 CPU and 64 MB, in a container without a network."""
    resources = more.pop("resources", Resources.of(cpus=1, mem=64))
    task = command(task_id, value, container=container or container_info(), **more)
    del task.resources[:]
    task.resources.extend(resources.to_proto())
    return task


def container_spec(
    value: str = "true", *, container_id: str = "c1", agent_id: str = AGENT_ID, **more: Any
) -> ContainerSpec:
    task = docker_task(container_id, value, **more)
    return ContainerSpec(
        container_id=container_id,
        framework_id="F1",
        executor_id=container_id,
        agent_id=agent_id,
        user="",
        executable="/bin/sh",
        argv=["sh", "-c", value],
        environment={"PATH": "/bin", "MESOS_SANDBOX": "/elsewhere"},
        command_environment={},
        sandbox=("agents", agent_id, "runs", container_id),
        command=task.command,
        holders=[task],
        container=task.container,
    )


def saved_container(container_id: str, pid: int | None) -> SavedContainer:
    """Build a container record as a restarted agent recovers it."""
    return SavedContainer(
        container_id=container_id,
        framework_id="F1",
        executor_id=container_id,
        sandbox=("agents", AGENT_ID, "runs", container_id),
        pid=pid,
        start_ticks=0,
        resources=Resources.of(cpus=1, mem=64),
        info=container_info(),
    )


class RecordingListener:
    """A record of the launcher's callbacks: ("started", id), ("ended", id, Exit) and so on."""

    def __init__(self) -> None:
        self.events: list[tuple[Any, ...]] = []
        self.addresses: dict[str, tuple[str, ...]] = {}
        self.waits: dict[str, str] = {}
        self.digests: dict[str, str] = {}
        # The agent calls this after it has checkpointed a container's exit.
        self.forget: Callable[[str], None] = lambda _: None

    def container_waiting(self, container_id: str, reason: str) -> None:
        self.waits[container_id] = reason

    def image_resolved(self, container_id: str, digest: str) -> None:
        self.digests[container_id] = digest

    def container_addressed(self, container_id: str, addresses: tuple[str, ...]) -> None:
        self.addresses[container_id] = addresses

    def container_started(self, container_id: str, pid: int, start_ticks: int) -> None:
        self.events.append(("started", container_id))

    def container_failed(self, container_id: str, message: str, *, never_ran=False) -> None:
        self.events.append(("failed", container_id, message))
        self.forget(container_id)

    def container_ended(self, container_id: str, exit: Exit) -> None:
        self.events.append(("ended", container_id, exit))
        self.forget(container_id)

    def container_limited(self, container_id: str, limitation: Limitation) -> None:
        self.events.append(("limited", container_id, limitation))

    def flush_container_events(self) -> None:
        pass

    def of(self, what: str, container_id: str = "c1") -> tuple[Any, ...] | None:
        return next((each for each in self.events if each[:2] == (what, container_id)), None)

    async def until(self, what: str, container_id: str = "c1") -> tuple[Any, ...]:
        async with asyncio.timeout(LIMIT_S):
            while (found := self.of(what, container_id)) is None:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        return found


class ManualFetcher:
    """A fetcher whose completion and result the test controls."""

    def __init__(self) -> None:
        self.begun: dict[str, asyncio.Future[None]] = {}

    async def run(self, spec: ContainerSpec, find_user: Callable[[str], User], requester) -> None:
        find_user(spec.user)
        created = self.begun[spec.container_id] = asyncio.get_running_loop().create_future()
        await created


class Rig:
    """A launcher on a private dockerd."""

    def __init__(self, dockerd: PrivateDockerd, work_dir: Path, **settings: Any) -> None:
        self.work_dir = work_dir
        work_dir.mkdir(exist_ok=True)
        self.listener = RecordingListener()
        self.fetcher = ManualFetcher()
        self.crashed = False
        self.metrics = Metrics()
        given: dict[str, Any] = {
            "socket": dockerd.socket,
            "timeout_s": 20.0,
            "cgroup_root": f"{dockerd.group}/agents",
            **settings,
        }
        self.launcher = DockerLauncher(
            DockerSettings(**given),
            str(work_dir),
            f"unix:{work_dir}/executors.sock",
            self.listener,
            self.fetcher,
            self.metrics,
        )
        self.listener.forget = self.launcher.forget

    @property
    def orphans(self) -> float:
        return self.metrics.snapshot()["docker_orphans"]

    def output(self, container_id: str = "c1", name: str = "stdout") -> str:
        path = self.work_dir / "agents" / AGENT_ID / "runs" / container_id / name
        return path.read_text() if path.exists() else ""

    async def crash(self) -> None:
        """Simulate SIGKILL: stop all callbacks and leave the containers running."""
        tasks = list(self.launcher._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for container in self.launcher._containers.values():
            if container.copier is not None:
                await container.copier.cancel()
        await self.launcher._engine.close()
        self.launcher._files.shutdown()
        self.crashed = True

    async def close_unless_crashed(self) -> None:
        if not self.crashed:
            await self.launcher.close()


@contextlib.asynccontextmanager
async def rig(dockerd: PrivateDockerd, work_dir: Path, **settings: Any) -> AsyncIterator[Rig]:
    """Start a launcher, and close it when the block ends."""
    created = Rig(dockerd, work_dir, **settings)
    try:
        # Retry, because a busy dockerd can miss the short timeouts that some tests set.
        await created.launcher.start(required=False)
        async with asyncio.timeout(LIMIT_S):
            await created.launcher._connected.wait()
        yield created
    finally:
        await created.launcher.close()
