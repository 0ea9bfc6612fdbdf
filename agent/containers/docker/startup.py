"""The launch steps of a Docker container: prepare, create and start."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, Protocol

from agent.containers import conventions
from agent.containers.docker import translate
from agent.containers.docker.engine import Engine, EngineRejected, EngineUnreachable
from agent.containers.docker.images import ImagePuller
from agent.containers.docker.limits import limits_of
from agent.containers.docker.records import Container, NotStarted
from agent.containers.docker.request import CreateRequest
from agent.containers.docker.retries import Attempts, retry_forever
from agent.containers.docker.settings import DockerSettings
from agent.containers.docker.users.provision import UserProvisioner
from agent.containers.docker.users.shipped_files import move_out_of_reach
from agent.containers.posix.containers import STOPPED
from agent.core.resources.sandbox_paths import secrets_of
from agent.core.state.effects import ContainerSpec
from agent.os_level import sandbox
from agent.os_level.users import User, Users
from agent.sharing.requester import Requester
from agent.volumes.secrets import SecretStore
from agent.volumes.store import VolumeStore
from mesos_py.executor.environment import ENDPOINT
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.docker")


# How long to wait for a start request that timed out but may still be in progress.
START_CONFIRM_TIMEOUT_S: Final = 60.0
# The maximum number of retries when dockerd reports a name conflict but does not yet show a
# container with that name.
MAX_NAME_CONFLICTS: Final = 10


class UriFetcher(Protocol):
    """The part of `agent.fetcher.fetcher.Fetcher` that a Docker launch uses."""

    async def run(
        self, spec: ContainerSpec, find_user: Callable[[str], User], requester: Requester
    ) -> None:
        """Fetch the command's URIs into its sandbox, raising on failure."""
        ...


class ContainerStarter:
    """Prepares, creates and starts Docker containers."""

    def __init__(
        self,
        engine: Engine,
        settings: DockerSettings,
        work_dir: str,
        endpoint: str,
        fetcher: UriFetcher,
        users: Users | None = None,
    ) -> None:
        self._engine = engine
        self._settings = settings
        self._work_dir = work_dir
        self._endpoint = endpoint
        self._users = users or Users(switch=settings.switch_user)
        self._volumes = VolumeStore(work_dir)
        self._fetcher = fetcher
        self.images = ImagePuller(engine, settings)
        self._provisioner = UserProvisioner(engine, work_dir)
        self.socket_dir = Path(work_dir, "docker", "socket")

    async def prepare(
        self, container: Container, spec: ContainerSpec, requester: Requester
    ) -> CreateRequest:
        """Fetch URIs, create the sandbox, pull the image and return the create request.

        Raises NotStarted, MesosPyError, OSError or EngineError.
        """
        if spec.needs_fetch:
            await unless_killed(container, self._fetcher.run(spec, self._users.find, requester))
        # Create volume directories after fetching, because a volume's source may be a fetched file.
        user = await asyncio.to_thread(self._make_sandbox, spec)
        if translate.is_confined(self._settings, user.uid):
            moved = await asyncio.to_thread(move_out_of_reach, self._work_dir, spec)
            spec = replace(spec, container=moved)
        groups = tuple(user.switch[2]) if user.switch is not None else ()
        host = translate.HostContext(
            self._work_dir, user.uid, user.gid, groups, str(self.socket_dir)
        )
        request = translate.create_request(spec, host, self._settings, self._engine.dockerd)
        assert spec.container is not None
        request.image, container.image_digest = await unless_killed(
            container, self.images.ensure(spec.container, requester)
        )
        await unless_killed(container, self._provisioner.apply(request, spec, user))
        # Resources may have changed during the pull.
        container.applied = limits_of(container.resources, self._settings)
        request.host.update(container.applied.arguments())
        return request

    async def create(self, container: Container, request: CreateRequest) -> str:
        """Create the container and return its Docker id.

        Timeouts are retried, and a container created by an earlier attempt is reused. Raises
        NotStarted or EngineError, in which case the container may still exist.
        """
        conflicts = 0
        async for _ in _attempts(container):
            try:
                docker_id = await self._engine.create(request)
            except EngineUnreachable as silent:
                log.warning(
                    "dockerd did not respond to create",
                    container=container.container_id,
                    error=silent,
                )
                _raise_if_killed(container)
                continue
            except EngineRejected as error:
                found = None
                if error.conflict:
                    found = await retry_forever(lambda: self._engine.inspect(request.name))
                    # An earlier create request may still be in progress: dockerd reserves the name
                    # before the container can be inspected.
                    if found is None and (conflicts := conflicts + 1) <= MAX_NAME_CONFLICTS:
                        _raise_if_killed(container)
                        continue
                labels = request.config["labels"].items()
                if found is None or not found.is_new or not labels <= found.labels.items():
                    raise
                docker_id = found.docker_id
            container.stuck = False
            return docker_id
        raise AssertionError

    async def start(self, container: Container) -> None:
        """Start the container at most once. Raises NotStarted or EngineError."""
        _raise_if_killed(container)
        docker_id = container.docker_id
        try:
            await self._engine.start(docker_id)
            return
        except EngineUnreachable as error:
            log.warning(
                "dockerd did not respond to start", container=container.container_id, error=error
            )
        # Poll instead of retrying: the container may already have run and exited.
        until_s = time.monotonic() + START_CONFIRM_TIMEOUT_S
        async for _ in _attempts(container):
            found = await retry_forever(lambda: self._engine.inspect(docker_id))
            if found is None or not found.is_new:
                break
            _raise_if_killed(container)
            if time.monotonic() > until_s:
                raise NotStarted("timed out waiting for dockerd to start the container")
        container.stuck = False

    async def size_terminal(self, container: Container, request: CreateRequest) -> None:
        """Set the requested window size. API 1.41 can do so only after the start."""
        if request.window is None:
            return
        try:
            await self._engine.resize(container.docker_id, *request.window)
        except (EngineRejected, EngineUnreachable) as error:
            # Usually the task has already exited.
            log.warning("terminal not resized", container=container.container_id, error=error)

    def link_socket(self) -> None:
        """Make the current executor socket available to containers. Blocks; raises OSError."""
        conventions.link_socket(self._endpoint, self.socket_dir)

    def _make_sandbox(self, spec: ContainerSpec) -> User:
        """Create the sandbox and its volume directories, and return their owner. Blocks."""
        user = self._users.find(spec.user)
        info = spec.container or pb.ContainerInfo()
        directories = translate.sandbox_directories(info)
        with sandbox.open_root(self._work_dir) as root:
            with sandbox.closing(sandbox.create(root, spec.sandbox, user.uid, user.gid)) as here:
                for name in (sandbox.STDOUT, sandbox.STDERR):
                    os.close(sandbox.open_output(here, name, user.uid, user.gid))
                for parts in directories:
                    _make_source(here, parts, user)
        for secret in secrets_of("container", info):
            SecretStore(self._work_dir).write([spec.container_id], secret, user.uid, user.gid)
        for use in spec.volumes:
            self._volumes.chown(use.key, user.uid, user.gid)
        if ENDPOINT in spec.environment:
            self.link_socket()
        return user


def _make_source(root: int, parts: tuple[str, ...], user: User) -> None:
    """Create the directory for a volume in the sandbox, unless the source is a fetched file."""
    try:
        # Both `sandbox` functions reject symlinks, which dockerd could follow out of the sandbox.
        os.close(sandbox.open_file(root, list(parts)))
    except OSError:
        os.close(sandbox.make_directory(root, parts, user.uid, user.gid))


async def unless_killed[T](container: Container, work: Coroutine[Any, Any, T]) -> T:
    """Await `work`. If the container is killed first, cancel it and raise NotStarted."""
    task = asyncio.ensure_future(work)
    killed = asyncio.ensure_future(container.kill_requested.wait())
    try:
        await asyncio.wait((task, killed), return_when=asyncio.FIRST_COMPLETED)
        _raise_if_killed(container)
        return task.result()
    finally:
        killed.cancel()
        task.cancel()


def _raise_if_killed(container: Container) -> None:
    if container.signal is not None:
        raise NotStarted(STOPPED)


def _attempts(container: Container) -> Attempts:
    """Return a retry iterator that marks the container as stuck after a failed attempt."""

    def failed() -> None:
        container.stuck = True

    return Attempts(failed=failed)
