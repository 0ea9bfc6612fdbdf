"""Lifecycle of the agent's Docker containers.

One coroutine per container runs these steps:

    create sandbox -> pull image -> create -> start -> copy output -> "die" event
    -> inspect -> drain output -> report exit -> (exit checkpointed) -> remove

An exit is reported only after `docker inspect` confirms it. While dockerd is unreachable, calls are
retried and containers are assumed to be running.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import time
from collections.abc import Coroutine, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from agent.containers.docker.cgroups import remove_parent
from agent.containers.docker.cleanup import known_agents
from agent.containers.docker.control import Changing
from agent.containers.docker.engine import Engine, EngineError
from agent.containers.docker.execs import Execs, Ran
from agent.containers.docker.exit_status import Standing
from agent.containers.docker.limits import limits_of
from agent.containers.docker.log_copier import Copying
from agent.containers.docker.logs import OutputFiles
from agent.containers.docker.records import Container, NotStarted, Phase
from agent.containers.docker.retries import Pauses, Removing, answered
from agent.containers.docker.settings import DockerSettings, cgroup_parent
from agent.containers.docker.startup import Fetching, Starting, unless_asked
from agent.containers.docker.statistics import usage_of
from agent.containers.events import ContainerEvents
from agent.containers.os_level.processes import start_ticks
from agent.core.recovery import SavedContainer
from agent.core.state.effects import ContainerSpec, Signal
from agent.core.state.records import Exit
from agent.core.state.volume_mounts import without_volumes
from agent.isolation.base import Limitation
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.resources import Resources
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.docker")

# Timeout for removing the remaining containers on shutdown.
CLOSE_S: Final = 20.0
FILE_THREADS: Final = 2
# Maximum delay between attempts to reconnect to the event stream.
LISTEN_AGAIN_S: Final = 1.0
# A container that is still running this long after an OOM kill has survived it.
GOES_ON_S: Final = 1.0
GONE: Final = "its Docker container was removed externally"
NOT_MADE: Final = "the agent exited before the Docker container was started"


class DockerLauncher:
    """Launches and supervises Docker containers. Must be used from one event loop."""

    def __init__(
        self,
        settings: DockerSettings,
        work_dir: str,
        endpoint: str,
        events: ContainerEvents,
        fetcher: Fetching,
        metrics: Metrics,
    ) -> None:
        """Create the launcher. `endpoint` is the address of the agent's executor service."""
        self.settings = settings
        self._work_dir = work_dir
        self._events = events
        self._engine = Engine(settings)
        self._starting = Starting(self._engine, settings, work_dir, endpoint, fetcher)
        self._removing = Removing(self._engine)
        self._changing = Changing(self._engine, settings, self._spawn)
        self._execs = Execs(self._engine)
        self._containers: dict[str, Container] = {}
        self._by_docker_id: dict[str, Container] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._agent_ids: set[str] = set()
        # Container id -> Docker id ("" if already removed) of exited containers. They stay in
        # dockerd until their exit status is checkpointed.
        self._kept: dict[str, str] = {}
        # Set once the event stream has connected for the first time.
        self._there = asyncio.Event()
        self._files = ThreadPoolExecutor(FILE_THREADS, thread_name_prefix="docker-files")
        self._notes = Path(work_dir, "docker", "output")
        self._measure(metrics)

    def _measure(self, metrics: Metrics) -> None:
        metrics.watch(
            "docker_containers", "Docker containers of this agent", lambda: len(self._containers)
        )
        metrics.watch(
            "docker_orphans",
            "Docker containers that dockerd failed to start, kill or remove",
            self._orphans,
        )
        self._oom_kills = metrics.counter(
            "docker_oom_kills_total", "OOM kills in Docker containers"
        )
        self._lost_bytes = metrics.counter(
            "docker_output_lost_bytes_total", "Docker output bytes that could not be written"
        )

    def _orphans(self) -> int:
        stuck = sum(each.stuck for each in self._containers.values())
        return len(self._removing.orphans) + stuck

    def __len__(self) -> int:
        return len(self._containers)

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._containers or container_id in self._kept

    async def start(self, *, required: bool = True) -> None:
        """Create the state directories and connect to dockerd. Raises OSError.

        If dockerd is unreachable, raise Unavailable when `required` is set. Otherwise keep trying
        in the background, and delay container operations until it responds.
        """
        self._make_directories()
        try:
            await self._engine.connect()
        except Unavailable as error:
            if required:
                raise
            log.warning("waiting for dockerd", error=error)
            self._spawn(self._connect())
            return
        self._spawn(self._listen())
        await self._there.wait()

    async def _connect(self) -> None:
        async for _ in Pauses():
            with contextlib.suppress(Unavailable):
                await self._engine.connect()
                self._spawn(self._listen())
                return

    def _make_directories(self) -> None:
        for path, mode in (
            (self._notes.parent, 0o711),
            (self._notes, 0o700),
            # Executors of other users need to reach the socket, but not to list the directory.
            (self._starting.socket_dir, 0o711),
        ):
            path.mkdir(exist_ok=True)
            path.chmod(mode)

    # --- Commands --------------------------------------------------------------------------------

    def launch(self, spec: ContainerSpec) -> None:
        self._agent_ids.add(spec.agent_id)
        container = Container(spec.container_id, spec.agent_id, spec.resources())
        self._live(container, self._launch(container, spec))

    def kill(self, container_id: str, number: Signal) -> None:
        container = self._containers.get(container_id)
        if container is None:
            return
        first = container.signal is None
        container.signal = number
        container.asked.set()
        if first and container.phase is Phase.RUNNING:
            self._spawn(self._changing.insist(container))

    def update(self, container_id: str, resources: Resources) -> None:
        container = self._containers.get(container_id)
        if container is not None:
            container.resources = resources
            self._changing.apply(container)

    def forget(self, container_id: str) -> None:
        """Remove an exited container, now that its exit status is checkpointed."""
        docker_id = self._kept.pop(container_id, "")
        if docker_id:
            self._spawn(self._removing.remove(docker_id))

    def flush(self) -> None:
        """Do nothing: Docker requests are not batched."""

    async def usage(self, container_id: str) -> dict[str, float]:
        """Return a container's resource usage, or an empty dict if it is unavailable."""
        container = self._containers.get(container_id)
        if container is None or container.phase is not Phase.RUNNING:
            return {}
        try:
            stats = await self._engine.stats(container.docker_id)
        except EngineError as error:
            log.info("failed to read container statistics", container=container_id, error=error)
            return {}
        return {
            **usage_of(stats, limits_of(container.resources, self.settings)),
            "memory_oom_kills": float(container.oom_kills),
        }

    async def run_in(
        self, container_id: str, argv: list[str], environment: Mapping[str, str]
    ) -> Ran | None:
        """Run a command in a container, or return None if the container is not running.

        Cancellation kills the command. The result's `code` is None if dockerd failed.
        """
        container = self._containers.get(container_id)
        if container is None or container.phase is not Phase.RUNNING:
            return None
        try:
            return await self._execs.run(container.docker_id, argv, environment)
        except EngineError as error:
            return Ran(None, str(error))

    def recover(self, agent_id: str, saved: Sequence[SavedContainer]) -> asyncio.Task[None]:
        """Resume supervision of checkpointed containers and remove orphans.

        The exit of each container in `saved` is reported exactly once. Orphans are other containers
        labelled with an agent id that this work directory has used. Call this once the executor
        service is listening, so that executors can reconnect. The returned task completes when all
        orphans have been found.
        """
        for each in saved:
            container = Container(each.container_id, agent_id, without_volumes(each.resources))
            self._live(container, self._take_up(container, each))
        return self._spawn(self._end_others(agent_id))

    async def _end_others(self, agent_id: str) -> None:
        await self._there.wait()
        self._agent_ids |= {agent_id, *await asyncio.to_thread(known_agents, self._work_dir)}
        for each in sorted(self._agent_ids):
            find = functools.partial(self._engine.labelled, agent_id=each)
            for docker_id, container_id in await answered(find):
                if container_id not in self:
                    log.info("orphan removed", container=container_id, agent=each)
                    self._spawn(self._removing.remove(docker_id))

    async def close(self) -> None:
        """Remove all containers without reporting their exits, and disconnect."""
        await self._stop()
        left = {*self._removing.asked, *filter(None, self._kept.values())}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S if self._there.is_set() else 0):
                await asyncio.gather(
                    *map(self._removing.remove, left),
                    *map(self._removed, self._containers.values()),
                )
        if self._removing.asked:
            log.error("docker containers not removed", docker=sorted(self._removing.asked))
        driver = self._engine.dockerd.cgroup_driver
        for agent_id in self._agent_ids:
            remove_parent(cgroup_parent(self.settings.cgroup_root, agent_id, driver))
        await self._disconnect()

    async def leave(self) -> None:
        """Disconnect, leaving containers running for the next agent run to recover."""
        await self._stop()
        await self._disconnect()

    async def _stop(self) -> None:
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for container in self._containers.values():
            if container.copying is not None:
                await container.copying.cancel()

    async def _disconnect(self) -> None:
        await self._engine.close()
        self._files.shutdown()

    # --- Container lifecycle ---------------------------------------------------------------------

    async def _launch(self, container: Container, spec: ContainerSpec) -> None:
        asked = False
        try:
            await unless_asked(container, self._there.wait())
            request = await self._starting.prepare(container, spec)
            asked = True
            self._identify(container, await self._starting.create(container, request))
            await self._starting.start(container)
            await self._starting.size_terminal(container, request)
        except (NotStarted, MesosPyError, EngineError, OSError, ValueError) as error:
            if asked:
                await self._removed(container)
            self._failed(container, _text_of(error))
            return
        await self._run(container, spec.sandbox, known=False)

    async def _take_up(self, container: Container, saved: SavedContainer) -> None:
        """Find a checkpointed container, then supervise it or report that it is gone."""
        await self._there.wait()
        labels = {"agent_id": container.agent_id, "container_id": container.container_id}
        found = await answered(functools.partial(self._engine.labelled, **labels))
        docker_id = found[0][0] if found else ""
        standing = await answered(lambda: self._engine.inspect(docker_id)) if found else None
        if standing is None and saved.pid is not None:
            self._ended(container, None)
            return
        if standing is None or standing.is_new:
            await self._removed(container)
            self._failed(container, NOT_MADE)
            return
        self._identify(container, docker_id)
        # A custom executor needs the new socket to reconnect.
        with contextlib.suppress(OSError):
            await asyncio.to_thread(self._starting.link_socket)
        await self._run(container, saved.sandbox, known=saved.pid is not None, again=True)

    async def _run(
        self, container: Container, parts: tuple[str, ...], *, known: bool, again: bool = False
    ) -> None:
        """Supervise a started or recovered container until it exits."""
        docker_id = container.docker_id
        files = OutputFiles(self._work_dir, parts, str(self._notes / container.container_id))
        found = await answered(lambda: self._engine.inspect(docker_id))
        tty = found is not None and found.tty
        copying = container.copying = Copying(self._engine, docker_id, files, self._files, tty=tty)
        await copying.start(again=again)
        container.phase = Phase.RUNNING
        if found is not None and found.addresses:
            self._events.container_addressed(container.container_id, found.addresses)
        if not known:
            pid = found.pid if found is not None else 0
            self._events.container_started(container.container_id, pid, start_ticks(pid))
            self._events.containers_told()
        if container.signal is not None:
            self._spawn(self._changing.insist(container))
        self._changing.apply(container)
        while found is not None and found.alive:
            await container.look.wait()
            container.look.clear()
            found = await answered(lambda: self._engine.inspect(docker_id))
        await copying.finish(removed=found is None)
        self._lost_bytes.inc(copying.lost_bytes)
        self._ended(container, found)

    def _ended(self, container: Container, found: Standing | None) -> None:
        container_id = container.container_id
        exit = found.exit(container.signal) if found is not None else Exit(None, GONE)
        if found is not None and found.oom_killed and not container.oom_kills:
            # The "oom" event was missed or has not arrived yet.
            self._oom_kills.inc()
        if found is not None and found.out_of_memory:
            self._events.container_limited(container_id, self._out_of_memory(container, fatal=True))
        self._forget(container)
        self._kept[container_id] = container.docker_id if found is not None else ""
        self._events.container_ended(container_id, exit)
        self._events.containers_told()

    def _out_of_memory(self, container: Container, *, fatal: bool) -> Limitation:
        limits = container.applied or limits_of(container.resources, self.settings)
        mem_mb = limits.mem_bytes // 2**20
        what = "it" if fatal else "a process of the container, which is still running,"
        return Limitation(
            pb.TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY,
            f"Memory limit exceeded: the kernel killed {what} at its limit of {mem_mb} MB",
            Resources.of(mem=mem_mb),
            fatal=fatal,
        )

    def _failed(self, container: Container, text: str) -> None:
        self._forget(container)
        self._kept[container.container_id] = ""
        self._events.container_failed(container.container_id, text)
        self._events.containers_told()

    async def _give_up(self, container: Container, error: Exception) -> None:
        """Remove and fail a container after an internal error, so that its task terminates."""
        log.error("supervision failed", container=container.container_id, error=error)
        await self._removed(container)
        if container.container_id in self._containers:
            text = f"internal error of the agent: {type(error).__name__}: {error}"
            if container.phase is Phase.PREPARING:
                self._failed(container, text)
            else:
                self._forget(container)
                self._kept[container.container_id] = ""
                self._events.container_ended(container.container_id, Exit(None, text))
                self._events.containers_told()

    async def _removed(self, container: Container) -> None:
        if container.docker_id:
            await self._removing.remove(container.docker_id)
        else:
            await self._removing.remove_unknown(container.agent_id, container.container_id)

    # --- Docker events ---------------------------------------------------------------------------

    async def _listen(self) -> None:
        """Follow Docker events, inspecting all containers again after each reconnect."""
        since_s = int(time.time())
        async for _ in Pauses(LISTEN_AGAIN_S):
            try:
                events = self._engine.events(since_s)
                async with contextlib.aclosing(events):
                    async for docker_id, what in events:
                        # dockerd shares our clock. Overlap by a second to miss nothing.
                        since_s = int(time.time()) - 1
                        if not what:
                            self._there.set()
                            log.info("connected to dockerd", version=self._engine.dockerd.version)
                            self._look_at_all()
                        elif (container := self._by_docker_id.get(docker_id)) is not None:
                            self._heard(container, what)
                log.warning("dockerd closed the event stream")
            except EngineError as error:
                log.warning("docker event stream failed", error=error)
            except Exception as error:
                # Keep listening, or no further exits would be noticed.
                log.exception("failed to handle docker event", error=error)

    def _heard(self, container: Container, what: str) -> None:
        if what == "oom":
            # The victim can be any process, so the container may survive.
            container.oom_kills += 1
            self._oom_kills.inc()
            log.info("process was oom-killed", container=container.container_id)
            if container.oom_kills == 1:
                self._spawn(self._tell_if_it_goes_on(container))
        else:
            container.look.set()

    async def _tell_if_it_goes_on(self, container: Container) -> None:
        """Report a non-fatal memory limitation if the container survives an OOM kill."""
        await asyncio.sleep(GOES_ON_S)
        if container.container_id in self._containers:
            limitation = self._out_of_memory(container, fatal=False)
            self._events.container_limited(container.container_id, limitation)
            self._events.containers_told()

    def _look_at_all(self) -> None:
        for container in self._containers.values():
            container.look.set()

    # --- Bookkeeping -----------------------------------------------------------------------------

    def _live(self, container: Container, life: Coroutine[Any, Any, None]) -> None:
        self._containers[container.container_id] = container

        async def guarded() -> None:
            try:
                await life
            except Exception as error:
                await self._give_up(container, error)

        self._spawn(guarded())

    def _identify(self, container: Container, docker_id: str) -> None:
        container.docker_id = docker_id
        self._by_docker_id[docker_id] = container

    def _forget(self, container: Container) -> None:
        self._containers.pop(container.container_id, None)
        self._by_docker_id.pop(container.docker_id, None)
        container.gone = True
        container.asked.set()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _text_of(error: Exception) -> str:
    if isinstance(error, MesosPyError):
        return error.message
    if isinstance(error, OSError):
        return f"cannot prepare the container: {error}"
    return str(error)
