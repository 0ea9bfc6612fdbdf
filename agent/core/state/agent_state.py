"""The agent core's state, and the transitions that its handlers share."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Protocol

from agent.core.state.archive import Archive, executor_record, task_record
from agent.core.state.device_pool import DevicePool, DeviceSettings
from agent.core.state.effects import (
    Drop,
    Effect,
    ExecutorKey,
    ForgetContainer,
    KillContainer,
    MasterShutdown,
    SendMaster,
    Signal,
    Stop,
    StopProbe,
    TaskEnded,
    TaskKey,
    UnlinkVolumes,
)
from agent.core.state.history import CompletedExecutors, Counters, record_completion, record_status
from agent.core.state.journal import AGENT_KEY, Journal, Kind
from agent.core.state.operation_updates import OperationUpdates
from agent.core.state.records import (
    Cause,
    Executor,
    Exit,
    Framework,
    History,
    Reason,
    Source,
    State,
    Task,
)
from agent.core.state.status_streams import UpdateStreams
from agent.core.state.volume_mounts import NO_STORAGE, VolumeKey, VolumeStorage, mounts_in
from mesos_py.base.clock import Now
from mesos_py.base.timers import Timers
from mesos_py.model.task_states import is_terminal, may_follow
from mesos_py.resources import Resources
from mesos_py.resources.conversions import reserved_part
from mesos_py.v1 import agent_pb2, checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.registry_pb2 import Position


@dataclass(frozen=True)
class Settings:
    """Configuration of the agent core. Durations are in seconds."""

    work_dir: str
    # Address of the executor gRPC service (MESOS_PY_EXECUTOR_ENDPOINT).
    executor_endpoint: str
    # IP:PORT of the executor HTTP API (MESOS_AGENT_ENDPOINT), or "" if it is not served.
    http_endpoint: str = ""
    # Base URL of sandbox files, which tasks use to publish data, or "".
    files_url: str = ""
    executor_registration_timeout_s: float = 60.0
    executor_shutdown_grace_s: float = 5.0
    # Same default as the Mesos command executor.
    kill_grace_s: float = 3.0
    max_completed_tasks: int = 1000
    # How long executors have to reconnect after an agent restart.
    executor_reregistration_timeout_s: float = 10.0
    # How long executors wait for the agent to restart; 0 disables waiting.
    recovery_timeout_s: float = 0.0
    # The kernel's boot id, used to detect reboots.
    boot_id: str = ""
    # Identifies the work directory during this boot, to detect copies of it.
    origin: str = ""
    # Optional features of the enabled isolators (Isolator.provides) and containerizers.
    provided: frozenset[str] = frozenset()
    # Command line and PYTHONPATH of the default executor. Empty if it is unavailable.
    default_executor: tuple[str, ...] = ()
    python_path: str = ""
    # The agent's interpreter (MESOS_PY_AGENT_PYTHON), or "".
    python: str = ""
    devices: DeviceSettings = field(default_factory=DeviceSettings)


class Ids(Protocol):
    def container_id(self) -> str: ...

    def uuid(self) -> bytes:
        """Return a new 16-byte RFC 4122 UUID for a status update."""
        ...


class AgentState:
    """All mutable state of the core. Event handlers are functions that operate on it."""

    def __init__(
        self,
        settings: Settings,
        info: pb.AgentInfo,
        ids: Ids,
        directories: VolumeStorage = NO_STORAGE,
    ) -> None:
        self.settings = settings
        self.info = info
        self.ids = ids
        self.registered = False
        # Highest leader epoch seen. Events from lower epochs are rejected.
        self.epoch = 0
        # The ID of the agent's cluster, and how far the master's registry had advanced when the
        # agent last heard of it.
        self.position = Position()
        # During shutdown, the effect to emit after the last exit, and whether it was emitted.
        self.stop: Stop | MasterShutdown | None = None
        self.stopped = False
        # None unless the agent is draining.
        self.drain: pb.DrainConfig | None = None
        # Why the agent rejects new tasks, or "" if the agent is healthy.
        self.unhealthy = ""
        # Whether the work directory may have been moved or copied since the last registration.
        self.moved = False
        # The master's --max-kill-grace.
        self.max_grace_s = math.inf
        self.effects: list[Effect] = []
        self.timers: Timers[tuple[str, ...]] = Timers()
        self.journal = Journal()
        # When the checkpoint became unwritable, or None if it is writable.
        self.blocked_since_s: float | None = None
        self.updates = UpdateStreams(self.send, self.journal)
        # Total resources with current reservations, and pending operation statuses.
        self.total = Resources.from_proto("resources", info.resources)
        self.operations = OperationUpdates(self.send, self.journal)
        self.devices = DevicePool(settings.devices, self.total)
        # Volume storage, and a counter of the operations that changed volumes.
        self.directories = directories
        self.generation = 0
        # Volumes with a failed operation since the last registration -> failure reason.
        self.blocked_volumes: dict[VolumeKey, str] = {}
        self.frameworks: dict[str, Framework] = {}
        # Active executors, by key and by container id.
        self.executors: dict[ExecutorKey, Executor] = {}
        self.containers: dict[str, Executor] = {}
        # Tasks that are active or whose terminal update is unacknowledged.
        self.tasks: dict[TaskKey, Task] = {}
        self.history = History(settings.max_completed_tasks)
        self.archive: Archive | None = None
        # Used only by the operator API and metrics.
        self.completed_executors = CompletedExecutors(settings.max_completed_tasks)
        self.counters = Counters()
        # The current or most recent master.
        self.master = pb.MasterInfo()

    @property
    def agent_id(self) -> str:
        return self.info.id.value

    @property
    def has_networks(self) -> bool:
        """Whether containers can have their own network namespace."""
        return "networks" in self.settings.provided

    @property
    def reserved(self) -> Resources:
        """The dynamically reserved resources and persistent volumes."""
        return reserved_part(self.total)

    def checkpoint_agent(self) -> None:
        """Queue a checkpoint of the agent's own record, including its info and drain state."""
        record = checkpoint_pb2.Agent(
            info=self.info,
            boot_id=self.settings.boot_id,
            work_dir=self.settings.work_dir,
            origin=self.settings.origin,
            epoch=self.epoch,
            position=self.position if self.position.cluster_id else None,
            drain=self.drain,
        )
        self.journal.put(Kind.AGENT, AGENT_KEY, record.SerializeToString)

    # ---- Output -------------------------------------------------------------------

    def send(self, call: agent_pb2.Call) -> None:
        self.effects.append(SendMaster(call))

    def drop(self, reason: str, **fields: str) -> None:
        self.effects.append(Drop(reason, fields))

    # ---- Containers ---------------------------------------------------------------

    def add_container(self, executor: Executor) -> None:
        self.executors[executor.key] = executor
        self.containers[executor.container_id] = executor
        self.journal.container(executor)

    def terminate(
        self, executor: Executor, grace_s: float, now: Now, *, send_term: bool = True
    ) -> None:
        """Terminate the container within `grace_s`. Later calls can only shorten the deadline.

        The stop signal is sent first unless `send_term` is false, as after a SHUTDOWN event.
        """
        deadline_s = now.monotonic_s + min(max(0.0, grace_s), self.max_grace_s)
        first = executor.deadline_s is None
        if executor.deadline_s is not None:
            deadline_s = min(deadline_s, executor.deadline_s)
        executor.deadline_s = deadline_s
        self.journal.container(executor)
        for task in executor.tasks.values():
            self.stop_checks(task)
        if deadline_s <= now.monotonic_s:
            self.force_kill(executor)
            return
        if first and send_term:
            executor.stopping_since_s = now.monotonic_s
            self.send_stop_signal(executor)
        self.timers.set(("force", executor.container_id), deadline_s)

    def send_stop_signal(self, executor: Executor) -> None:
        """Ask the container's processes to exit."""
        task = None if executor.custom else next(iter(executor.tasks.values()), None)
        name = None if task is None else task.stop_signal
        self.effects.append(KillContainer(executor.container_id, Signal.TERM, name))

    def force_kill(self, executor: Executor) -> None:
        """Kill all processes of the container now."""
        self.timers.cancel(("force", executor.container_id))
        if not executor.forced:
            executor.forced = True
            self.journal.container(executor)
            self.effects.append(KillContainer(executor.container_id, Signal.KILL))

    def forget(self, executor: Executor, now: Now) -> None:
        """Remove an exited container once its tasks have terminal updates."""
        del self.containers[executor.container_id]
        del self.executors[executor.key]
        self.devices.holders.pop(executor.container_id, None)
        self.devices.waiting.pop(executor.container_id, None)
        self.journal.remove(Kind.CONTAINER, (executor.container_id,))
        self.effects.append(ForgetContainer(executor.container_id))
        for kind in ("force", "completion", "registration", "drain", "devices", "loan", "wait"):
            self.timers.cancel((kind, executor.container_id))
        self.counters.executors_ended += 1
        self.completed_executors.add(executor)
        if self.archive is not None and (record := executor_record(executor, self.agent_id, now)):
            self.archive.add(record)

    # ---- Tasks --------------------------------------------------------------------

    def stop_checks(self, task: Task) -> None:
        """Cancel the check timers and running probes of a terminating task."""
        container_id = task.executor.container_id
        for check in task.checks:
            for what in ("due", "limit"):
                self.timers.cancel((f"{check.kind} {what}", container_id, check.name))
            if check.in_flight:
                check.in_flight = False
                self.effects.append(StopProbe(container_id, check.name))

    def report(
        self,
        task: Task,
        state: State,
        now: Now,
        *,
        source: Source = pb.TaskStatus.SOURCE_EXECUTOR,
        reason: Reason | None = None,
        message: str | None = None,
        exit: Exit | None = None,
        limitation: pb.TaskResourceLimitation | None = None,
        returned: bool = False,
        wait_reason: str = "",
        extended_s: float = 0.0,
    ) -> None:
        """Create a status update for the task and queue it for delivery."""
        status = pb.TaskStatus()
        # Copying a template is five times faster than setting each field.
        status.CopyFrom(self._status_template(task))
        status.state, status.source = state, source
        status.timestamp, status.uuid = now.wall_s, self.ids.uuid()
        if task.executor.pid is not None:
            status.container_status.executor_pid = task.executor.pid
        if reason is not None:
            status.reason = reason
        if message is not None:
            status.message = message
        if wait_reason:
            status.message = status.wait_reason = wait_reason
        if task.executor.sidecar_exits:
            status.sidecar_exits = task.executor.sidecar_exits
            status.sidecar_down = task.executor.is_sidecar_down
        if task.extra_s and state == pb.TASK_RUNNING:
            status.extra_seconds = task.extra_s
        if limit_s := extended_s or (task.status and task.status.extended_limit_seconds):
            status.extended_limit_seconds = limit_s
        if exit is not None:
            exit.fill(status)
            if task.executor.signalled:
                status.signalled = task.executor.signalled
        if limitation is not None:
            status.limitation.CopyFrom(limitation)
        if returned:
            status.not_on_agent = True
            status.MergeFrom(pb.TaskStatus(missing_outputs=task.executor.missing_outputs))
        task.fill(status)
        self.apply_status(task, status, now)

    def _status_template(self, task: Task) -> pb.TaskStatus:
        """Return the cached fields that all of the task's agent-generated statuses share."""
        if task.status_template is None:
            template = task.status_template = pb.TaskStatus(
                task_id=task.info.task_id, agent_id=self.info.id, venv_versions=task.venv_versions
            )
            template.executor_id.value = task.executor.key[1]
            where, networks = template.container_status, self.has_networks
            task.executor.fill(where, task.info, self.info.ip, networks=networks)
        return task.status_template

    def report_cause(self, task: Task, cause: Cause, now: Now, exit: Exit | None = None) -> None:
        """Send the terminal update that `cause` describes."""
        self.report(
            task,
            cause.state,
            now,
            source=cause.source,
            reason=cause.reason,
            message=cause.message,
            exit=exit,
            limitation=cause.limitation,
        )

    def apply_status(self, task: Task, status: pb.TaskStatus, now: Now) -> None:
        """Apply a complete status to the task, checkpoint it and queue it for delivery."""
        if status.state in (pb.TASK_KILLING, pb.TASK_KILLED):
            if self.drain is not None:
                self._attribute_to_drain(task, status, self.drain)
            elif task.kill_cause is not None:
                task.kill_cause.fill(status)
            elif self.stop is not None:
                # Set a reason, so that schedulers can tell an agent shutdown from a requested kill.
                status.reason = pb.TaskStatus.REASON_AGENT_DRAINING
        elif status.reason == pb.TaskStatus.REASON_EXECUTOR_TERMINATED and (
            self.stop is not None or self.drain is not None
        ):
            status.reason = pb.TaskStatus.REASON_AGENT_DRAINING
        if may_follow(task.state, status.state):
            task.state = status.state
        task.status = status
        self.counters.updates += 1
        record_status(task, status)
        self.journal.task(task)
        if is_terminal(status.state):
            task.executor.tasks.pop(task.key[1], None)
            self.stop_checks(task)
            if task.executor.custom:
                for kind in ("overtime", "overtime end", "kill end"):
                    self.timers.cancel((kind, task.executor.container_id, task.key[1]))
                self.unlink_volumes(task)
            self.record_completion(task, now)
        if task.executor.abandoned:
            self.report_abandoned(task.key, status)
            return
        self.updates.add(task.key, status, task.state, now)

    def unlink_volumes(self, task: Task) -> None:
        """Remove a finished task's volume links from its custom executor's sandbox.

        Links that another task still uses are kept. Default executor tasks have their own sandboxes
        and need no unlinking.
        """
        uses = [] if task.executor.default else mounts_in(task.info.resources)
        for other in task.executor.tasks.values() if uses else ():
            if other is not task and not is_terminal(other.state):
                others = mounts_in(other.info.resources)
                uses = [each for each in uses if each not in others]
        if uses:
            self.effects.append(UnlinkVolumes(task.executor.sandbox, uses))

    def _attribute_to_drain(self, task: Task, status: pb.TaskStatus, drain: pb.DrainConfig) -> None:
        """Attribute a kill to the drain, which would have killed the task in any case.

        Unlike in Mesos, TASK_GONE_BY_OPERATOR replaces only TASK_KILLED, not TASK_KILLING.
        """
        status.reason = pb.TaskStatus.REASON_AGENT_DRAINING
        aware = task.executor.framework.partition_aware
        if drain.mark_gone and aware and status.state == pb.TASK_KILLED:
            status.state = pb.TASK_GONE_BY_OPERATOR

    def report_abandoned(self, key: TaskKey, status: pb.TaskStatus) -> None:
        """Send a removed framework's terminal update, so that the master frees the resources.

        The update has no uuid, because it will not be acknowledged.
        """
        if not is_terminal(status.state):
            return
        status.ClearField("uuid")
        update = agent_pb2.Call.Update(
            framework_id=pb.FrameworkID(value=key[0]),
            status=status,
            latest_state=status.state,
        )
        self.forget_task(key)
        self.send(agent_pb2.Call(type=agent_pb2.Call.UPDATE, update=update))

    def forget_task(self, key: TaskKey) -> None:
        task = self.tasks.pop(key, None)
        if task is not None:
            self.journal.remove_task(task)

    def report_absent_task(
        self,
        key: TaskKey,
        partition_aware: bool,
        now: Now,
        reason: Reason,
        message: str,
        *,
        state: State | None = None,
        returned: bool = False,
    ) -> None:
        """Send a terminal update for a task that is not here, by default as DROPPED or LOST."""
        if state is None:
            state = pb.TASK_DROPPED if partition_aware else pb.TASK_LOST
        status = pb.TaskStatus(
            task_id=pb.TaskID(value=key[1]),
            state=state,
            source=pb.TaskStatus.SOURCE_AGENT,
            reason=reason,
            message=message,
            agent_id=self.info.id,
            timestamp=now.wall_s,
            uuid=self.ids.uuid(),
            not_on_agent=returned or None,
        )
        self.updates.add(key, status, state, now)

    def record_completion(self, task: Task, now: Now) -> None:
        if task.loans is not None:
            task.loans.end(now.monotonic_s)
            task.loans.recent = ()  # Keep these out of the history.
        if self.archive is not None:
            self.archive.add(task_record(task, self.agent_id, now))
        self.history.add(task.key, task.location)
        self.effects.append(TaskEnded(task.key))
        self.counters.ended[task.state] += 1
        record_completion(task)

    def framework(self, info: pb.FrameworkInfo) -> Framework:
        """Add or update the framework that `info` describes, and return its record."""
        known = self.frameworks.get(info.id.value)
        if known is None:
            for framework_id in self.frameworks.keys() - self.used_frameworks():
                del self.frameworks[framework_id]
                self.journal.remove(Kind.FRAMEWORK, (framework_id,))
        elif known.info == info:
            return known
        else:
            for executor in self.executors.values():
                if executor.key[0] == known.framework_id and not executor.abandoned:
                    executor.framework.update(info)
        self.journal.framework(info)
        if known is not None and known.owner == (info.user, info.principal):
            known.update(info)
            return known
        framework = self.frameworks[info.id.value] = Framework(info)
        return framework

    def used_frameworks(self) -> set[str]:
        """Return the ids of frameworks with containers, pending updates or pending operations."""
        used = {key[0] for key in self.executors} | {key[0] for key in self.updates}
        return used | self.operations.frameworks()
