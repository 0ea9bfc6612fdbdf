"""The posix containers of an agent: their phases, their signals and the reports of their exits."""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from agent.checks.command import CommandProbes
from agent.containers.events import ProbedContainerEvents
from agent.containers.images.runtime import ImageRuntime
from agent.containers.nested.nested_processes import NestedProcesses
from agent.containers.posix.piped_output import PipedOutput
from agent.containers.recovery.orphans import Orphans
from agent.containers.signals import TaskSignals
from agent.containers.stdin import StdinSockets
from agent.containers.supervisor import outcomes
from agent.containers.supervisor.client import Supervisors
from agent.containers.supervisor.protocol import STOP
from agent.containers.warden.client import remove_results
from agent.containers.warden.link import WardenLink
from agent.core.state.effects import Signal
from agent.core.state.records import Exit
from agent.core.tasks.nested import is_nested_id
from agent.core.tasks.returns import RESTARTED
from agent.fetcher.fetcher import Fetcher
from agent.isolation.base import Limitation
from agent.isolation.runner import IsolatorRunner
from agent.os_level.signalling.targets import Target
from agent.os_level.spawn import StartRequest
from mesos_py.base.consumption import UNMEASURED, Consumption
from mesos_py.base.procfs import start_ticks
from mesos_py.model.stopping import SIGNALS
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

STOPPED = "stopped before it was started"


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
    used: Consumption = UNMEASURED

    def add_cgroup_usage(self, usage: Mapping[str, float]) -> None:
        """Correct the warden's figures with the final statistics of the container's cgroups."""
        peak_bytes = self.used.peak_bytes
        # A cgroup's peak includes page cache, so it is only an upper bound. Before an OOM kill,
        # however, the kernel has dropped the cache.
        if charged := int(usage.get("memory_peak_bytes", 0)):
            peak_bytes = charged if usage.get("memory_oom_kills") else min(peak_bytes, charged)
        times = usage.get("cpu_user_seconds", 0.0), usage.get("cpu_system_seconds", 0.0)
        self.used = self.used._replace(peak_bytes=peak_bytes).at_least(Consumption(0, *times))


class Containers:
    """The tracked containers, and the services that hold state for each of them."""

    def __init__(
        self,
        work_dir: str,
        events: ProbedContainerEvents,
        fetcher: Fetcher,
        warden: WardenLink,
        images: ImageRuntime | None,
    ) -> None:
        self.work_dir = work_dir
        self._events = events
        self._fetcher = fetcher
        self.warden = warden
        self.images = images
        self.tracked: dict[str, TrackedContainer] = {}
        # Containers listed in `warden.ends` whose results are not yet checkpointed.
        self.saved_results: set[str] = set()
        self.stdin = StdinSockets(work_dir)
        self.output = PipedOutput(work_dir, self._on_stall)
        self.supervisors = Supervisors(work_dir, self._on_supervisor_report)
        self.orphans = Orphans(work_dir, self.ended, events.flush_container_events)
        self.isolator_runner = IsolatorRunner([])
        self.probes = CommandProbes(warden.send, events.probe_ended)
        self.nested_processes = NestedProcesses(warden.send)
        self.signals = TaskSignals(warden.send, warden.flush)

    def images_of(self, container_id: str) -> ImageRuntime | None:
        """Return the `ImageRuntime` if the container's main command runs on runc, else None."""
        return self.images if self.images is not None and container_id in self.images else None

    def bundles_of(self, container_id: str) -> ImageRuntime | None:
        """Return the `ImageRuntime` if the main command, a set-up step or a sidecar uses runc."""
        return self.images if self.images and self.images.has_bundles(container_id) else None

    def forget(self, container_id: str) -> None:
        """Let the warden drop an exit status that is now checkpointed. Call `flush` afterwards."""
        if images := self.bundles_of(container_id):
            images.forget(container_id)
        if container_id in self.supervisors:
            self.supervisors.forget(container_id)
        self.signals.forget(container_id)
        self.warden.forget(container_id)
        if container_id in self.saved_results:
            self.saved_results.discard(container_id)
            if not self.saved_results:
                remove_results(self.work_dir)

    # --- Signals ---------------------------------------------------------------------------------

    def kill(self, container_id: str, number: Signal) -> None:
        """Signal all of a container's processes. Call `flush` afterwards."""
        container = self.tracked.get(container_id)
        if container is None:
            return
        if images := self.bundles_of(container_id):
            images.stop(container_id)
            is_runc = container_id in images and container_id not in self.supervisors
            if is_runc and images.is_starting(container_id):
                number = Signal.KILL  # The container has no process yet that could handle SIGTERM.
        container.signal = number
        self._fetcher.stop(container_id)
        if container.phase is not Phase.PREPARING:
            self.deliver(container, number)
        if number is Signal.KILL and container.phase is Phase.RUNNING:
            self.isolator_runner.kill(container_id)

    def target(self, container: TrackedContainer) -> Target:
        has_init = self.images_of(container.container_id) is not None
        return Target(container.container_id, container.pid, container.start_ticks, has_init)

    def deliver(self, container: TrackedContainer, request: Signal) -> None:
        container_id, number = container.container_id, int(request)
        if request is Signal.TERM and container_id in self.supervisors:
            # If the send fails, the supervisor has not started any program yet, so fall through to
            # a plain SIGTERM.
            if self.supervisors.send(
                container_id, STOP, SIGNALS.get(container.stop_signal or "", 0)
            ):
                return
        elif request is Signal.TERM and container.stop_signal is not None and container.pid:
            images = self.images_of(container_id)
            default = images.stop_signal(container_id) if images else ""
            number = SIGNALS.get(container.stop_signal or default, number)
            self.orphans.spare(container_id)
            self.signals.stop(self.target(container), number)
            return
        if container_id in self.orphans:
            self.orphans.signal(container_id, number)
        else:
            self.warden.send(["signal", container_id, number])

    # --- Starts and exits ------------------------------------------------------------------------

    def on_warden_messages(self, messages: list[list[Any]]) -> None:
        for message in messages:
            self.handle_message(message)
        self._events.flush_container_events()

    def handle_message(self, message: list[Any]) -> None:
        event, container_id, detail = message
        if event == "started":
            self.started(container_id, detail)
        elif event == "failed":
            self.fail(container_id, detail, never_ran=True)
        elif event == "used":
            if container_id in self.tracked:
                self.tracked[container_id].used = Consumption(*detail)
        elif event == "ended":
            self.ended(container_id, Exit(detail))
        elif event == "stalled":
            self._on_stall(container_id)
        elif event == "signalled":
            self.signals.on_signalled(container_id, detail)
        elif is_nested_id(container_id):
            self.nested_processes.on_warden_message(event, container_id, detail)
        else:
            self.probes.on_warden_message(event, container_id, detail)

    def started(self, container_id: str, pid: int) -> None:
        container = self.tracked.get(container_id)
        if container is None:
            return
        container.phase, container.pid, container.request = Phase.RUNNING, pid, None
        container.start_ticks = start_ticks(pid)
        self.probes.on_running(container_id, pid)
        if self.isolator_runner.active:
            self.report_addresses(container_id)
            exceeded = self.limitation_callback(container_id)

            def failed(error: Exception) -> None:
                reason = pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
                text = f"cannot isolate the container: {error}"
                exceeded(Limitation(reason, text, Resources()))

            self.isolator_runner.isolate(container_id, pid, exceeded, failed)
        if (images := self.images_of(container_id)) and container_id not in self.supervisors:
            images.when_started(container_id, partial(self._image_started, container))
        else:
            self._events.container_started(container_id, pid, container.start_ticks)
            self.report_progress(container_id)

    def _on_supervisor_report(self, container_id: str) -> None:
        self.report_progress(container_id)
        self._events.flush_container_events()

    def report_progress(self, container_id: str) -> None:
        """Forward a supervisor's latest report to the core, if the container has started."""
        container = self.tracked.get(container_id)
        if container is None or not container.pid or container_id not in self.supervisors:
            return
        if report := self.supervisors.report(container_id):
            if images := self.bundles_of(container_id):
                images.release_mounts(container_id)
            self._events.container_progressed(container_id, outcomes.progress_in(report))

    def _supervised_exit(self, container_id: str, exit: Exit) -> Exit:
        """Return the task's exit as its supervisor reported it, or else the supervisor's `exit`."""
        self.report_progress(container_id)
        report = self.supervisors.report(container_id)
        if report.get("was_interrupted"):
            self.fail(container_id, RESTARTED)
        return outcomes.exit_in(report, container_id, self.bundles_of(container_id)) or exit

    def _image_started(self, container: TrackedContainer) -> None:
        self._events.container_started(container.container_id, container.pid, container.start_ticks)
        self._events.flush_container_events()

    def report_addresses(self, container_id: str) -> None:
        addresses = self.isolator_runner.addresses(container_id)
        if addresses:
            self._events.container_addressed(container_id, addresses)

    def limitation_callback(self, container_id: str) -> Callable[[Limitation], None]:
        """Return a thread-safe callback through which isolators report a limitation."""
        loop = asyncio.get_running_loop()

        def exceeded(limitation: Limitation) -> None:
            loop.call_soon_threadsafe(self._limited, container_id, limitation)

        return exceeded

    def _on_stall(self, container_id: str) -> None:
        reason = pb.TaskStatus.REASON_CONTAINER_LIMITATION
        text = "the agent's disk is full, so the task's output is held back until there is space"
        self._limited(container_id, Limitation(reason, text, Resources(), fatal=False))

    def _limited(self, container_id: str, limitation: Limitation) -> None:
        if container_id in self.tracked:
            self._events.container_limited(container_id, limitation)
            self._events.flush_container_events()

    def fail(self, container_id: str, message: str, *, never_ran: bool = False) -> None:
        self.output.finish(container_id)
        if self.tracked.pop(container_id, None) is not None:
            self.probes.forget(container_id)
            self.stdin.forget(container_id)
            self.isolator_runner.cleanup(container_id)
            self._events.container_failed(container_id, message, never_ran=never_ran)

    def ended(self, container_id: str, exit: Exit) -> None:
        container = self.tracked.get(container_id)
        if container is None:
            self.forget(container_id)  # unknown container
            self.warden.flush()
            return
        if container.phase is Phase.ENDING:
            return
        container.phase = Phase.ENDING
        self.output.finish(container_id)
        if not self.isolator_runner.active:
            self._finish(container_id, exit, None)
            return

        def gone(limitation: Limitation | None) -> None:
            self._finish(container_id, exit, limitation)
            self._events.flush_container_events()

        self.isolator_runner.read_cgroups(container_id, container.add_cgroup_usage)
        self.isolator_runner.end(container_id, gone)

    def _finish(self, container_id: str, exit: Exit, limitation: Limitation | None) -> None:
        """Clean up an exited container and report its exit, after any isolator `limitation`."""
        images = self.images_of(container_id)
        if container_id in self.supervisors:
            exit = self._supervised_exit(container_id, exit)
        elif images and (failure := images.start_failure(container_id)) and limitation is None:
            self.fail(container_id, failure)
        if (container := self.tracked.pop(container_id, None)) is None:
            return
        self.probes.forget(container_id)
        self.stdin.forget(container_id)
        self.isolator_runner.cleanup(container_id)
        if limitation is not None:
            # A task that exited with status 0 survived the limitation.
            fatal = limitation.fatal and exit.status != 0
            self._events.container_limited(container_id, replace(limitation, fatal=fatal))
        self._events.container_ended(container_id, exit._replace(used=container.used))
