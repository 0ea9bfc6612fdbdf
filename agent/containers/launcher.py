"""The posix containerizer, which runs containers as host processes through the warden.

    fetch URIs -> pull an image -> prepare (user, sandbox, isolators) -> warden starts the process
    -> isolate and watch -> exit -> end isolation -> report exit -> clean up

Preparation and isolator calls run in threads. Preparation is skipped if there are no isolators or
volumes and the user is cached.

For a task with set-up steps or sidecars, the process that the warden starts is a supervisor.

If the warden dies, its tasks are reparented to the agent, which is also a subreaper, and a new
warden handles further launches. If the agent restarts, it reconnects to the warden to learn the
state of each container. If both died, containers are watched through pidfds.
"""

from __future__ import annotations

import asyncio
import enum
import signal
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from agent.checks.command import CommandProbes, kill_orphaned_probes
from agent.containers.events import ProbedContainerEvents, requester_of
from agent.containers.images.runtime import ImageRuntime
from agent.containers.nested.nested_processes import NestedProcesses
from agent.containers.pausing.lease_client import LeaseClient
from agent.containers.recovery import pidfd_watcher, reconcile
from agent.containers.recovery.orphans import Orphans, find_started_pid
from agent.containers.recovery.reconcile import EXIT_UNOBSERVED, LOST_AT_START
from agent.containers.signals import TaskSignals
from agent.containers.start_requests import start_request
from agent.containers.stdin import StdinSockets
from agent.containers.supervisor import outcomes
from agent.containers.supervisor.client import Supervisors
from agent.containers.supervisor.plans import build_plan
from agent.containers.supervisor.protocol import NOTIFY, STOP
from agent.containers.warden import protocol
from agent.containers.warden.client import WardenClient, attach, remove_results
from agent.containers.warden.server import OnAgentLoss
from agent.core.recovery import SavedContainer
from agent.core.state.check_state import Outcome
from agent.core.state.effects import ContainerSpec, Signal
from agent.core.state.records import Exit
from agent.core.tasks import sidecars
from agent.core.tasks.nested import is_nested_id, terminal_size
from agent.core.tasks.returns import RESTARTED
from agent.fetcher.fetcher import Fetcher
from agent.isolation.base import NOTHING, Limitation, Preparation
from agent.isolation.runner import IsolatorRunner, isolator_container
from agent.os_level import sandbox
from agent.os_level.processes import become_subreaper, start_ticks
from agent.os_level.signalling.targets import Target
from agent.os_level.spawn import StartRequest
from agent.os_level.users import User, Users
from agent.os_level.volume_links import SandboxDir
from agent.sandboxes.temporary import TempDirs
from agent.sharing.requester import Requester
from agent.volumes.links import VolumeLinks
from mesos_py.errors import MesosPyError, Refused
from mesos_py.model.images import has_image
from mesos_py.model.sidecars import MAIN
from mesos_py.model.stopping import SIGNALS
from mesos_py.model.task_input import STDIN_LABEL
from mesos_py.model.task_output import PIPED_LABEL
from mesos_py.resources import Resources
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.containers")

STOPPED = "stopped before it was started"
# The placeholder container id for commands that the agent runs for itself through `run_probe`.
_AGENT = "agent"
# Throttle restarts of a warden that keeps crashing.
RESTART_PAUSE_S = 1.0
QUICK_RESTARTS = 3
RESTARTS_WINDOW_S = 60.0


class Phase(enum.Enum):
    PREPARING = enum.auto()
    STARTING = enum.auto()
    RUNNING = enum.auto()
    # The warden has reported the exit, but isolators may still hold processes.
    ENDING = enum.auto()


@dataclass(slots=True, eq=False)
class TrackedContainer:
    container_id: str
    sandbox: tuple[str, ...]
    phase: Phase = Phase.PREPARING
    pid: int = 0
    start_ticks: int = 0
    # The start request, kept until the warden replies.
    request: StartRequest | None = None
    # The last requested signal.
    signal: Signal | None = None
    # The signal name passed to `stop`, which replaces SIGTERM. "" selects the default stop signal.
    stop_signal: str | None = None


class Launcher:
    """Launches and supervises posix containers. Must run on the main thread's event loop."""

    def __init__(
        self,
        work_dir: str,
        events: ProbedContainerEvents,
        fetcher: Fetcher,
        on_agent_loss: OnAgentLoss = OnAgentLoss.KILL,
        recovery_timeout_s: float = 900.0,
    ) -> None:
        """Create the launcher.

        `on_agent_loss` decides whether containers survive this process. With WAIT, the warden kills
        them unless an agent reconnects within `recovery_timeout_s`.
        """
        self._work_dir = work_dir
        self._events = events
        self._fetcher = fetcher
        self._on_agent_loss = on_agent_loss
        self._recovery_timeout_s = recovery_timeout_s
        self.users = Users()
        # Whether named volumes are closed to other users.
        self.private_volumes = False
        self.images: ImageRuntime | None = None
        self.temp_dirs: TempDirs | None = None
        self.stdin = StdinSockets(work_dir)
        self.supervisors = Supervisors(work_dir, self._on_supervisor_report)
        self._volumes = VolumeLinks(work_dir)
        self._containers: dict[str, TrackedContainer] = {}
        self._warden: WardenClient | None = None
        # Requests queued while there is no warden.
        self._queued: list[list[Any]] = []
        # Whether the warden was started by an earlier run of this agent.
        self._inherited = False
        self._warden_version = protocol.VERSION
        self._orphans = Orphans(self._ended, self._events.flush_container_events)
        self._losses_s: deque[float] = deque(maxlen=QUICK_RESTARTS)
        self._restart: asyncio.Task[None] | None = None
        # Containers listed in `warden.ends` whose results are not yet checkpointed.
        self._saved_results: set[str] = set()
        self.isolator_runner = IsolatorRunner([])
        self.probes = CommandProbes(self._send, events.probe_ended)
        self.nested_processes = NestedProcesses(self._send)
        self.leases = LeaseClient(self._send, self.flush)
        self.signals = TaskSignals(self._send, self.flush)

    async def start(self, saved: Sequence[SavedContainer] = ()) -> None:
        """Attach to or start the warden, and recover the checkpointed containers in `saved`.

        Exits that happened while the agent was down are reported as events. Containers that the
        warden has but `saved` lacks are killed.
        """
        become_subreaper()
        for each in saved:
            # Signals requested during recovery are recorded now and sent afterwards.
            self._containers[each.container_id] = TrackedContainer(each.container_id, each.sandbox)
        self._fetcher.start()
        self.stdin.recover(self._containers)
        self.supervisors.recover(self._containers)
        for request in self.supervisors.probed_requests():
            self.probes.restore(request)
        if self.images is not None:
            await self.images.start(saved)
        attached = await asyncio.to_thread(attach, self._work_dir)
        self.signals.can_stop = attached is None or attached.version >= protocol.STOPS_SINCE
        since: list[list[Any]] = []
        if attached is None:
            known = await asyncio.to_thread(reconcile.from_results_file, self._work_dir)
            self._saved_results = set(known.results)
            await asyncio.to_thread(kill_orphaned_probes, {each.container_id for each in saved})
        else:
            known, since = reconcile.from_warden(attached)
        outcomes = await asyncio.to_thread(
            reconcile.determine_outcomes, saved, known, self._start_attempted
        )
        recovered = reconcile.recovered(saved, outcomes)
        await asyncio.to_thread(self.isolator_runner.recover, recovered)
        for each in saved:
            self._recover_container(each, outcomes[each.container_id])
        self._drop_unknown({each.container_id for each in saved}, known)
        # New warden messages can arrive from here on.
        if attached is None:
            await self._start_warden()
        else:
            warden = WardenClient(self)
            await warden.take_over(attached)
            self.nested_processes.supported = attached.version >= protocol.NESTED_SINCE
            self._warden_version = attached.version
            warden.send(["on_agent_loss", self._on_agent_loss.value, self._recovery_timeout_s])
            self._inherited = True
            self._use(warden)
        self.on_warden_messages(since)

    def _recover_container(self, saved: SavedContainer, outcome: reconcile.Outcome) -> None:
        container_id = saved.container_id
        container = self._containers[container_id]
        container.phase = Phase.RUNNING
        if isinstance(outcome, reconcile.Reported):
            self._handle_message(outcome.message)
        elif isinstance(outcome, reconcile.Failed):
            self._fail(container_id, outcome.text)
        elif isinstance(outcome, reconcile.ExitedUnobserved):
            self._ended(container_id, Exit(None, EXIT_UNOBSERVED))
        else:
            log.info("container recovered", container=container_id, pid=outcome.pid)
            container.pid, container.start_ticks = outcome.pid, saved.start_ticks
            self.probes.on_running(container_id, outcome.pid)
            if outcome.detached is not None:
                self._orphans.add_detached(container_id, outcome.detached)
            if saved.pid is None:
                self._started(container_id, outcome.pid)
            else:
                self._report_addresses(container_id)
                self.isolator_runner.resume(container_id, self._limitation_callback(container_id))
                self._report_progress(container_id)
            if container.signal is not None:
                self.kill(container_id, container.signal)

    def _drop_unknown(self, checkpointed: set[str], known: reconcile.WardenState) -> None:
        """Kill or forget the warden's containers whose checkpoint records were lost."""
        for container_id in (known.alive or {}).keys() - checkpointed:
            log.warning("killing unknown container", container=container_id)
            self._send(["signal", container_id, int(signal.SIGKILL)])
        for container_id in known.results.keys() - checkpointed:
            self.forget(container_id)

    def _start_attempted(self, where: tuple[str, ...]) -> bool:
        """Return whether a start was attempted, judging by the sandbox's stdout file."""
        return Path(self._work_dir, *where, sandbox.STDOUT).exists()

    def __len__(self) -> int:
        return len(self._containers)

    @property
    def holds_leases(self) -> bool:
        """Whether the warden's version can resume paused containers if the agent dies."""
        return self._warden_version >= protocol.LEASES_SINCE

    def _images_of(self, container_id: str) -> ImageRuntime | None:
        """Return the `ImageRuntime` if the container's main command runs on runc, else None."""
        return self.images if self.images is not None and container_id in self.images else None

    def _bundles_of(self, container_id: str) -> ImageRuntime | None:
        """Return the `ImageRuntime` if the main command, a set-up step or a sidecar uses runc."""
        return self.images if self.images and self.images.has_bundles(container_id) else None

    # --- Commands --------------------------------------------------------------------------------

    def launch(self, spec: ContainerSpec) -> None:
        """Begin launching a container. Call `flush` afterwards."""
        container = TrackedContainer(spec.container_id, spec.sandbox)
        self._containers[spec.container_id] = container
        if spec.command.uris:
            self._fetcher.begin(
                spec,
                self.users.find,
                lambda reason: self._fetched(container, spec, reason),
                self._requester(spec),
            )
        else:
            self._continue_launch(container, spec)

    def _requester(self, spec: ContainerSpec) -> Requester:
        return requester_of(spec, self._events)

    def _fetched(
        self, container: TrackedContainer, spec: ContainerSpec, reason: Exception | None
    ) -> None:
        if reason is None and container.signal is None:
            self._continue_launch(container, spec)
            self.flush()
        else:
            self._abort_launch(container, reason)

    def _continue_launch(self, container: TrackedContainer, spec: ContainerSpec) -> None:
        if sidecars.uses_images(spec):
            # Without an image runtime, validation has already rejected the task.
            assert self.images is not None
            pulling = self.images.prepare(spec, self._prepare_in_thread, self._requester(spec))
            pulling.add_done_callback(partial(self._prepared, container, spec))
            return
        user = self.users.known(spec.user)
        plain = not (spec.volumes or spec.has_label(STDIN_LABEL)) and (
            spec.container is None
            or not (spec.container.volumes or spec.container.HasField("tty_info"))
        )
        if user is not None and not self.isolator_runner.active and plain:
            self._request(container, spec, user, NOTHING)
            return
        self._prepare_in_thread(spec).add_done_callback(partial(self._prepared, container, spec))

    def kill(self, container_id: str, number: Signal) -> None:
        """Signal all of a container's processes. Call `flush` afterwards."""
        container = self._containers.get(container_id)
        if container is None:
            return
        if images := self._bundles_of(container_id):
            images.stop(container_id)
            is_runc = container_id in images and container_id not in self.supervisors
            if is_runc and images.is_starting(container_id):
                number = Signal.KILL  # The container has no process yet that could handle SIGTERM.
        container.signal = number
        self._fetcher.stop(container_id)
        if container.phase is not Phase.PREPARING:
            self._deliver(container, number)
        if number is Signal.KILL and container.phase is Phase.RUNNING:
            self.isolator_runner.kill(container_id)

    def stop(self, container_id: str, name: str) -> None:
        """Stop a container gracefully, sending signal `name` to its program before any children."""
        if (container := self._containers.get(container_id)) is not None:
            container.stop_signal = name
            self.kill(container_id, Signal.TERM)

    def notify(self, container_id: str, name: str) -> None:
        """Send a signal to the program of a running container."""
        if container_id in self.supervisors:
            self.supervisors.send(container_id, NOTIFY, SIGNALS[name])
        elif (container := self._containers.get(container_id)) is not None and container.pid:
            self.signals.notify(self._target(container), SIGNALS[name])

    def _target(self, container: TrackedContainer) -> Target:
        has_init = self._images_of(container.container_id) is not None
        return Target(container.container_id, container.pid, container.start_ticks, has_init)

    def _deliver(self, container: TrackedContainer, request: Signal) -> None:
        container_id, number = container.container_id, int(request)
        if request is Signal.TERM and container_id in self.supervisors:
            # If the send fails, the supervisor has not started any program yet, so fall through to
            # a plain SIGTERM.
            if self.supervisors.send(
                container_id, STOP, SIGNALS.get(container.stop_signal or "", 0)
            ):
                return
        elif request is Signal.TERM and container.stop_signal is not None and container.pid:
            images = self._images_of(container_id)
            default = images.stop_signal(container_id) if images else ""
            number = SIGNALS.get(container.stop_signal or default, number)
            if self.signals.can_stop:
                self._orphans.spare(container_id)
                self.signals.stop(self._target(container), number)
                return
        if container_id in self._orphans:
            self._orphans.signal(container_id, number)
        else:
            self._send(["signal", container_id, number])

    def signal_targets(self, container_id: str) -> dict[str, Target] | None:
        """Return a `Target` for signaling the main program and each sidecar, by name."""
        if container_id in self.supervisors:
            return outcomes.targets_in(self.supervisors.report(container_id))
        container = self._containers.get(container_id)
        return {MAIN: self._target(container)} if container and container.pid else {}

    def update(self, container_id: str, resources: Resources) -> None:
        if container_id in self._containers:
            self.isolator_runner.update(container_id, resources)

    def forget(self, container_id: str) -> None:
        """Let the warden drop an exit status that is now checkpointed. Call `flush` afterwards."""
        if images := self._bundles_of(container_id):
            images.forget(container_id)
        if container_id in self.supervisors:
            self.supervisors.forget(container_id)
        self.signals.forget(container_id)
        if self._warden is not None:
            self._warden.forget(container_id)
        else:
            self._queued.append(["forget", container_id])
        if container_id in self._saved_results:
            self._saved_results.discard(container_id)
            if not self._saved_results:
                remove_results(self._work_dir)

    def flush(self) -> None:
        """Send the queued requests to the warden in one frame."""
        if self._warden is not None:
            self._warden.flush()

    async def run_probe(
        self, name: str, command: pb.CommandInfo, template: StartRequest | None
    ) -> Outcome:
        """Run a command for the agent itself. Cancelling the call kills the command's processes."""
        done: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self.probes.probe(_AGENT, name, 0, command, 0.0, template, on_outcome=done.set_result)
        self.flush()
        try:
            return await asyncio.shield(done)
        finally:
            self.probes.stop_probe(_AGENT, name)
            self.flush()

    def replace_warden(self) -> None:
        """Kill the warden (the tasks' supervisor process) when it hangs. The tasks keep running."""
        if self._warden is not None:
            self._warden.kill()

    async def close(self) -> None:
        """Kill all containers and stop the warden."""
        await self._cancel_launches()
        self._orphans.kill_all()
        if self._warden is not None:
            await self._warden.close()
        await self._orphans.wait_empty()
        self.supervisors.close(keep=False)
        for container_id in self._containers:
            self.isolator_runner.cleanup(container_id)
        await self.isolator_runner.close()
        if self.images is not None:
            await self.images.close(keep=False)

    async def detach(self) -> None:
        """Disconnect, leaving containers running for the next agent run to recover."""
        await self._cancel_launches()
        if self._warden is not None:
            await self._warden.detach()
        self._orphans.detach()
        self.supervisors.close(keep=True)
        await self.isolator_runner.close()
        if self.images is not None:
            await self.images.close(keep=True)

    async def _cancel_launches(self) -> None:
        await self._fetcher.close()
        if self.images is not None:
            await self.images.cancel_launches()
        if self._restart is not None:
            self._restart.cancel()

    # ---- Preparing ----------------------------------------------------------------

    def _prepare_in_thread(self, spec: ContainerSpec) -> asyncio.Future[tuple[User, Preparation]]:
        return self.isolator_runner.run(spec.container_id, lambda: self._prepare(spec))

    def _prepare(self, spec: ContainerSpec) -> tuple[User, Preparation]:
        """Resolve the user, link volumes and prepare the isolators.

        Blocks. Raises MesosPyError, OSError or any exception from an isolator.
        """
        user = self.users.find(spec.user)
        info = spec.container or pb.ContainerInfo()
        terminal_size("container.tty_info", info.tty_info)  # validates
        if info.HasField("tty_info") and self._warden_version < protocol.RELAY_SINCE:
            raise Refused("container.tty_info: the warden is too old; drain and restart the agent")
        if spec.has_label(STDIN_LABEL):
            if self._warden_version < protocol.STDIN_SINCE:
                raise Refused("the warden is too old to forward stdin; drain and restart the agent")
            self.stdin.prepare()
        has_mounts = info.volumes or spec.volumes or sidecars.uses_images(spec)
        if not (self.isolator_runner.active or has_mounts):
            return user, NOTHING
        where = "/".join((self._work_dir, *spec.sandbox))
        with (
            sandbox.open_root(self._work_dir) as root,
            sandbox.closing(sandbox.create(root, spec.sandbox, user.uid, user.gid)) as here,
        ):
            if not has_image(info):
                directory = SandboxDir(here, where, user.uid, user.gid)
                self._volumes.link_all(spec, directory, private=self.private_volumes)
        if not self.isolator_runner.active:
            return user, NOTHING
        return user, self.isolator_runner.prepare(
            isolator_container(spec, where, user.uid, user.gid)
        )

    def _prepared(
        self,
        container: TrackedContainer,
        spec: ContainerSpec,
        done: asyncio.Future[tuple[User, Preparation]],
    ) -> None:
        if done.cancelled() and container.signal is None:
            return  # the agent is shutting down
        error = None if done.cancelled() else done.exception()
        if error is None and container.signal is None:
            self._report_digest(spec)
        # Check `container.signal` again: `_report_digest` runs the core's pending effects, which
        # may have killed the container.
        if error is None and container.signal is None:
            self._request(container, spec, *done.result())
            self.flush()
            return
        self._abort_launch(container, error)

    def _report_digest(self, spec: ContainerSpec) -> None:
        if images := self._images_of(spec.container_id):
            self._events.image_resolved(spec.container_id, images.source_digest(spec.container_id))
            self._events.flush_container_events()

    def _abort_launch(self, container: TrackedContainer, error: BaseException | None) -> None:
        """Fail a launch because of `error`, or because it was killed if `error` is None."""
        if error is None:
            text = STOPPED
        elif isinstance(error, MesosPyError):
            text = error.message
        else:
            text = f"cannot prepare the container: {type(error).__name__}: {error}"
        self._fail(container.container_id, text, never_ran=True)
        self._events.flush_container_events()

    def _request(
        self, container: TrackedContainer, spec: ContainerSpec, user: User, extra: Preparation
    ) -> None:
        container.phase = Phase.STARTING
        temporary = self.temp_dirs.create(spec, user) if self.temp_dirs else {}
        request_for = partial(start_request, user=user, extra=extra, temporary=temporary)
        request = request_for(spec)
        if spec.container is not None and spec.container.HasField("tty_info"):
            size = spec.container.tty_info.window_size
            request["tty"] = (size.rows, size.columns)
        elif spec.has_label(PIPED_LABEL):
            request["piped"] = True
            if self._warden_version < protocol.RELAY_SINCE:
                log.warning("warden is too old for piped output", container=spec.container_id)
        if spec.has_label(STDIN_LABEL):
            request["stdin"] = self.stdin.reserve(spec.container_id)
        if (images := self._images_of(spec.container_id)) is None:
            self.probes.about_to_start(request, spec.holders)
        if sidecars.processes_in(spec):
            try:
                request = self.supervisors.create(
                    request, build_plan(spec, request_for, self.images)
                )
            except (OSError, MesosPyError) as error:
                self.supervisors.forget(spec.container_id)
                # Defer the abort, because the core may still be running the effect that requested
                # this launch.
                asyncio.get_running_loop().call_soon(self._abort_launch, container, error)
                return
        elif images is not None:
            request = images.run_request(request)
        container.request = request
        self._send(["start", request])

    def _send(self, message: list[Any]) -> None:
        if self._warden is not None:
            self._warden.send(message)
        else:
            self._queued.append(message)

    # --- Warden messages -------------------------------------------------------------------------

    def on_warden_messages(self, messages: list[list[Any]]) -> None:
        for message in messages:
            self._handle_message(message)
        self._events.flush_container_events()

    def _handle_message(self, message: list[Any]) -> None:
        event, container_id, detail = message
        if event == "started":
            self._started(container_id, detail)
        elif event == "failed":
            self._fail(container_id, detail, never_ran=True)
        elif event == "ended":
            self._ended(container_id, Exit(detail))
        elif event == "leased":
            self.leases.on_confirmed(detail)
        elif is_nested_id(container_id):
            self.nested_processes.on_warden_message(event, container_id, detail)
        else:
            self.probes.on_warden_message(event, container_id, detail)

    def _started(self, container_id: str, pid: int) -> None:
        container = self._containers.get(container_id)
        if container is None:
            return
        container.phase, container.pid, container.request = Phase.RUNNING, pid, None
        container.start_ticks = start_ticks(pid)
        self.probes.on_running(container_id, pid)
        if self.isolator_runner.active:
            self._report_addresses(container_id)
            exceeded = self._limitation_callback(container_id)

            def failed(error: Exception) -> None:
                reason = pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
                text = f"cannot isolate the container: {error}"
                exceeded(Limitation(reason, text, Resources()))

            self.isolator_runner.isolate(container_id, pid, exceeded, failed)
        if (images := self._images_of(container_id)) and container_id not in self.supervisors:
            images.when_started(container_id, partial(self._image_started, container))
        else:
            self._events.container_started(container_id, pid, container.start_ticks)
            self._report_progress(container_id)

    def _on_supervisor_report(self, container_id: str) -> None:
        self._report_progress(container_id)
        self._events.flush_container_events()

    def _report_progress(self, container_id: str) -> None:
        """Forward a supervisor's latest report to the core, if the container has started."""
        container = self._containers.get(container_id)
        if container is None or not container.pid or container_id not in self.supervisors:
            return
        if report := self.supervisors.report(container_id):
            if images := self._bundles_of(container_id):
                images.release_mounts(container_id)
            self._events.container_progressed(container_id, outcomes.progress_in(report))

    def _supervised_exit(self, container_id: str, exit: Exit) -> Exit:
        """Return the task's exit as its supervisor reported it, or else the supervisor's `exit`."""
        self._report_progress(container_id)
        report = self.supervisors.report(container_id)
        if report.get("was_interrupted"):
            self._fail(container_id, RESTARTED)
        return outcomes.exit_in(report, container_id, self._bundles_of(container_id)) or exit

    def _image_started(self, container: TrackedContainer) -> None:
        self._events.container_started(container.container_id, container.pid, container.start_ticks)
        self._events.flush_container_events()

    def _report_addresses(self, container_id: str) -> None:
        addresses = self.isolator_runner.addresses(container_id)
        if addresses:
            self._events.container_addressed(container_id, addresses)

    def _limitation_callback(self, container_id: str) -> Callable[[Limitation], None]:
        """Return a thread-safe callback through which isolators report a limitation."""
        loop = asyncio.get_running_loop()

        def exceeded(limitation: Limitation) -> None:
            loop.call_soon_threadsafe(self._limited, container_id, limitation)

        return exceeded

    def _limited(self, container_id: str, limitation: Limitation) -> None:
        if container_id in self._containers:
            self._events.container_limited(container_id, limitation)
            self._events.flush_container_events()

    def _fail(self, container_id: str, message: str, *, never_ran: bool = False) -> None:
        if self._containers.pop(container_id, None) is not None:
            self.probes.forget(container_id)
            self.stdin.forget(container_id)
            self.isolator_runner.cleanup(container_id)
            self._events.container_failed(container_id, message, never_ran=never_ran)

    def _ended(self, container_id: str, exit: Exit) -> None:
        container = self._containers.get(container_id)
        if container is None:
            self.forget(container_id)  # unknown container
            self.flush()
            return
        if container.phase is Phase.ENDING:
            return
        container.phase = Phase.ENDING
        if not self.isolator_runner.active:
            self._finish(container_id, exit, None)
            return

        def gone(limitation: Limitation | None) -> None:
            self._finish(container_id, exit, limitation)
            self._events.flush_container_events()

        self.isolator_runner.end(container_id, gone)

    def _finish(self, container_id: str, exit: Exit, limitation: Limitation | None) -> None:
        """Clean up an exited container and report its exit, after any isolator `limitation`."""
        images = self._images_of(container_id)
        if container_id in self.supervisors:
            exit = self._supervised_exit(container_id, exit)
        elif images and (failure := images.start_failure(container_id)) and limitation is None:
            self._fail(container_id, failure)
        if self._containers.pop(container_id, None) is None:
            return
        self.probes.forget(container_id)
        self.stdin.forget(container_id)
        self.isolator_runner.cleanup(container_id)
        if limitation is not None:
            # A task that exited with status 0 survived the limitation.
            fatal = limitation.fatal and exit.status != 0
            self._events.container_limited(container_id, replace(limitation, fatal=fatal))
        self._events.container_ended(container_id, exit)

    # --- Warden failure --------------------------------------------------------------------------

    def warden_lost(self) -> None:
        self._warden = None
        for container in list(self._containers.values()):
            if container.container_id in self._orphans:
                continue
            if container.phase is Phase.STARTING:
                self._resolve_start(container)
            if container.phase is Phase.RUNNING:
                self._adopt(container)
        adopt = self._orphans.kill_detached if self._inherited else self._orphans.kill_child
        self.probes.on_warden_lost(adopt)
        self.nested_processes.on_warden_lost(adopt)
        self.leases.on_warden_lost()
        self.signals.on_warden_lost()
        self._inherited = False
        count = len(self._orphans)
        log.warning("agent adopted the lost warden's tasks", count=count)
        self._orphans.reap()
        self._restart = asyncio.get_running_loop().create_task(self._restart_warden())

    def _resolve_start(self, container: TrackedContainer) -> None:
        """Adopt, fail or resend a start that was in flight when the warden died."""
        container_id = container.container_id
        if (pid := find_started_pid(container_id)) is not None:
            self._started(container_id, pid)
        elif container.signal is not None:
            self._fail(container_id, STOPPED)
        elif self._start_attempted(container.sandbox):
            # The process may have run and exited, and must not run twice.
            self._fail(container_id, LOST_AT_START)
        else:
            self._send(["start", container.request])

    def _adopt(self, container: TrackedContainer) -> None:
        """Watch a container that has lost its warden."""
        container_id = container.container_id
        if not self._inherited:
            self._orphans.add_child(container_id, container.pid)
        elif found := pidfd_watcher.find(container_id, container.pid, container.start_ticks):
            self._orphans.add_detached(container_id, found)
        else:
            self._ended(container_id, Exit(None, EXIT_UNOBSERVED))
        if container.signal is not None:
            self._deliver(container, container.signal)

    async def _restart_warden(self) -> None:
        now_s = asyncio.get_running_loop().time()
        often = len(self._losses_s) == QUICK_RESTARTS
        if often and now_s - self._losses_s[0] < RESTARTS_WINDOW_S:
            await asyncio.sleep(RESTART_PAUSE_S)
        self._losses_s.append(now_s)
        while self._warden is None:
            try:
                await self._start_warden()
            except OSError as error:
                log.error("warden cannot be started", error=error)
                await asyncio.sleep(RESTART_PAUSE_S)

    async def _start_warden(self) -> None:
        warden = WardenClient(self)
        await warden.start(self._work_dir, self._on_agent_loss, self._recovery_timeout_s)
        self.nested_processes.supported = True
        self._warden_version, self.signals.can_stop = protocol.VERSION, True
        self._use(warden)

    def _use(self, warden: WardenClient) -> None:
        self._warden = warden
        for message in self._queued:
            warden.send(message)
        self._queued.clear()
        warden.flush()
