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
import os
import time
from collections.abc import Coroutine, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from agent.containers.docker.cgroups import remove_parent
from agent.containers.docker.cleanup import known_agents
from agent.containers.docker.control import ContainerControl
from agent.containers.docker.devices import reads_cdi
from agent.containers.docker.engine import Engine, EngineError
from agent.containers.docker.execs import ExecResult, ExecRunner
from agent.containers.docker.exit_status import ContainerState
from agent.containers.docker.limits import limits_of
from agent.containers.docker.log_copier import LogCopier
from agent.containers.docker.logs import OutputFiles, check_positions_format
from agent.containers.docker.records import Container, NotStarted, Phase
from agent.containers.docker.retries import Attempts, ContainerRemover, retry_forever
from agent.containers.docker.settings import DockerSettings, cgroup_parent
from agent.containers.docker.startup import ContainerStarter, UriFetcher, unless_killed
from agent.containers.docker.statistics import usage_of
from agent.containers.docker.stdin import STDIN_CUT, Attachments
from agent.containers.docker.weights import ParentWeights
from agent.containers.events import ContainerEvents, requester_of
from agent.containers.signals import TaskSignals
from agent.core.recovery import SavedContainer
from agent.core.state.effects import ContainerSpec, Signal
from agent.core.state.records import Exit
from agent.core.state.volume_mounts import without_volumes
from agent.core.tasks.returns import RESTARTED
from agent.isolation.base import Limitation
from agent.os_level.sandbox import STDOUT
from agent.os_level.signalling.targets import Target
from agent.os_level.users import Users
from mesos_py.base.procfs import start_ticks
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.model.sidecars import MAIN
from mesos_py.model.stopping import SIGNALS
from mesos_py.resources import Resources
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.docker")

# Timeout for removing the remaining containers on shutdown.
CLOSE_S: Final = 20.0
FILE_THREADS: Final = 2
# Maximum delay between attempts to reconnect to the event stream.
RECONNECT_S: Final = 1.0
# A container that is still running this long after an OOM kill has survived it.
OOM_SURVIVAL_S: Final = 1.0
GONE: Final = "its Docker container was removed externally"
NOT_CREATED: Final = "the agent exited before the Docker container was started"


class DockerLauncher:
    """Launches and supervises Docker containers. Must be used from one event loop."""

    def __init__(
        self,
        settings: DockerSettings,
        work_dir: str,
        endpoint: str,
        events: ContainerEvents,
        fetcher: UriFetcher,
        metrics: Metrics,
        signals: TaskSignals | None = None,
        *,
        users: Users | None = None,
    ) -> None:
        """Create the launcher. `endpoint` is the address of the agent's executor service.

        Without `signals`, every signal goes through dockerd.
        """
        self.settings = settings
        self._work_dir = work_dir
        self._events = events
        self._engine = Engine(settings)
        self._starter = ContainerStarter(self._engine, settings, work_dir, endpoint, fetcher, users)
        self.images = self._starter.images
        self._remover = ContainerRemover(self._engine)
        self._control = ContainerControl(self._engine, settings, self._spawn, signals)
        self.stdin = Attachments(self._engine, work_dir)
        self._execs = ExecRunner(self._engine)
        self._containers: dict[str, Container] = {}
        self._weights = ParentWeights(settings.cgroup_root, self._containers.values())
        self._by_docker_id: dict[str, Container] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._agent_ids: set[str] = set()
        # Container id -> Docker id ("" if already removed) of exited containers. They stay in
        # dockerd until their exit status is checkpointed.
        self._exited: dict[str, str] = {}
        # Checkpointed containers that `recover` has not adopted yet, with the last signal requested
        # for each.
        self._expected: dict[str, Signal | None] = {}
        self._expected_stops: dict[str, str] = {}
        # Set once the event stream has connected for the first time.
        self._connected = asyncio.Event()
        self._files = ThreadPoolExecutor(FILE_THREADS, thread_name_prefix="docker-files")
        self._positions_dir = Path(work_dir, "docker", "output")
        self._register_metrics(metrics)

    def _register_metrics(self, metrics: Metrics) -> None:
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
        return len(self._remover.orphans) + stuck

    def __len__(self) -> int:
        return len(self._containers)

    def __contains__(self, container_id: str) -> bool:
        known = (self._containers, self._exited, self._expected)
        return any(container_id in each for each in known)

    async def start(self, saved: Sequence[SavedContainer] = (), *, required: bool = True) -> None:
        """Create the state directories and connect to dockerd. Raises OSError, UnsupportedFormat.

        If dockerd is unreachable, raise Unavailable when `required` is set. Otherwise keep trying
        in the background, and delay container operations until dockerd responds. Signals for the
        containers in `saved` are queued until `recover` is called.
        """
        self._expected = dict.fromkeys(each.container_id for each in saved)
        self._make_directories()
        # Check now, because an error during recovery would remove the container.
        check_positions_format(self._positions_dir)
        try:
            await self._engine.connect()
        except Unavailable as error:
            if required:
                raise
            log.warning("waiting for dockerd", error=error)
            self._spawn(self._connect())
            return
        self._follow_dockerd()
        await self._connected.wait()

    async def _connect(self) -> None:
        async for _ in Attempts():
            with contextlib.suppress(Unavailable):
                await self._engine.connect()
                self._follow_dockerd()
                return

    def _follow_dockerd(self) -> None:
        self._spawn(self._listen())
        if self.settings.weight_parent:
            self._spawn(self._weights.follow(self._engine.dockerd.cgroup_driver))

    def _make_directories(self) -> None:
        for path, mode in (
            (self._positions_dir.parent, 0o711),
            (self._positions_dir, 0o700),
            # Executors of other users need to reach the socket, but not to list the directory.
            (self._starter.socket_dir, 0o711),
        ):
            path.mkdir(exist_ok=True)
            path.chmod(mode)

    # --- Commands --------------------------------------------------------------------------------

    def launch(self, spec: ContainerSpec) -> None:
        self._agent_ids.add(spec.agent_id)
        container = Container(spec.container_id, spec.agent_id, spec.resources())
        self._supervise(container, self._launch(container, spec))

    def kill(self, container_id: str, number: Signal) -> None:
        if container_id in self._expected:
            self._expected[container_id] = number
        container = self._containers.get(container_id)
        if container is None:
            return
        first = container.signal is None
        container.signal = number
        container.kill_requested.set()
        if first and container.phase is Phase.RUNNING:
            self._spawn(self._control.kill_until_gone(container))

    def stop(self, container_id: str, name: str) -> None:
        """Stop a container gracefully, sending the signal `name` instead of SIGTERM."""
        if container_id in self._expected:
            self._expected_stops[container_id] = name
        if (container := self._containers.get(container_id)) is not None:
            container.stop_signal = name
        self.kill(container_id, Signal.TERM)

    def notify(self, container_id: str, name: str, *, is_notice: bool = False) -> None:
        """Send a signal to the program of a running container."""
        container = self._containers.get(container_id)
        if container is not None and container.phase is Phase.RUNNING:
            self._spawn(self._control.notify(container, SIGNALS[name], is_notice=is_notice))

    def signal_targets(self, container_id: str) -> dict[str, Target] | None:
        """Return the `Target` for signaling a container directly, or None if it has none."""
        container = self._containers.get(container_id)
        return {MAIN: container.target} if container and container.target else None

    def update(self, container_id: str, resources: Resources) -> None:
        container = self._containers.get(container_id)
        if container is not None:
            container.resources = resources
            self._weights.changed()
            self._control.apply(container)

    def forget(self, container_id: str) -> None:
        """Remove an exited container, now that its exit status is checkpointed."""
        docker_id = self._exited.pop(container_id, "")
        if docker_id:
            self._spawn(self._remover.remove(docker_id))

    def flush(self) -> None:
        """Do nothing: Docker requests are not batched."""

    async def check(self) -> str:
        """Ping dockerd. Return the problem, or "" if it responds."""
        try:
            await self._engine.ping()
        except EngineError as error:
            return f"dockerd is not responding: {error}"
        return ""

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
    ) -> ExecResult | None:
        """Run a command in a container, or return None if the container is not running.

        Cancellation kills the command. The result's `code` is None if dockerd failed.
        """
        container = self._containers.get(container_id)
        if container is None or container.phase is not Phase.RUNNING:
            return None
        try:
            return await self._execs.run(container.docker_id, argv, environment)
        except EngineError as error:
            return ExecResult(None, str(error))

    def recover(self, agent_id: str, saved: Sequence[SavedContainer]) -> asyncio.Task[None]:
        """Resume supervision of checkpointed containers and remove orphans.

        The exit of each container in `saved` is reported exactly once. Orphans are other containers
        labelled with an agent id that this work directory has used. Call this once the executor
        service is listening, so that executors can reconnect. The returned task completes when all
        orphans have been found.
        """
        for each in saved:
            container = Container(each.container_id, agent_id, without_volumes(each.resources))
            container.signal = self._expected.pop(each.container_id, None)
            container.stop_signal = self._expected_stops.pop(each.container_id, None)
            self._supervise(container, self._recover_container(container, each))
        return self._spawn(self._remove_orphans(agent_id))

    async def _remove_orphans(self, agent_id: str) -> None:
        await self._connected.wait()
        self._agent_ids |= {agent_id, *await asyncio.to_thread(known_agents, self._work_dir)}
        for each in sorted(self._agent_ids):
            find = functools.partial(self._engine.find_by_labels, agent_id=each)
            for docker_id, container_id in await retry_forever(find):
                if container_id not in self:
                    log.info("orphan removed", container=container_id, agent=each)
                    self._spawn(self._remover.remove(docker_id))

    async def close(self) -> None:
        """Remove all containers without reporting their exits, and disconnect."""
        await self._stop()
        left = {*self._remover.pending, *filter(None, self._exited.values())}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S if self._connected.is_set() else 0):
                await asyncio.gather(
                    *map(self._remover.remove, left),
                    *map(self._remove, self._containers.values()),
                )
        if self._remover.pending:
            log.error("docker containers not removed", docker=sorted(self._remover.pending))
        driver = self._engine.dockerd.cgroup_driver
        await self._weights.reset(driver)
        for agent_id in self._agent_ids:
            remove_parent(cgroup_parent(self.settings.cgroup_root, agent_id, driver))
        await self._disconnect()

    async def detach(self) -> None:
        """Disconnect, leaving containers running for the next agent run to recover."""
        await self._stop()
        await self._disconnect()

    async def _stop(self) -> None:
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for container in self._containers.values():
            if container.copier is not None:
                await container.copier.cancel()

    async def _disconnect(self) -> None:
        self.stdin.close()
        await self._engine.close()
        self._files.shutdown()

    # --- Container lifecycle ---------------------------------------------------------------------

    async def _launch(self, container: Container, spec: ContainerSpec) -> None:
        create_sent = start_sent = False
        requester = requester_of(spec, self._events)
        if not self._connected.is_set():
            requester.report_wait("waiting for dockerd to respond")
        try:
            await unless_killed(container, self._connected.wait())
            request = await self._starter.prepare(container, spec, requester)
            self._events.image_resolved(spec.container_id, container.image_digest)
            self._events.flush_container_events()
            if spec.device_edits.hooks and not reads_cdi(self._engine.dockerd, spec.device_edits):
                text = "dockerd does not read the CDI files, so their hooks are skipped"
                log.warning(text, container=spec.container_id)
            create_sent = True
            self._identify(container, await self._starter.create(container, request))
            await self.stdin.attach(container, request)
            start_sent = True
            await self._starter.start(container)
            await self._starter.size_terminal(container, request)
        except (NotStarted, MesosPyError, EngineError, OSError, ValueError) as error:
            if create_sent:
                await self._remove(container)
            self._failed(container, _error_message(error), never_ran=not start_sent)
            return
        await self._run(container, spec.sandbox, known=False)

    async def _recover_container(self, container: Container, saved: SavedContainer) -> None:
        """Find a checkpointed container, then supervise it or report that it is gone."""
        await self._connected.wait()
        labels = {"agent_id": container.agent_id, "container_id": container.container_id}
        found = await retry_forever(functools.partial(self._engine.find_by_labels, **labels))
        docker_id = found[0][0] if found else ""
        state = await retry_forever(lambda: self._engine.inspect(docker_id)) if found else None
        if state is None and saved.pid is not None:
            self._ended(container, None)
            return
        if state is None or state.is_new:
            await self._remove(container)
            # Check whether the container could have run. Its log files are created before the
            # container itself, so if they exist, the container may have run and been removed.
            stdout = Path(self._work_dir, *saved.sandbox, STDOUT)
            logs_exist = await asyncio.to_thread(os.path.lexists, stdout)
            self._failed(container, NOT_CREATED if logs_exist else RESTARTED)
            return
        self._identify(container, docker_id)
        if self.stdin.was_cut(container.container_id):
            await self._remove(container)
            self._report_lost(container, STDIN_CUT)
            return
        # A custom executor needs the new socket to reconnect.
        with contextlib.suppress(OSError):
            await asyncio.to_thread(self._starter.link_socket)
        await self._run(container, saved.sandbox, known=saved.pid is not None, resume=True)

    async def _run(
        self, container: Container, parts: tuple[str, ...], *, known: bool, resume: bool = False
    ) -> None:
        """Supervise a started or recovered container until it exits."""
        docker_id = container.docker_id
        files = OutputFiles(
            self._work_dir, parts, str(self._positions_dir / container.container_id)
        )
        found = await retry_forever(lambda: self._engine.inspect(docker_id))
        tty = found is not None and found.tty
        copier = container.copier = LogCopier(
            self._engine,
            docker_id,
            files,
            self._files,
            lambda: container.signal is Signal.KILL,
            tty=tty,
        )
        await copier.start(resume=resume, terminal=self.stdin.terminal(container.container_id))
        if found is not None:
            self._control.locate(container, found)
        container.phase = Phase.RUNNING
        self._weights.changed()
        if found is not None and found.addresses:
            self._events.container_addressed(container.container_id, found.addresses)
        if not known:
            pid = found.pid if found is not None else 0
            self._events.container_started(container.container_id, pid, start_ticks(pid))
            self._events.flush_container_events()
        if container.signal is not None:
            self._spawn(self._control.kill_until_gone(container))
        self._control.apply(container)
        while found is not None and found.alive:
            await container.changed.wait()
            container.changed.clear()
            found = await retry_forever(lambda: self._engine.inspect(docker_id))
        await copier.finish(removed=found is None)
        self._lost_bytes.inc(copier.lost_bytes)
        self._ended(container, found)

    def _ended(self, container: Container, found: ContainerState | None) -> None:
        container_id = container.container_id
        exit = found.exit(container.signal_number) if found is not None else Exit(None, GONE)
        if found is not None and found.oom_killed and not container.oom_kills:
            # The "oom" event was missed or has not arrived yet.
            self._oom_kills.inc()
        if found is not None and found.out_of_memory:
            self._events.container_limited(container_id, self._out_of_memory(container, fatal=True))
        self._forget(container)
        self._exited[container_id] = container.docker_id if found is not None else ""
        self._events.container_ended(container_id, exit)
        self._events.flush_container_events()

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

    def _failed(self, container: Container, text: str, *, never_ran: bool = False) -> None:
        self._forget(container)
        self._exited[container.container_id] = ""
        self._events.container_failed(container.container_id, text, never_ran=never_ran)
        self._events.flush_container_events()

    async def _abort(self, container: Container, error: Exception) -> None:
        """Remove and fail a container after an internal error, so that its task terminates."""
        log.error("supervision failed", container=container.container_id, error=error)
        await self._remove(container)
        if container.container_id in self._containers:
            text = f"internal error of the agent: {type(error).__name__}: {error}"
            if container.phase is Phase.PREPARING:
                self._failed(container, text)
            else:
                self._report_lost(container, text)

    def _report_lost(self, container: Container, text: str) -> None:
        self._forget(container)
        self._exited[container.container_id] = ""
        self._events.container_ended(container.container_id, Exit(None, text))
        self._events.flush_container_events()

    async def _remove(self, container: Container) -> None:
        if container.docker_id:
            await self._remover.remove(container.docker_id)
        else:
            await self._remover.remove_unknown(container.agent_id, container.container_id)

    # --- Docker events ---------------------------------------------------------------------------

    async def _listen(self) -> None:
        """Follow Docker events, inspecting all containers again after each reconnect."""
        since_s = int(time.time())
        async for _ in Attempts(RECONNECT_S):
            try:
                events = self._engine.events(since_s)
                async with contextlib.aclosing(events):
                    async for docker_id, what in events:
                        # dockerd shares our clock. Overlap by a second to miss nothing.
                        since_s = int(time.time()) - 1
                        if not what:
                            self._connected.set()
                            log.info("connected to dockerd", version=self._engine.dockerd.version)
                            self._inspect_all()
                        elif (container := self._by_docker_id.get(docker_id)) is not None:
                            self._on_event(container, what)
                log.warning("dockerd closed the event stream")
            except EngineError as error:
                log.warning("docker event stream failed", error=error)
            except Exception as error:
                # Keep listening, or no further exits would be noticed.
                log.exception("failed to handle docker event", error=error)

    def _on_event(self, container: Container, what: str) -> None:
        if what == "oom":
            # The victim can be any process, so the container may survive.
            container.oom_kills += 1
            self._oom_kills.inc()
            log.info("process was oom-killed", container=container.container_id)
            if container.oom_kills == 1:
                self._spawn(self._report_survived_oom(container))
        else:
            container.changed.set()

    async def _report_survived_oom(self, container: Container) -> None:
        """Report a non-fatal memory limitation if the container survives an OOM kill."""
        await asyncio.sleep(OOM_SURVIVAL_S)
        if container.container_id in self._containers:
            limitation = self._out_of_memory(container, fatal=False)
            self._events.container_limited(container.container_id, limitation)
            self._events.flush_container_events()

    def _inspect_all(self) -> None:
        for container in self._containers.values():
            container.changed.set()

    # --- Bookkeeping -----------------------------------------------------------------------------

    def _supervise(self, container: Container, lifecycle: Coroutine[Any, Any, None]) -> None:
        self._containers[container.container_id] = container

        async def guarded() -> None:
            try:
                await lifecycle
            except Exception as error:
                await self._abort(container, error)

        self._spawn(guarded())

    def _identify(self, container: Container, docker_id: str) -> None:
        container.docker_id = docker_id
        self._by_docker_id[docker_id] = container

    def _forget(self, container: Container) -> None:
        self.stdin.forget(container.container_id)
        if self._control.signals is not None:
            self._control.signals.forget(container.container_id)
        self._containers.pop(container.container_id, None)
        self._by_docker_id.pop(container.docker_id, None)
        self._weights.changed()
        container.exited = True
        container.kill_requested.set()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


def _error_message(error: Exception) -> str:
    if isinstance(error, MesosPyError):
        return error.message
    if isinstance(error, OSError):
        return f"cannot prepare the container: {error}"
    return str(error)
