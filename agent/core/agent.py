"""The facade of the agent core, with one method per input event.

Methods receive the current time and queue effects for `take_effects`. They never block, read a
clock or raise on invalid peer input.
"""

from __future__ import annotations

from collections.abc import Sequence

from agent.core import draining, recovery, registration
from agent.core.recovery import Record, Restored, SavedContainer
from agent.core.resources import devices, gpu_readings, operations
from agent.core.state.agent_state import AgentState, Ids, Settings
from agent.core.state.check_state import Outcome
from agent.core.state.device_pool import Inventory
from agent.core.state.effects import (
    Effect,
    ExecutorKey,
    LinkVolumes,
    MasterShutdown,
    Signal,
    Stop,
    TaskKey,
)
from agent.core.state.gpu_state import Reading
from agent.core.state.journal import Change, Kind
from agent.core.state.records import Exit, KillCause, Progress, Reason, SandboxLocation
from agent.core.state.status_streams import Ack
from agent.core.state.volume_mounts import NO_STORAGE, VolumeKey, VolumeStorage, keys_of
from agent.core.tasks import (
    check_results,
    check_schedule,
    command_tasks,
    container_events,
    executors,
    gpu_failures,
    launch,
    launch_waits,
    loans,
    returns,
    time_limits,
)
from mesos_py.base.clock import Now
from mesos_py.model.stopping import grace_of
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb

# A timer this late means that the process was paused, and peer messages may be unread.
STALL_S = 1.0
# Delay for timers that fire while the checkpoint is unwritable.
BLOCKED_RETRY_S = 1.0
# The handlers of the timers for tasks that run under an executor, by timer name.
_TASK_TIMERS = {
    "overtime": executors.on_task_deadline,
    "overtime end": executors.on_kill_timeout,
    "kill end": executors.on_kill_ignored,
}
# Timers that still fire while the checkpoint is unwritable.
_URGENT = frozenset({"force", "completion", "loan", *_TASK_TIMERS})


class AgentCore:
    """The state machine of one agent. Not thread-safe."""

    def __init__(
        self,
        settings: Settings,
        info: pb.AgentInfo,
        ids: Ids,
        directories: VolumeStorage = NO_STORAGE,
    ) -> None:
        """Create the core. `info` is updated in place when the master assigns an id.

        `directories` stores persistent volumes. With the default, none can be created.
        """
        self.state = AgentState(settings, info, ids, directories)

    def take_effects(self) -> list[Effect]:
        """Return and clear the queued effects, in order."""
        effects, self.state.effects = self.state.effects, []
        return effects

    def take_changes(self) -> list[Change]:
        """Return and clear the changes that must be checkpointed before the effects run."""
        return self.state.journal.take()

    def next_deadline_s(self) -> float | None:
        """Return the monotonic time at which to call `on_time`, or None."""
        s = self.state
        deadlines = [s.timers.next_s(), s.updates.next_s(), s.operations.next_s()]
        deadlines += s.devices.suspended.values()
        return min((each for each in deadlines if each is not None), default=None)

    def on_time(self, now: Now) -> None:
        """Fire due timers and resend unacknowledged updates."""
        s = self.state
        planned_s = self.next_deadline_s()
        if planned_s is not None and now.monotonic_s - planned_s > STALL_S:
            executors.restart_timeouts(s, now)
            check_results.restart_probes(s, now.monotonic_s - planned_s, now)
        gpu_failures.end_suspensions(s, now)
        for kind, container_id, *task_ids in s.timers.due(now.monotonic_s):
            executor = s.containers[container_id]  # removing a container cancels its timers
            if s.blocked_since_s is not None and kind not in _URGENT:
                # Effects are on hold, so the peer has had no chance to respond.
                retry_s = now.monotonic_s + BLOCKED_RETRY_S
                s.timers.set((kind, container_id, *task_ids), retry_s)
            elif kind == "force":
                s.force_kill(executor)
            elif kind == "completion":
                command_tasks.on_deadline(s, executor, now)
            elif kind in _TASK_TIMERS:
                _TASK_TIMERS[kind](s, executor, task_ids[0], now)
            elif kind == "loan":
                loans.review(s, executor, now)
            elif kind == "devices":
                devices.on_timeout(s, executor, now)
            elif kind == "wait":
                launch_waits.on_timer(s, executor, now)
            elif kind == "drain":
                draining.on_timeout(s, executor, now)
            elif kind in check_schedule.DUE or kind in check_schedule.LIMIT:
                check_results.on_timer(s, executor, kind, task_ids[0], now)
            else:
                executors.on_registration_timeout(s, executor, now)
        s.updates.resend_due(now)
        s.operations.resend_due(now)

    def on_checkpoint(self, *, writable: bool, now: Now) -> None:
        """Pause or resume timeouts when the checkpoint becomes unwritable or writable."""
        s = self.state
        if not writable:
            s.blocked_since_s = now.monotonic_s
        elif s.blocked_since_s is not None:
            lost_s = now.monotonic_s - s.blocked_since_s
            s.blocked_since_s = None
            executors.restart_timeouts(s, now)
            check_results.restart_probes(s, lost_s, now)

    # --- Health ----------------------------------------------------------------------------------

    def on_health(self, reason: str) -> None:
        """Reject new tasks with `reason`, or accept tasks again if `reason` is empty."""
        self.state.unhealthy = reason

    def on_container_returned(self, container_id: str, reason: str, now: Now) -> None:
        """Handle a container that never started because of a fault of this host."""
        returns.return_container(self.state, container_id, reason, now)

    def withdraw_launch(self, effect: Effect, reason: str, now: Now) -> bool:
        """Cancel a launch effect, and tell the scheduler that its tasks never started.

        Returns whether the effect is a launch. If so, the caller must not run the effect.
        """
        return returns.withdraw(self.state, effect, reason, now)

    # --- Devices ---------------------------------------------------------------------------------

    def on_devices(self, inventory: Inventory) -> None:
        """Replace the discovered devices. Running containers keep their assigned devices."""
        if inventory != self.state.devices.inventory:
            self.state.devices.inventory = inventory
            devices.adopt(self.state)

    def on_gpu_readings(self, readings: Sequence[Reading], now: Now) -> None:
        """Record the driver's view of the GPUs. Without readings, their use is unknown."""
        gpu_readings.apply(self.state, readings, now)

    def on_gpu_tested(self, name: str, problem: str) -> bool:
        """Record the test of a suspect GPU, and return whether to test the GPU again later."""
        return gpu_failures.on_tested(self.state, name, problem)

    def settle_devices(self, now: Now) -> None:
        """Update the device assignments after a batch of events.

        This can add effects, so call it before collecting the pending effects.
        """
        devices.settle(self.state, now)

    # --- Recovery --------------------------------------------------------------------------------

    def restore(self, records: list[Record], now: Now) -> Restored:
        """Restore state from checkpoint records. Must be called before any other event.

        Raises InvalidValue if the agent record is unreadable or the reservations cannot be kept.
        """
        return recovery.restore(self.state, records, now)

    def saved_containers(self) -> list[SavedContainer]:
        """Return the restored containers, for the containerizers to recover."""
        return recovery.saved_containers(self.state)

    def saved_volumes(self) -> tuple[set[VolumeKey], int]:
        """Return the restored volumes and the last checkpointed volume generation.

        Directories trashed in a later generation still belong to these volumes.
        """
        return keys_of(self.state.total), self.state.generation

    def on_accepting_executors(self, now: Now) -> None:
        """Start the executors' re-registration timeouts and resume any drain."""
        recovery.wait_for_executors(self.state, now)
        draining.continue_drain(self.state, now)

    def on_rebooted(self, now: Now, heartbeat: Now | None = None) -> None:
        """Terminate all restored containers, because the host has rebooted.

        `heartbeat` is the last time at which the agent was known to run before the reboot. The
        containers' end time is based on `heartbeat` if it is given, and is `now` otherwise.
        """
        ended = now if heartbeat is None else recovery.last_alive(self.state, heartbeat)
        for container_id, exit in recovery.rebooted(
            self.state, has_heartbeat=heartbeat is not None
        ):
            container_events.ended(self.state, container_id, exit, ended)

    # ---- The master ---------------------------------------------------------------

    def register_call(self, version: str, protocol_version: int) -> agent_pb2.Call:
        """Build the REGISTER call that opens a new master connection."""
        return registration.register_call(self.state, version, protocol_version)

    def on_epoch(self, epoch: int) -> None:
        """Record the leader epoch of the events that follow."""
        registration.observe_epoch(self.state, epoch)

    def on_disconnected(self) -> None:
        """Handle the loss of the master connection. Tasks keep running."""
        registration.disconnected(self.state)

    def on_master_event(self, event: agent_pb2.Event, now: Now) -> None:
        """Handle a master event. REFUSED and PING are handled by the link instead."""
        s = self.state
        kind = event.type
        if kind == agent_pb2.Event.ACKNOWLEDGE:
            self._acknowledge(event.acknowledge, now)
        elif kind == agent_pb2.Event.RUN_TASKS:
            launch.run_tasks(s, event.run_tasks, now)
        elif kind == agent_pb2.Event.KILL_TASK:
            self._kill(event.kill_task, now)
        elif kind == agent_pb2.Event.PAUSE_TASK:
            loans.on_order(s, event.pause_task, now)
        elif kind == agent_pb2.Event.EXECUTOR_MESSAGE:
            message = event.executor_message
            executors.message(
                s, (message.framework_id.value, message.executor_id.value), message.data
            )
        elif kind == agent_pb2.Event.SHUTDOWN_EXECUTOR:
            order = event.shutdown_executor
            self._shut_down_executor((order.framework_id.value, order.executor_id.value), now)
        elif kind == agent_pb2.Event.SHUTDOWN_FRAMEWORK:
            self._shut_down_framework(event.shutdown_framework.framework_id.value, now)
        elif kind == agent_pb2.Event.UPDATE_FRAMEWORK:
            self._update_framework(event.update_framework.framework_info)
        elif kind == agent_pb2.Event.DRAIN:
            draining.drain(s, event.drain, now)
        else:
            self._on_rare_event(event, now)

    def _on_rare_event(self, event: agent_pb2.Event, now: Now) -> None:
        s, kind = self.state, event.type
        if kind == agent_pb2.Event.SHUTDOWN:
            order = event.shutdown
            self.on_master_shutdown(order.message, now, machine_down=order.machine_down)
        elif kind == agent_pb2.Event.SIGNAL_TASK:
            command_tasks.send_signal(s, event.signal_task)
        elif kind == agent_pb2.Event.EXTEND_TASK:
            time_limits.extend(s, event.extend_task, now)
        elif event.HasField("device_hold"):
            devices.on_hold(s, event)
        elif not registration.on_event(s, event, now) and not operations.on_event(s, event, now):
            s.drop("unknown event", type=str(kind))

    def _acknowledge(self, event: agent_pb2.Event.Acknowledge, now: Now) -> None:
        s = self.state
        key = (event.framework_id.value, event.task_id.value)
        result = s.updates.acknowledge(key, event.uuid, now)
        if result is Ack.ENDED:
            s.forget_task(key)
        elif result is Ack.NEXT:
            check_results.acknowledged(s, key, now)
        else:
            s.drop(result.value, framework=key[0], task=key[1])

    def _kill(self, event: agent_pb2.Event.KillTask, now: Now) -> None:
        s = self.state
        key = (event.framework_id.value, event.task_id.value)
        task = s.tasks.get(key)
        policy = event.kill_policy if event.HasField("kill_policy") else None
        if task is None or task.key[1] not in task.executor.tasks:
            if task is not None or key in s.updates or s.history.get(key) is not None:
                s.drop("kill of a task that has ended", framework=key[0], task=key[1])
                return
            framework = s.frameworks.get(key[0])
            s.report_absent_task(
                key,
                framework is not None and framework.partition_aware,
                now,
                pb.TaskStatus.REASON_EXECUTOR_TERMINATED,
                "Task unknown to the agent",
            )
            return
        if event.HasField("reason") and not task.is_killed:
            task.kill_cause = KillCause(event.reason, event.message)
            s.journal.task(task)
        if task.executor.custom:
            executors.kill(s, task, policy, now)
            if task.executor.abandoned and (grace_s := grace_of(policy)) is not None:
                # An executor that is shutting down will not receive the kill event. Kill its whole
                # container when the requested grace period ends.
                s.terminate(task.executor, grace_s, now, send_term=False)
        else:
            command_tasks.kill(s, task, policy, now)

    def _shut_down_executor(self, key: ExecutorKey, now: Now) -> None:
        s = self.state
        executor = s.executors.get(key)
        if executor is None:
            s.drop("shutdown of an unknown executor", framework=key[0], executor=key[1])
        elif executor.custom:
            executors.shut_down(s, executor, now)
        else:
            command_tasks.shut_down(s, executor, now)

    def _shut_down_framework(self, framework_id: str, now: Now) -> None:
        """Kill a removed framework's tasks and discard its pending updates."""
        s = self.state
        if s.frameworks.pop(framework_id, None) is not None:
            s.journal.remove(Kind.FRAMEWORK, (framework_id,))
        s.operations.drop_framework(framework_id)
        for end in s.updates.drop_framework(framework_id):
            s.report_abandoned((framework_id, end.task_id.value), end)
        for key, executor in s.executors.items():
            if key[0] == framework_id:
                executor.abandoned = True
                s.journal.container(executor)
                self._shut_down_executor(key, now)

    def _update_framework(self, info: pb.FrameworkInfo) -> None:
        if info.id.value in self.state.frameworks:
            self.state.framework(info)
        else:
            self.state.drop("update of an unknown framework", framework=info.id.value)

    # ---- Executors ----------------------------------------------------------------

    def executor_status(self, key: ExecutorKey) -> executors.SubscriptionStatus:
        """Return whether the executor is known and subscribed."""
        return executors.subscription_status(self.state, key)

    def on_executor_subscribed(
        self, key: ExecutorKey, call: executor_pb2.Call.Subscribe, now: Now
    ) -> str | None:
        """Handle an executor's SUBSCRIBE. Return the rejection reason, or None if accepted."""
        refusal = executors.subscribe(self.state, key, call, now)
        draining.check_idle(self.state, key, now)
        return refusal

    def on_executor_update(self, key: ExecutorKey, status: pb.TaskStatus, now: Now) -> str | None:
        """Handle a status update, taking ownership of `status`. Return any rejection reason."""
        refusal = executors.update(self.state, key, status, now)
        draining.check_idle(self.state, key, now)
        return refusal

    def on_executor_message(self, key: ExecutorKey, data: bytes) -> None:
        if not self.state.registered:
            self.state.counters.messages_dropped += 1
            self.state.drop("message without a master", framework=key[0], executor=key[1])
            return
        self.state.counters.messages += 1
        message = agent_pb2.Call.ExecutorMessage(
            framework_id=pb.FrameworkID(value=key[0]),
            executor_id=pb.ExecutorID(value=key[1]),
            data=data,
        )
        self.state.send(
            agent_pb2.Call(type=agent_pb2.Call.EXECUTOR_MESSAGE, executor_message=message)
        )

    def on_volumes_not_linked(self, effect: LinkVolumes, reason: str, now: Now) -> None:
        """Fail the tasks whose volumes could not be linked."""
        for _, task_id in effect.tasks:
            executors.delivery_failed(self.state, effect.key, task_id, reason, now)
        draining.check_idle(self.state, effect.key, now)

    def on_executor_disconnected(self, key: ExecutorKey, now: Now) -> None:
        executors.disconnected(self.state, key, now)

    # ---- Containers ---------------------------------------------------------------

    def on_container_waiting(self, container_id: str, reason: str, now: Now) -> None:
        """Record what a launch is waiting for."""
        launch_waits.set_reason(self.state, container_id, reason, now)

    def on_outputs_missing(self, container_id: str, missing: pb.MissingOutputs, now: Now) -> None:
        """Hand a task back to its scheduler, because outputs that it needs cannot be fetched."""
        returns.return_without_outputs(self.state, container_id, missing, now)

    def on_image_resolved(self, container_id: str, digest: str) -> None:
        """Record the digest of the image that a container is about to start."""
        container_events.set_image_digest(self.state, container_id, digest)

    def on_venv_built(self, container_id: str, versions: pb.VenvVersions, now: Now) -> None:
        """Record what the set-up step has installed in a live container's environment."""
        container_events.venv_built(self.state, container_id, versions, now)

    def on_container_addressed(self, container_id: str, addresses: tuple[str, ...]) -> None:
        """Record the IP addresses of a container with its own network."""
        container_events.set_addresses(self.state, container_id, addresses)

    def on_container_started(
        self, container_id: str, pid: int, now: Now, start_ticks: int = 0
    ) -> None:
        """Handle a container start. `start_ticks` is the process start time, or 0 if unknown."""
        container_events.started(self.state, container_id, pid, start_ticks, now)

    def on_container_progressed(self, container_id: str, progress: Progress, now: Now) -> None:
        """Handle a report about a started container's set-up steps and sidecars."""
        container_events.progressed(self.state, container_id, progress, now)

    def on_container_failed(self, container_id: str, message: str, now: Now) -> None:
        """Handle a container whose main process could not be started."""
        container_events.failed(self.state, container_id, message, now)

    def on_container_unfit(self, container_id: str, exit: Exit, now: Now) -> None:
        """Handle a command task for which this agent lacks the disk space or the account."""
        container_events.failed(self.state, container_id, exit.failure, now, exit)

    def on_container_ended(self, container_id: str, exit: Exit, now: Now) -> None:
        """Handle the exit of a container's last process."""
        container_events.ended(self.state, container_id, exit, now)

    def on_container_limited(
        self,
        container_id: str,
        reason: Reason,
        message: str,
        limitation: pb.TaskResourceLimitation,
        now: Now,
        *,
        fatal: bool = True,
    ) -> None:
        """Handle a resource limit violation. The container keeps running unless it is `fatal`."""
        note = container_events.over_limit if fatal else container_events.report_limitation
        note(self.state, container_id, reason, message, limitation, now)

    def on_kill_requested(self, container_id: str, signal: Signal, now: Now) -> None:
        container_events.kill_requested(self.state, container_id, signal, now)

    def stop_options(self, container_id: str) -> tuple[str, float]:
        """Return the kill mode and the grace period of a container that is stopping."""
        return command_tasks.stop_options(self.state.containers.get(container_id))

    def on_signalled(self, container_id: str, text: str) -> None:
        """Record which programs have got the stop signal, for the task's final status."""
        if (executor := self.state.containers.get(container_id)) is not None:
            executor.signalled = text

    def on_probe_ended(
        self, container_id: str, check: str, number: int, outcome: Outcome, now: Now
    ) -> None:
        """Handle the result of a probe requested by StartProbe."""
        check_results.probe_ended(self.state, container_id, check, number, outcome, now)

    # ---- The operator -------------------------------------------------------------

    def on_stop(self, now: Now) -> None:
        """Kill all tasks gracefully. A Stop effect follows when all have exited."""
        self._kill_all(Stop("asked to stop", requested=True), now)

    def on_master_shutdown(self, reason: str, now: Now, *, machine_down: bool = False) -> None:
        """Kill all tasks gracefully on the master's order. A `MasterShutdown` effect follows."""
        if self.state.stop is None:
            self._kill_all(MasterShutdown(reason, machine_down), now)

    def _kill_all(self, then: Stop | MasterShutdown, now: Now) -> None:
        s = self.state
        s.stop, s.stopped = then, False
        for key in list(s.executors):
            self._shut_down_executor(key, now)
        container_events.emit_stop_if_idle(s)

    def on_stop_at_once(self, now: Now) -> None:
        """Kill all tasks without a grace period. A Stop effect follows when all have exited."""
        s = self.state
        s.stop, s.stopped = Stop("asked to stop", requested=True), False
        for executor in s.executors.values():
            executor.killed = True
            s.terminate(executor, 0.0, now)
        container_events.emit_stop_if_idle(s)

    # --- Queries ---------------------------------------------------------------------------------

    @property
    def unacknowledged(self) -> int:
        """The number of tasks with unacknowledged status updates."""
        return sum(1 for key in self.state.updates if self.state.updates.head(key) is not None)

    def user_of(self, container_id: str) -> str:
        """Return the user of an active or recently exited container, or "" if it is unknown."""
        s = self.state
        executor = s.containers.get(container_id) or s.completed_executors.get(container_id)
        return executor.user if executor is not None else ""

    def find_task(self, key: TaskKey) -> SandboxLocation | None:
        """Return the location of a task's sandbox, or None if the task is unknown."""
        task = self.state.tasks.get(key)
        if task is None:
            return self.state.history.get(key)
        return task.location
