"""The I/O shell, which feeds timestamped events to the agent core and runs its effects.

Everything runs on one event loop, and event handlers never await.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from agent.api.executor_streams import INTERNAL, ExecutorStreams
from agent.api.files import FileService
from agent.api.master_link import MasterLink
from agent.api.venv_watch import VenvWatch
from agent.checkpoint.store import Checkpoint, CheckpointUnwritable
from agent.checks.prober import Prober
from agent.containers import unfit
from agent.containers.nested.manager import NestedContainers
from agent.containers.router import Containerizer, send_signal
from agent.core.agent import AgentCore
from agent.core.resources import devices
from agent.core.state.check_state import Outcome
from agent.core.state.device_pool import Inventory
from agent.core.state.effects import (
    CloseExecutor,
    ContainerSpec,
    Drop,
    Effect,
    EraseVolumes,
    ExecutorKey,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    LinkVolumes,
    LookUpImage,
    MasterShutdown,
    PrepareSuccessor,
    RefreshTemplates,
    SendExecutor,
    SendMaster,
    Signal,
    SignalContainer,
    StartProbe,
    Stop,
    StopProbe,
    TaskEnded,
    UnlinkVolumes,
    UpdateContainer,
)
from agent.core.state.gpu_state import Reading, Suspect
from agent.core.state.journal import DURABLE_KINDS, Change
from agent.core.state.records import Exit, Progress
from agent.core.tasks.executors import SubscriptionStatus
from agent.core.tasks.returns import RESTARTED
from agent.health.monitor import HealthMonitor
from agent.isolation.base import Limitation
from agent.sandboxes.keeper import Keeper
from agent.templates.manager import Templates
from agent.volumes.manager import VolumeManager
from mesos_py.base.clock import Clock, Now
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics
from mesos_py.transport.rpc import PROTOCOL_VERSION
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import VERSION

T = TypeVar("T")
log = logs.get("agent")

_HOLDS: Final = (agent_pb2.Event.DEACTIVATE_DEVICE, agent_pb2.Event.REACTIVATE_DEVICE)

# Retry interval after a failed checkpoint write.
WRITE_RETRY_S: Final = 1.0


class ShellEvents(Protocol):
    """Callbacks from the shell to the daemon."""

    def registered(self, agent_id: str) -> None:
        """Handle registration or re-registration with a master."""
        ...

    def must_exit(self, reason: str, requested: bool) -> None:
        """Exit after a requested shutdown has finished (`requested`), or after a fatal error."""
        ...

    def shut_down_by_master(self, reason: str, machine_down: bool) -> None:
        """Exit because the master shut this agent down. All its tasks have already exited."""
        ...

    def refused_as_clone(self, reason: str) -> None:
        """Exit because another running agent has this agent's id."""
        ...


class Sandboxes(Protocol):
    """The part of the sandbox manager that the shell uses."""

    keeper: Keeper

    def ended(self, parts: tuple[str, ...]) -> None:
        """Release an exited container's sandbox. `parts` is empty for an unknown container."""
        ...


class Shell:
    """Connects the core to the master link, executors, containerizers and checkpoint."""

    def __init__(
        self,
        core: AgentCore,
        clock: Clock,
        metrics: Metrics,
        checkpoint: Checkpoint,
        events: ShellEvents,
        sandboxes: Sandboxes,
        health: HealthMonitor,
    ) -> None:
        self.core = core
        self.scan_devices: Callable[[], Inventory] = Inventory
        self.hold_device: Callable[[str, str | None], None] = lambda _name, _reason: None
        self.suspects: asyncio.Queue[Suspect] = asyncio.Queue()
        self._withheld: dict[str, str] = {}
        self._health = health
        self._clock = clock
        self._checkpoint = checkpoint
        # Pending checkpoint changes, and the effects that wait for them.
        self._unwritten: list[Change] = []
        self._held: list[Effect] = []
        # Whether the last checkpoint write failed.
        self._blocked = False
        # Cleared while a reservation or volume change is unwritten. Registering then would report
        # state to the master that a restart could lose.
        self._durable_written = asyncio.Event()
        self._durable_written.set()
        self._closed = False
        self._events = events
        self._metrics = metrics
        self._sandboxes = sandboxes
        self._timer: asyncio.TimerHandle | None = None
        self._retry: asyncio.TimerHandle | None = None
        self._all_acked: asyncio.Event | None = None
        self._handlers: dict[type[Any], Callable[[Any], object]] = {}
        self._nested: NestedContainers | None = None
        self._volumes: VolumeManager | None = None
        self._templates: Templates | None = None
        self._venvs = VenvWatch(core.state, self._venv_built, self._run_effects)

    def wire(
        self,
        link: MasterLink,
        launcher: Containerizer,
        executors: ExecutorStreams,
        files: FileService,
        prober: Prober,
        nested: NestedContainers | None = None,
        volumes: VolumeManager | None = None,
    ) -> None:
        """Attach the components that carry out the core's effects. Call before any event arrives.

        Nested containers require `nested`, and persistent volumes require `volumes`.
        """
        self._launcher = launcher
        self._nested = nested
        self._volumes = volumes
        self._send_executor = executors.send
        self._handlers = {
            SendMaster: lambda effect: link.send(effect.call),
            SendExecutor: lambda effect: executors.send(effect.key, effect.event),
            LinkVolumes: self._link,
            UnlinkVolumes: self._unlink,
            CloseExecutor: lambda effect: executors.close_stream(effect.key, effect.reason),
            LaunchContainer: partial(self._launch, launcher.launch),
            KillContainer: lambda effect: send_signal(launcher, effect),
            SignalContainer: lambda effect: send_signal(launcher, effect),
            ForgetContainer: self._forget,
            UpdateContainer: lambda effect: launcher.update(effect.container_id, effect.resources),
            EraseVolumes: self._erase,
            StartProbe: prober.start,
            StopProbe: prober.stop,
            TaskEnded: lambda effect: files.task_ended(effect.key),
            Drop: self._dropped,
            MasterShutdown: lambda e: self._events.shut_down_by_master(e.reason, e.machine_down),
            Stop: lambda effect: self._events.must_exit(effect.reason, effect.requested),
        }

    def use_templates(self, templates: Templates) -> None:
        """Enable the rendering of tasks' template files. Call this after `wire`."""
        self._templates = templates
        self._handlers[LaunchContainer] = partial(self._launch, templates.launch)
        self._handlers[RefreshTemplates] = templates.refresh
        self._handlers[PrepareSuccessor] = templates.prepare

    def use_image_lookups(self, start: Callable[[LookUpImage], None]) -> None:
        """Enable the lookup of image tags for schedulers. Call this after `wire`."""
        self._handlers[LookUpImage] = start

    def _launch(self, launch: Callable[[ContainerSpec], None], effect: LaunchContainer) -> None:
        self._sandboxes.keeper.starting(effect.spec)
        launch(effect.spec)

    def close(self) -> None:
        for timer in (self._timer, self._retry):
            if timer is not None:
                timer.cancel()
        self._timer = self._retry = None
        self._venvs.close()
        self._closed = True

    # ---- Stopping -----------------------------------------------------------------

    def stop(self, *, at_once: bool) -> None:
        now = self._clock.now()
        if at_once:
            self.core.on_stop_at_once(now)
            if self._all_acked is not None:
                self._all_acked.set()
        else:
            self.core.on_stop(now)
        self._run_effects()

    async def all_acknowledged(self, timeout_s: float) -> bool:
        """Wait until all status updates are acknowledged. Return False if offline or timed out."""
        if not self.core.state.registered:
            return False
        self._all_acked = asyncio.Event()
        self._run_effects()
        try:
            async with asyncio.timeout(timeout_s):
                await self._all_acked.wait()
        except TimeoutError:
            return False
        return True

    # --- LinkEvents ------------------------------------------------------------------------------

    async def may_register(self) -> None:
        await self._health.checked.wait()
        await self._durable_written.wait()

    def register_call(self) -> agent_pb2.Call:
        return self.core.register_call(VERSION, PROTOCOL_VERSION)

    def on_master_events(self, events: Sequence[agent_pb2.Event], epoch: int = 0) -> None:
        now = self._clock.now()
        self.core.on_epoch(epoch)
        for event in events:
            if event.type == agent_pb2.Event.RUN_TASKS:
                self._health.check_space()
                if devices.are_requested(self.core.state, event.run_tasks.tasks):
                    self._read_devices()
            elif event.type in _HOLDS:
                self._hold_device(event)
            self._guarded("master event", self.core.on_master_event, event, now)
            if event.type == agent_pb2.Event.SHUTDOWN:
                self._log_master_shutdown(event.shutdown.message)
            elif event.type == agent_pb2.Event.REGISTERED:
                self._events.registered(self.core.state.agent_id)
                # No event announces the containers that have outlived the previous agent.
                for container_id in list(self.core.state.containers):
                    self._venvs.check(container_id)
        self._run_effects()

    def link_lost(self) -> None:
        self.core.on_disconnected()
        self._run_effects()

    def refused_permanently(self, reason: str, *, shut_down: bool) -> None:
        if shut_down:
            self._log_master_shutdown(reason)
            self.core.on_master_shutdown(reason, self._now())
            self._run_effects()
        else:
            self._events.must_exit(f"the master permanently refused this agent: {reason}", False)

    def refused_as_clone(self, reason: str) -> None:
        self._events.refused_as_clone(reason)

    def _log_master_shutdown(self, reason: str) -> None:
        log.error("the master shut down this agent; killing its tasks", reason=reason)

    # --- ExecutorEvents --------------------------------------------------------------------------

    def executor_status(self, key: ExecutorKey) -> SubscriptionStatus:
        return self.core.executor_status(key)

    def executor_subscribed(
        self, key: ExecutorKey, call: executor_pb2.Call.Subscribe
    ) -> str | None:
        return self._guarded(
            "executor's subscription", self.core.on_executor_subscribed, key, call, self._now()
        )

    def executor_update(self, key: ExecutorKey, status: pb.TaskStatus) -> str | None:
        return self._guarded(
            "executor's update", self.core.on_executor_update, key, status, self._now()
        )

    def executor_message(self, key: ExecutorKey, data: bytes) -> None:
        self.core.on_executor_message(key, data)

    def executor_disconnected(self, key: ExecutorKey) -> None:
        self.core.on_executor_disconnected(key, self._now())

    def accept_executors(self) -> None:
        """Notify the core that the executor endpoints now accept connections."""
        self.core.on_accepting_executors(self._now())
        self._run_effects()

    def flush_executor_events(self) -> None:
        self._run_effects()

    # --- ContainerEvents -------------------------------------------------------------------------

    def container_waiting(self, container_id: str, reason: str) -> None:
        self._guarded("wait", self.core.on_container_waiting, container_id, reason, self._now())
        self._arm_timer()

    def outputs_missing(self, container_id: str, missing: pb.MissingOutputs) -> None:
        self._guarded("outputs", self.core.on_outputs_missing, container_id, missing, self._now())
        self._run_effects()

    def image_resolved(self, container_id: str, digest: str) -> None:
        self._guarded("digest", self.core.on_image_resolved, container_id, digest)

    def container_addressed(self, container_id: str, addresses: tuple[str, ...]) -> None:
        self._guarded("addresses", self.core.on_container_addressed, container_id, addresses)

    def container_started(self, container_id: str, pid: int, start_ticks: int = 0) -> None:
        now = self._now()
        self._guarded("start", self.core.on_container_started, container_id, pid, now, start_ticks)
        self._note_if_running(container_id)
        self._venvs.check(container_id)

    def container_progressed(self, container_id: str, progress: Progress) -> None:
        self._venvs.check(container_id)
        now = self._now()
        self._guarded("progress", self.core.on_container_progressed, container_id, progress, now)
        self._note_if_running(container_id)

    def _venv_built(self, container_id: str, versions: pb.VenvVersions) -> None:
        self._guarded("versions", self.core.on_venv_built, container_id, versions, self._now())

    def _release_venv(self, container_id: str) -> None:
        """Take the report from an exited container's environment, and delete the environment."""
        executor = self.core.state.containers.get(container_id)
        if executor is not None and executor.has_venv:
            self._venvs.check(container_id)
            self._sandboxes.keeper.discard_venv(executor.sandbox)

    def _note_if_running(self, container_id: str) -> None:
        executor = self.core.state.containers.get(container_id)
        if executor and any(each.state == pb.TASK_RUNNING for each in executor.tasks.values()):
            self._sandboxes.keeper.running(container_id)

    def container_failed(self, container_id: str, message: str, *, never_ran: bool = False) -> None:
        executor = self.core.state.containers.get(container_id)
        if message == RESTARTED:
            self._end_launch(container_id, message, host_fault=message)
        elif not never_ran or executor is None or executor.killed:
            self._end_launch(container_id, message)
        elif unfit.is_cause(message) and not executor.custom:
            self._end_unfit(container_id, Exit(None, message, message, is_unfit=True))
        else:
            self._health.diagnose(partial(self._diagnosed, container_id, message))

    def _end_unfit(self, container_id: str, exit: Exit) -> None:
        sandbox = self._sandbox_of(container_id)
        self._guarded("failure", self.core.on_container_unfit, container_id, exit, self._now())
        self._notify_nested(container_id, exit)
        self._sandboxes.keeper.discard_files(sandbox)
        self._sandboxes.ended(sandbox)

    def _diagnosed(self, container_id: str, message: str, host_fault: str) -> None:
        self._end_launch(container_id, message, host_fault)
        self._run_effects()

    def _end_launch(self, container_id: str, message: str, host_fault: str = "") -> None:
        self._release_venv(container_id)
        sandbox = self._sandbox_of(container_id)
        end = self.core.on_container_returned if host_fault else self.core.on_container_failed
        self._guarded("failure", end, container_id, host_fault or message, self._now())
        self._notify_nested(container_id, Exit(None, message))
        self._sandboxes.ended(sandbox)

    def container_ended(self, container_id: str, exit: Exit) -> None:
        if self.core.state.devices.waiting:
            self._read_devices()
        self._release_venv(container_id)
        sandbox = self._sandbox_of(container_id)
        now = self._now()
        exit = unfit.explain(exit)
        if exit.is_unfit:
            self._sandboxes.keeper.discard_files(sandbox)
        elif (executor := self.core.state.containers.get(container_id)) is not None:
            # A program that saves a checkpoint when it is stopped often exits with 0.
            has_succeeded = exit.status == 0 and not executor.killed and executor.cause is None
            exit = exit._replace(
                results=self._sandboxes.keeper.settle(sandbox, has_succeeded=has_succeeded)
            )
        self._guarded("end", self.core.on_container_ended, container_id, exit, now)
        self._notify_nested(container_id, exit)
        self._sandboxes.ended(sandbox)

    def _notify_nested(self, container_id: str, exit: Exit) -> None:
        if self._nested is not None:
            self._guarded("end", self._nested.on_root_exited, container_id, exit)

    def _sandbox_of(self, container_id: str) -> tuple[str, ...]:
        executor = self.core.state.containers.get(container_id)
        return executor.sandbox if executor is not None else ()

    def container_limited(self, container_id: str, limitation: Limitation) -> None:
        exceeded = pb.TaskResourceLimitation(resources=limitation.resources.to_proto())
        self.core.on_container_limited(
            container_id,
            limitation.reason,
            limitation.message,
            exceeded,
            self._now(),
            fatal=limitation.fatal,
        )

    def probe_ended(self, container_id: str, kind: str, number: int, outcome: Outcome) -> None:
        self._guarded(
            "probe", self.core.on_probe_ended, container_id, kind, number, outcome, self._now()
        )

    def flush_container_events(self) -> None:
        self._run_effects()

    def kill_requested(self, container_id: str, signal: Signal) -> None:
        """Kill a container at an operator's request."""
        self.core.on_kill_requested(container_id, signal, self._now())
        self._run_effects()

    # --- Devices ---------------------------------------------------------------------------------

    def refresh_devices(self) -> None:
        """Scan the devices, and report any change to the master."""
        self._read_devices()
        self._run_effects()

    def on_gpu_readings(self, readings: Sequence[Reading]) -> None:
        self._guarded("devices", self.core.on_gpu_readings, readings, self._now())
        self._run_effects()

    def on_gpu_tested(self, name: str, problem: str) -> bool:
        again = self.core.on_gpu_tested(name, problem)
        self._run_effects()
        return again

    def _hold_device(self, event: agent_pb2.Event) -> None:
        hold, is_held = event.device_hold, event.type == agent_pb2.Event.DEACTIVATE_DEVICE
        try:
            self.hold_device(hold.device, hold.reason if is_held else None)
        except OSError as error:
            log.error("cannot store the state of a device", device=hold.device, error=error)
        self._read_devices()

    def _settle_devices(self) -> None:
        """Update the device assignments, and log each device that is withheld or returned."""
        self._guarded("devices", self.core.settle_devices, self._now())
        while suspects := self.core.state.devices.suspects:
            self.suspects.put_nowait(suspects.pop())
        withheld = {d.name: d.problem for d in self.core.state.devices.reported if d.cause}
        for name, problem in withheld.items() - self._withheld.items():
            log.warning("device withheld", device=name, why=problem)
        for name in self._withheld.keys() - withheld.keys():
            log.info("device no longer withheld", device=name)
        self._withheld = withheld

    def _read_devices(self) -> None:
        self._guarded("devices", lambda: self.core.on_devices(self.scan_devices()))

    # --- Effects ---------------------------------------------------------------------------------

    def _now(self) -> Now:
        return self._clock.now()

    def _run_effects(self) -> None:
        """Run the core's pending effects and schedule its next timer."""
        while effects := self._take_effects():
            for effect in effects:
                self._run_effect(effect)
        self._launcher.flush()
        self._arm_timer()
        if self._all_acked is not None and not self.core.unacknowledged:
            self._all_acked.set()

    def _take_effects(self) -> list[Effect]:
        """Checkpoint pending changes and return the effects that are now safe to run."""
        if self.core.state.devices.counts:
            self._settle_devices()
        self._held.extend(self.core.take_effects())
        self._unwritten.extend(self.core.take_changes())
        if self._unwritten:
            try:
                self._checkpoint.write(self._unwritten)
            except CheckpointUnwritable as error:
                if any(
                    kind in DURABLE_KINDS for kind, _, data in self._unwritten if data is not None
                ):
                    self._durable_written.clear()
                self._schedule_retry(error)
                return self._take_unblocked(error)
            self._unwritten.clear()
            self._durable_written.set()
            if self._blocked:
                self._blocked = False
                log.info("checkpoint can be written again")
                self.core.on_checkpoint(writable=True, now=self._now())
                self._health.on_checkpoint("")
        effects, self._held = self._held, []
        return effects

    def _schedule_retry(self, error: CheckpointUnwritable) -> None:
        """Schedule a retry of a failed checkpoint write. Effects are held until it succeeds."""
        if self._retry is None and not self._closed:
            self._metrics.drop("checkpoint not written")
            if not self._blocked:
                self._blocked = True
                self.core.on_checkpoint(writable=False, now=self._now())
                log.error("checkpoint cannot be written; the agent waits", error=error)
                self._health.on_checkpoint(str(error))
            loop = asyncio.get_running_loop()
            self._retry = loop.call_later(WRITE_RETRY_S, self._retry_write)

    def _take_unblocked(self, error: CheckpointUnwritable) -> list[Effect]:
        """Return the effects that may run although the checkpoint cannot be written.

        Task launches that were waiting for the checkpoint are reported as failed.
        """
        now, reason = self._now(), f"the checkpoint cannot be written: {error}"
        held = [each for each in self._held if not self.core.withdraw_launch(each, reason, now)]
        held += self.core.take_effects()
        self._held = [each for each in held if _needs_checkpoint(each)]
        return [each for each in held if not _needs_checkpoint(each)]

    def _retry_write(self) -> None:
        self._retry = None
        self._run_effects()

    def _run_effect(self, effect: Effect) -> None:
        try:
            self._handlers[type(effect)](effect)
        except Exception as error:
            # One failed effect must not block the others.
            log.exception("effect failed", effect=type(effect).__name__, error=error)
            self._metrics.drop("effect failed")

    def _guarded(self, source: str, method: Callable[..., T], *arguments: object) -> T | str:
        try:
            return method(*arguments)
        except Exception as error:
            log.exception("input failed", what=source, error=error)
            self._metrics.drop("input failed")
            return INTERNAL

    def _forget(self, effect: ForgetContainer) -> None:
        if self._templates is not None:
            self._templates.forget(effect.container_id)
        self._launcher.forget(effect.container_id)

    def _link(self, effect: LinkVolumes) -> None:
        try:
            if self._volumes is None:
                raise Unavailable("this agent does not support persistent volumes")
            self._volumes.links.link_beneath(effect.volumes, effect.sandbox)
        except MesosPyError as error:
            self.core.on_volumes_not_linked(effect, error.message, self._now())
        except Exception as error:
            # Fail the task on any error, so that it does not stay in TASK_STAGING.
            log.exception("failed to link volumes", executor=effect.key)
            text = f"cannot link volumes: {type(error).__name__}: {error}"
            self.core.on_volumes_not_linked(effect, text, self._now())
        else:
            self._send_executor(effect.key, effect.event)

    def _unlink(self, effect: UnlinkVolumes) -> None:
        if self._volumes is not None:
            self._volumes.links.unlink_beneath(effect.volumes, effect.sandbox)

    def _erase(self, effect: EraseVolumes) -> None:
        if self._volumes is not None:
            self._volumes.eraser.erase(effect.generation)

    def _dropped(self, drop: Drop) -> None:
        self._metrics.drop(drop.reason)
        log.warning("ignored", reason=drop.reason, **drop.fields)

    def _arm_timer(self) -> None:
        at_s = self.core.next_deadline_s() if not self._closed else None
        if self._timer is not None:
            if at_s == self._timer.when():
                return
            self._timer.cancel()
            self._timer = None
        if at_s is not None:
            # The loop and the core use the same monotonic clock.
            self._timer = asyncio.get_running_loop().call_at(at_s, self._on_time)

    def _on_time(self) -> None:
        self._timer = None
        # If a handler raises, the remaining timers stay due and are rescheduled below.
        self._guarded("timer", self.core.on_time, self._now())
        self._run_effects()


def _needs_checkpoint(effect: Effect) -> bool:
    """Return whether an effect must wait while the checkpoint is unwritable.

    Kills do not wait, because they may free disk space. Status updates do not wait, because the
    warden or executor keeps the underlying event until it is checkpointed; at worst, a restarted
    agent repeats the update.
    """
    if isinstance(effect, SendMaster):
        return effect.call.type == agent_pb2.Call.UPDATE_OPERATION
    urgent = Stop | MasterShutdown | KillContainer | SignalContainer
    return not isinstance(effect, urgent | StopProbe | TaskEnded | RefreshTemplates)
