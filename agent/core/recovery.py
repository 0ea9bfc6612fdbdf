"""Restoration of core state from the checkpoint after an agent restart.

`restore` rebuilds the state as of the last checkpoint. The containerizers then report what happened
since through the usual container events. A corrupt task record affects only that task.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError, Message

from agent.core.resources import devices
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import TaskKey, sum_of
from agent.core.state.gpu_state import GpuUse
from agent.core.state.history import record_completion, record_status
from agent.core.state.journal import Kind, RecordKey
from agent.core.state.records import (
    Cause,
    Executor,
    Exit,
    Framework,
    KillCause,
    Owner,
    Task,
    owned_by,
    role_of,
)
from agent.core.tasks import check_schedule, completion_deadline, loans, time_limits
from mesos_py.base.clock import Now
from mesos_py.base.consumption import Consumption
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import HostNotReady, InvalidValue, MesosPyError
from mesos_py.model.loans import Loans
from mesos_py.model.task_states import is_terminal
from mesos_py.resources import Resources
from mesos_py.resources.conversions import with_reserved, with_volumes_as
from mesos_py.resources.gpus import MODEL_ATTRIBUTE
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb

_FORGET: Final = "; `--recover forget` discards this agent's id and reservations"
REBOOTED = "the host was rebooted"


class Record(NamedTuple):
    """A record read from the checkpoint. `data` is None if its checksum does not match."""

    kind: Kind
    key: RecordKey
    data: bytes | None


@dataclass(frozen=True)
class SavedContainer:
    """A container that was running or starting when the agent exited."""

    container_id: str
    framework_id: str
    executor_id: str
    sandbox: tuple[str, ...]
    pid: int | None
    start_ticks: int
    resources: Resources
    info: pb.ContainerInfo | None


@dataclass
class Restored:
    """The result of `restore`."""

    # AgentInfo from the last registration, or None if the agent never registered.
    info: pb.AgentInfo | None = None
    boot_id: str = ""
    # Descriptions of corrupt records, for logging.
    damaged: list[str] = field(default_factory=list)


class _Damaged(Exception):
    pass


def _parse[M: Message](record: Record, message: M) -> M:
    if record.data is None:
        raise _Damaged("checksum mismatch")
    try:
        message.ParseFromString(record.data)
    except DecodeError as error:
        raise _Damaged(str(error)) from None
    return message


def agent_record(records: Iterable[Record]) -> checkpoint_pb2.Agent | None:
    """Return the agent's identity record, or None if it has never registered.

    Raises InvalidValue if the record is corrupt, since recovery needs the agent id.
    """
    for record in records:
        if record.kind is Kind.AGENT:
            try:
                return _parse(record, checkpoint_pb2.Agent())
            except _Damaged as error:
                text = f"cannot be read ({error}); see --recover"
                raise InvalidValue("checkpoint", "agent record", text) from None
    return None


def restore(s: AgentState, records: list[Record], now: Now) -> Restored:
    """Rebuild the agent state from checkpoint records.

    Raises InvalidValue if the agent, reservation or volume record is corrupt, or if the configured
    resources no longer cover the reservations. A flag change must not drop them.
    """
    restored = Restored()
    own = agent_record(records)
    if own is not None:
        restored.info, restored.boot_id = own.info, own.boot_id
        s.info.id.CopyFrom(own.info.id)
        s.epoch, s.position = own.epoch, own.position
        s.moved = own.boot_id != s.settings.boot_id or own.origin != s.settings.origin
        s.drain = own.drain if own.HasField("drain") else None
    # Only these records survive a full shutdown.
    s.total = _total(s, records)
    s.generation = _generation(records)
    restorer = _Restorer(s, restored, now)
    for kind, load in (
        (Kind.FRAMEWORK, restorer.framework),
        (Kind.CONTAINER, restorer.container),
        (Kind.TASK, restorer.task),
        (Kind.OPERATION, restorer.operation),
    ):
        for record in records:
            if record.kind is kind:
                restorer.try_restore(record, load)
    restorer.updates([record for record in records if record.kind is Kind.UPDATE])
    restorer.repair()
    devices.adopt(s)
    return restored


def _total(s: AgentState, records: Iterable[Record]) -> Resources:
    """Return the configured resources with the checkpointed reservations applied."""
    found = [record for record in records if record.kind is Kind.RESERVED]
    if not found:
        return s.total
    try:
        saved = _parse(found[0], checkpoint_pb2.Reserved())
    except _Damaged as error:
        text = f"cannot be read ({error}){_FORGET}"
        raise InvalidValue("checkpoint", "reservations record", text) from None
    reserved = Resources.from_proto("reserved", saved.resources)
    try:
        return with_reserved(s.total, reserved)
    except MesosPyError as error:
        text = f"{reserved} is reserved here: {error.message}{_FORGET}"
        # Treat missing devices as a temporary error, because the CDI files may not list every
        # device yet.
        short = s.total.plain.shortfalls(reserved.plain)
        lacks_devices = any(s.settings.devices.kinds.get(name) for name, _, _ in short)
        raise (HostNotReady if lacks_devices else InvalidValue)(
            "resources", str(s.total), text
        ) from None


def _generation(records: Iterable[Record]) -> int:
    """Return the checkpointed generation of volume operations, or 0."""
    for record in records:
        if record.kind is Kind.VOLUMES:
            try:
                return _parse(record, checkpoint_pb2.Volumes()).generation
            except _Damaged as error:
                # Cannot guess: it decides whether trashed volume data is restored or deleted.
                text = f"cannot be read ({error}){_FORGET}"
                raise InvalidValue("checkpoint", "volumes record", text) from None
    return 0


class _Restorer:
    def __init__(self, state: AgentState, restored: Restored, now: Now) -> None:
        self.s = state
        self._restored = restored
        self._now = now
        self._damaged_tasks: list[RecordKey] = []

    def try_restore(self, record: Record, load: Callable[[Record], None]) -> None:
        try:
            load(record)
        except (_Damaged, MesosPyError, ValueError) as error:
            self._restored.damaged.append(f"{record.kind.value} {'/'.join(record.key)}: {error}")
            if record.kind is Kind.TASK and len(record.key) == 3:
                self._damaged_tasks.append(record.key)
            else:
                self.s.journal.remove(record.kind, record.key)

    def operation(self, record: Record) -> None:
        self.s.operations.restore(_parse(record, checkpoint_pb2.Operation()).operation)

    def framework(self, record: Record) -> None:
        info = _parse(record, pb.FrameworkInfo())
        self.s.frameworks[info.id.value] = Framework(info)

    def _framework(self, framework_id: str) -> Framework:
        known = self.s.frameworks.get(framework_id)
        if known is not None:
            return known
        # The framework was removed, or its record is corrupt.
        return Framework(pb.FrameworkInfo(id=pb.FrameworkID(value=framework_id)), owner_known=False)

    def _launcher(self, saved: checkpoint_pb2.Container | checkpoint_pb2.Task) -> Framework:
        """Return the framework with the user and principal that it had at launch."""
        current = self._framework(saved.framework_id.value)
        owner = Owner(saved.owner.user, saved.owner.principal)
        if not saved.HasField("owner"):
            # A damaged record has lost the owner. The framework's current one may be another user.
            return Framework(current.info, owner_known=False)
        if owner == current.owner:
            return current
        # If the framework ID now belongs to another principal, do not expose that principal's
        # framework name and labels through the old container.
        same = current.owner is not None and owner.principal in ("", current.owner.principal)
        info = current.info if same else pb.FrameworkInfo(id=saved.framework_id)
        return Framework(owned_by(info, owner))

    def container(self, record: Record) -> None:
        saved = _parse(record, checkpoint_pb2.Container())
        framework_id, used = saved.framework_id.value, saved.total_usage
        executor = Executor(
            key=(framework_id, saved.executor_id.value),
            container_id=saved.container_id,
            framework=self._launcher(saved),
            sandbox=tuple(saved.sandbox),
            info=saved.executor if saved.HasField("executor") else None,
            pid=saved.pid if saved.HasField("pid") else None,
            start_ticks=saved.start_ticks,
            subscribed=saved.subscribed,
            forced=saved.forced,
            killed=saved.killed,
            abandoned=saved.abandoned,
            devices={name: tuple(saved.devices[name].names) for name in sorted(saved.devices)},
            device_env=dict(saved.device_env),
            peer_gpus=tuple(saved.peer_gpus),
            used=Consumption(used.peak_memory_bytes, used.user_seconds, used.system_seconds),
            gpu_use=GpuUse(
                used.gpu_measured_seconds, used.gpu_busy_seconds, used.peak_gpu_memory_bytes
            )
            if saved.devices
            else None,
        )
        if executor.info is not None:
            executor.resources = Resources.from_proto("executor", executor.info.resources)
        if saved.HasField("launched"):
            executor.launched = Now(saved.launched_monotonic, saved.launched)
            executor.role = saved.role
        if saved.HasField("cause"):
            cause = saved.cause
            executor.cause = Cause(
                cause.state,
                cause.reason,
                cause.message,
                cause.source,
                cause.limitation if cause.HasField("limitation") else None,
            )
        self._put(executor)
        if saved.ending and not saved.forced:
            # Containers do not survive a reboot, so the monotonic clock is still valid.
            grace_s = saved.deadline_monotonic - self._now.monotonic_s
            self.s.terminate(executor, grace_s, self._now, send_term=False)
        elif saved.forced:
            executor.forced = False
            self.s.terminate(executor, 0.0, self._now)

    def _put(self, executor: Executor) -> None:
        self.s.executors[executor.key] = executor
        self.s.containers[executor.container_id] = executor
        if executor.devices:
            self.s.devices.holders[executor.container_id] = executor

    def task(self, record: Record) -> None:
        saved = _parse(record, checkpoint_pb2.Task())
        key = (saved.framework_id.value, saved.info.task_id.value)
        executor = self.s.containers.get(saved.container_id)
        if executor is None:
            executor = self.s.completed_executors.get(saved.container_id) or self._rebuild_executor(
                key, saved
            )
        launched = Now(saved.launched_monotonic, saved.launched)
        task = Task(key, saved.info, executor, launched, saved.state)
        task.role, task.unhealthy = saved.role, saved.unhealthy
        task.delivered, task.group = saved.delivered, saved.group
        task.ends_with_group, task.was_notified = saved.ends_with_group, saved.was_notified
        if saved.HasField("status"):
            task.status = saved.status
            record_status(task, saved.status)
            if digest := saved.status.container_status.image_digest:
                executor.image_digest = digest
            if saved.status.HasField("venv_versions"):
                task.venv_versions = saved.status.venv_versions
        task.kill = saved.kill if saved.HasField("kill") else None
        task.loans = _loans_of(saved.pause) if saved.HasField("pause") else None
        if saved.HasField("kill_reason"):
            task.kill_cause = KillCause(saved.kill_reason, saved.kill_message)
        self.s.tasks[key] = task
        if is_terminal(task.state):
            self.s.history.add(key, task.location)
            record_completion(task)
            if executor.container_id not in self.s.containers:
                self.s.completed_executors.add(executor)
            return
        executor.tasks[key[1]] = task
        if executor.custom:
            task.resources = Resources.from_proto("resources", saved.info.resources)
            executor.resources = executor.resources + task.resources
        if executor.default or not executor.custom:
            task.checks = check_schedule.create_checks(task)

    def _rebuild_executor(self, key: TaskKey, saved: checkpoint_pb2.Task) -> Executor:
        """Reconstruct the executor of a task whose container has exited or has a corrupt record."""
        custom = saved.info.HasField("executor")
        executor = Executor(
            key=(key[0], saved.info.executor.executor_id.value if custom else key[1]),
            container_id=saved.container_id,
            framework=self._launcher(saved),
            sandbox=_sandbox(self.s, key[0], saved),
            info=saved.info.executor if custom else None,
        )
        if saved.status.container_status.HasField("executor_pid"):
            executor.pid = saved.status.container_status.executor_pid
        if not is_terminal(saved.state):
            self._put(executor)
            self._kill_damaged(executor)
        return executor

    def _kill_damaged(self, executor: Executor) -> None:
        executor.cause = Cause(
            pb.TASK_FAILED,
            pb.TaskStatus.REASON_AGENT_RESTARTED,
            "its record in the agent's checkpoint is damaged",
        )
        self.s.terminate(executor, 0.0, self._now)

    # ---- Updates -------------------------------------------------------------------

    def updates(self, records: list[Record]) -> None:
        streams: dict[TaskKey, list[tuple[int, checkpoint_pb2.Update]]] = defaultdict(list)
        for record in sorted(records):

            def load(record: Record) -> None:
                update = _parse(record, checkpoint_pb2.Update())
                framework_id, task_id, number = record.key
                streams[framework_id, task_id].append((int(number), update))

            self.try_restore(record, load)
        for key, found in streams.items():
            acknowledged = [
                (number, each.status.uuid) for number, each in found if each.acknowledged
            ]
            waiting = [(number, each.status) for number, each in found if not each.acknowledged]
            self.s.updates.restore(key, acknowledged, waiting, found[-1][1].latest)

    # --- Repairing inconsistencies ---------------------------------------------------------------

    def repair(self) -> None:
        for record_key in self._damaged_tasks:
            self._repair_task(record_key)
        for key, task in list(self.s.tasks.items()):
            if is_terminal(task.state) and key not in self.s.updates:
                # The terminal update's record was corrupt.
                self.s.report(task, task.state, self._now, message="its update was damaged")
            lives_on = task.executor.container_id in self.s.containers
            if is_terminal(task.state) and lives_on and task.executor.custom:
                # The agent may have exited before it unlinked the volumes.
                self.s.unlink_volumes(task)
        for executor in self.s.containers.values():
            if executor.terminating and not (executor.forced or executor.custom):
                # The signal may not have been sent before the restart, so send it again.
                self.s.send_stop_signal(executor)
            self._set_timers(executor)

    def _repair_task(self, record_key: RecordKey) -> None:
        """Terminate a task whose record is corrupt, using only the ids in the record's key."""
        s = self.s
        framework_id, task_id, container_id = record_key
        key = (framework_id, task_id)
        executor = s.containers.get(container_id)
        if executor is None:
            s.journal.remove(Kind.TASK, record_key)
            if key not in s.updates:
                aware = self._framework(framework_id).partition_aware
                reason = pb.TaskStatus.REASON_AGENT_RESTARTED
                s.report_absent_task(key, aware, self._now, reason, "its checkpoint is damaged")
            return
        info = pb.TaskInfo(task_id=pb.TaskID(value=task_id))
        task = Task(key, info, executor, self._now, delivered=True)
        task.role = role_of(info, executor.framework)
        s.tasks[key] = executor.tasks[task_id] = task
        s.journal.task(task)
        if executor.custom:
            # The executor gets the kill when it re-registers.
            task.status = pb.TaskStatus(task_id=info.task_id, state=pb.TASK_RUNNING)
            task.kill = pb.KillPolicy()
        else:
            self._kill_damaged(executor)

    def _set_timers(self, executor: Executor) -> None:
        s, now = self.s, self._now
        if executor.custom and not executor.terminating:
            _wait_for(s, executor, now)
        for task in executor.tasks.values():
            has_started = executor.pid is not None and not task.is_setting_up
            if has_started and (not executor.custom or task.state == pb.TASK_RUNNING):
                # Check state is not checkpointed, except for what the last status shows.
                check_schedule.start(s, task, now)
            if executor.custom and task.delivered:
                completion_deadline.watch(s, task, task.launched.monotonic_s, now)
            elif not executor.custom:
                ran_s = now.monotonic_s - task.launched.monotonic_s
                loans.review(s, executor, now)
                loans.compensate(s, task)
                time_limits.watch(s, task, ran_s - loans.extension_s(task), now)


def _loans_of(saved: checkpoint_pb2.Pause) -> Loans:
    found = Loans(saved.ended_seconds)
    if saved.HasField("since_monotonic"):
        found.begin(saved.since_monotonic, saved.until_monotonic, saved.message)
    return found


def _wait_for(s: AgentState, executor: Executor, now: Now) -> None:
    timeout_s = s.settings.executor_reregistration_timeout_s
    if not executor.subscribed:
        timeout_s = s.settings.executor_registration_timeout_s
    s.timers.set(("registration", executor.container_id), now.monotonic_s + timeout_s)


def wait_for_executors(s: AgentState, now: Now) -> None:
    """Restart the registration timeouts, now that executors can connect."""
    for executor in s.containers.values():
        if s.timers.at_s(("registration", executor.container_id)) is not None:
            _wait_for(s, executor, now)


def _sandbox(s: AgentState, framework_id: str, saved: checkpoint_pb2.Task) -> tuple[str, ...]:
    info = saved.info
    executor_id = info.executor.executor_id.value or info.task_id.value
    return (
        *("agents", s.agent_id),
        *("frameworks", framework_id),
        *("executors", executor_id),
        *("runs", saved.container_id),
    )


def saved_containers(s: AgentState) -> list[SavedContainer]:
    """Return the containers that were running or starting when the agent exited."""
    return [_saved(executor) for executor in s.containers.values()]


def _saved(executor: Executor) -> SavedContainer:
    info: pb.ContainerInfo | None = None
    holders: list[pb.TaskInfo | pb.ExecutorInfo] = [each.info for each in executor.tasks.values()]
    first = executor.info if executor.info is not None else next(iter(holders), None)
    if first is not None and first.HasField("container"):
        info = first.container
    return SavedContainer(
        container_id=executor.container_id,
        framework_id=executor.key[0],
        executor_id=executor.key[1],
        sandbox=executor.sandbox,
        pid=executor.pid,
        start_ticks=executor.start_ticks,
        resources=executor.resources if executor.custom else sum_of(holders),
        info=info,
    )


def last_alive(s: AgentState, heartbeat: Now) -> Now:
    """Estimate when the host was last running before it rebooted.

    The estimate is the latest of the heartbeat and the running tasks' launch and status times.
    """
    tasks = [task for executor in s.containers.values() for task in executor.tasks.values()]
    launches = (each.launched.monotonic_s for each in tasks)
    monotonic_s = max([heartbeat.monotonic_s, *launches])
    wall_s = heartbeat.wall_s + (monotonic_s - heartbeat.monotonic_s)
    # Ignore statuses from custom executors, which could set any timestamp and so distort the end
    # times of other tasks.
    statuses = (each.status for each in tasks if not each.executor.custom)
    return Now(monotonic_s, max([wall_s, *(each.timestamp for each in statuses if each)]))


def rebooted(s: AgentState, *, has_heartbeat: bool) -> list[tuple[str, Exit]]:
    """Mark all containers as lost in a reboot, and return the exits to process."""
    for executor in s.containers.values():
        executor.predates_boot, executor.has_monotonic_end = True, has_heartbeat
        lost = executor.framework.lost_or(pb.TASK_GONE)
        executor.cause = Cause(lost, pb.TaskStatus.REASON_AGENT_RESTARTED, REBOOTED)
    return [(container_id, Exit(None, REBOOTED)) for container_id in s.containers]


def _cpus(info: pb.AgentInfo) -> float:
    return Resources.from_proto("resources", info.resources).unreserved.scalar("cpus")


def require_compatible(
    old: pb.AgentInfo, new: pb.AgentInfo, saved: list[SavedContainer], reserved: Resources = EMPTY
) -> None:
    """Raise InvalidValue unless the new configuration allows keeping the agent id.

    The hostname must not change. While tasks are running, the resources must still cover them, and
    attributes may be added but not changed. Compare `--reconfiguration_policy` in Mesos.
    """
    hint = "; `--recover cleanup` kills all tasks and discards the agent id"
    if agent_name(old.hostname) != agent_name(new.hostname):
        text = f"was {old.hostname!r} when this agent registered{hint}"
        raise InvalidValue("hostname", new.hostname, text)
    if not saved:
        return
    used = EMPTY
    offered = with_reserved(Resources.from_proto("resources", new.resources), reserved)
    for container in saved:
        used = used + with_volumes_as(offered, container.resources)
    short = offered.shortfalls(used)
    if _cpus(new) >= _cpus(old):
        # Ignore a CPU shortfall unless the agent's CPUs were reduced. Tasks can lend their CPUs
        # to other tasks, so tasks can hold more than the total.
        short = [each for each in short if each[0] != "cpus"]
    if short:
        name, needed, available = short[0]
        text = f"running tasks hold {needed} of {name}, and {available} would be offered{hint}"
        raise InvalidValue("resources", str(offered), text)
    for attribute in old.attributes:
        # The model is detected, and a lost GPU must not keep the agent from recovering its tasks.
        if attribute not in new.attributes and attribute.name != MODEL_ATTRIBUTE:
            text = f"has changed since running tasks were placed here{hint}"
            raise InvalidValue("attributes", attribute.name, text)
