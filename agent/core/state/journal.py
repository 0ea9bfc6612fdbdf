"""The journal of records that must be checkpointed before effects run.

Handlers mark records as changed, and `take` serializes them at the end of the step. Each step
therefore costs one transaction, and a record that changed twice is written once.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable
from typing import NamedTuple

from agent.core.state.effects import TaskKey
from agent.core.state.records import Cause, Executor, Task, fill_usage
from mesos_py.resources import Resources
from mesos_py.resources.conversions import reserved_part
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb


class Kind(enum.StrEnum):
    """Checkpoint record types. The values are stored in the database."""

    AGENT = "agent"
    FRAMEWORK = "framework"
    CONTAINER = "container"
    TASK = "task"
    UPDATE = "update"
    RESERVED = "reserved"
    OPERATION = "operation"
    VOLUMES = "volumes"


# Kinds that must survive a reboot and so are fsynced.
DURABLE_KINDS = (Kind.RESERVED, Kind.OPERATION, Kind.VOLUMES)


# The ids that identify a record. They never contain a slash.
type RecordKey = tuple[str, ...]
AGENT_KEY: RecordKey = ("agent",)
RESERVED_KEY: RecordKey = ("reserved",)
VOLUMES_KEY: RecordKey = ("volumes",)


class Change(NamedTuple):
    """A record to write, or to delete if `data` is None."""

    kind: Kind
    key: RecordKey
    data: bytes | None


class Journal:
    """Changes since the last `take`, one per record, in order of first modification."""

    def __init__(self) -> None:
        self._changed: dict[tuple[Kind, RecordKey], Callable[[], bytes] | None] = {}

    def put(self, kind: Kind, key: RecordKey, data: Callable[[], bytes]) -> None:
        self._changed[kind, key] = data

    def remove(self, kind: Kind, key: RecordKey) -> None:
        self._changed[kind, key] = None

    def take(self) -> list[Change]:
        if not self._changed:
            return []
        changed, self._changed = self._changed, {}
        return [
            Change(kind, key, data() if data is not None else None)
            for (kind, key), data in changed.items()
        ]

    # --- Record types ----------------------------------------------------------------------------

    def framework(self, info: pb.FrameworkInfo) -> None:
        self.put(Kind.FRAMEWORK, (info.id.value,), info.SerializeToString)

    def container(self, executor: Executor) -> None:
        self.put(Kind.CONTAINER, (executor.container_id,), lambda: _container(executor))

    def task(self, task: Task) -> None:
        self.put(Kind.TASK, task_record_key(task), lambda: _task(task))

    def remove_task(self, task: Task) -> None:
        self.remove(Kind.TASK, task_record_key(task))

    def update(
        self, key: TaskKey, number: int, status: pb.TaskStatus, latest: pb.TaskState.ValueType
    ) -> None:
        record = checkpoint_pb2.Update(status=status, latest=latest)
        record.framework_id.value = key[0]
        self.put(Kind.UPDATE, update_record_key(key, number), record.SerializeToString)

    def acknowledged(
        self, key: TaskKey, number: int, status: pb.TaskStatus, latest: pb.TaskState.ValueType
    ) -> None:
        """Shrink an acknowledged update's record to the uuid needed for duplicate detection."""
        record = checkpoint_pb2.Update(latest=latest, acknowledged=True)
        record.framework_id.value = key[0]
        record.status.task_id.value = key[1]
        record.status.uuid = status.uuid
        self.put(Kind.UPDATE, update_record_key(key, number), record.SerializeToString)

    def reserved(self, total: Resources) -> None:
        """Queue a write of the dynamic reservations in `total`."""
        self.put(Kind.RESERVED, RESERVED_KEY, lambda: _reserved(total))

    def volumes(self, generation: int) -> None:
        """Queue a write of the volume generation. The volumes are in the reservations record."""
        record = checkpoint_pb2.Volumes(generation=generation)
        self.put(Kind.VOLUMES, VOLUMES_KEY, record.SerializeToString)

    def operation(self, operation: pb.Operation) -> None:
        record = checkpoint_pb2.Operation(operation=operation)
        self.put(Kind.OPERATION, (operation.uuid.value.hex(),), record.SerializeToString)

    def remove_operation(self, uuid: bytes) -> None:
        self.remove(Kind.OPERATION, (uuid.hex(),))

    def remove_updates(self, key: TaskKey, numbers: Iterable[int]) -> None:
        """Queue the deletion of a task's update records."""
        for number in numbers:
            self.remove(Kind.UPDATE, update_record_key(key, number))


def task_record_key(task: Task) -> RecordKey:
    # Include the container id, so that it can be killed even if the record is corrupt.
    return (*task.key, task.executor.container_id)


def update_record_key(key: TaskKey, number: int) -> RecordKey:
    return (*key, f"{number:08}")


def _reserved(total: Resources) -> bytes:
    record = checkpoint_pb2.Reserved(resources=reserved_part(total).to_proto())
    return record.SerializeToString()


def _container(executor: Executor) -> bytes:
    record = checkpoint_pb2.Container(
        container_id=executor.container_id,
        sandbox=executor.sandbox,
        pid=executor.pid,
        start_ticks=executor.start_ticks,
        subscribed=executor.subscribed,
        ending=executor.terminating,
        deadline_monotonic=executor.deadline_s,
        forced=executor.forced,
        killed=executor.killed,
        abandoned=executor.abandoned,
    )
    _set_owner(record.owner, executor)
    fill_usage(record.total_usage, executor)
    for resource, names in executor.devices.items():
        record.devices[resource].names.extend(names)
    record.peer_gpus.extend(executor.peer_gpus)
    if executor.device_env:
        record.device_env.update(executor.device_env)
    record.framework_id.value, record.executor_id.value = executor.key
    if executor.info is not None:
        record.executor.CopyFrom(executor.info)
    if executor.launched is not None:
        record.launched_monotonic, record.launched = executor.launched
        record.role = executor.role
    if executor.cause is not None:
        record.cause.CopyFrom(_cause(executor.cause))
    return record.SerializeToString()


def _set_owner(record: checkpoint_pb2.Owner, executor: Executor) -> None:
    if (owner := executor.framework.owner) is not None:
        # Assigning the fields marks the protobuf message as present, even if both are empty.
        record.user, record.principal = owner


def _cause(cause: Cause) -> checkpoint_pb2.Cause:
    return checkpoint_pb2.Cause(
        state=cause.state,
        reason=cause.reason,
        message=cause.message,
        source=cause.source,
        limitation=cause.limitation,
    )


def _task(task: Task) -> bytes:
    record = checkpoint_pb2.Task(
        container_id=task.executor.container_id,
        launched=task.launched.wall_s,
        launched_monotonic=task.launched.monotonic_s,
        state=task.state,
        delivered=task.delivered,
        role=task.role,
        group=task.group,
        unhealthy=task.unhealthy,
        ends_with_group=task.ends_with_group,
        was_notified=task.was_notified,
    )
    _set_owner(record.owner, task.executor)
    record.framework_id.value = task.key[0]
    record.info.CopyFrom(task.info)
    if task.status is not None:
        record.status.CopyFrom(task.status)
    if (loans := task.loans) is not None:
        record.pause.SetInParent()
        record.pause.ended_seconds, record.pause.message = loans.ended_s, loans.message
        if loans.since_s is not None:
            record.pause.since_monotonic = loans.since_s
            record.pause.until_monotonic = loans.until_s
    if task.kill is not None:
        record.kill.CopyFrom(task.kill)
    if task.kill_cause is not None:
        record.kill_reason, record.kill_message = task.kill_cause
    return record.SerializeToString()
