"""Convert tasks, executors and agents' records to rows of the history, and back."""

from __future__ import annotations

import hashlib
import json
import math
import zlib
from typing import Final, NamedTuple

from master.core.state.encoded_events import Field
from master.core.state.records import Executor, Framework, Task
from mesos_py.errors import InvalidValue
from mesos_py.model.history_records import MAX_RECORD_BYTES, MAX_TEXT_CHARS, kept_statuses, trim
from mesos_py.model.task_states import STORED, TASK_FINISHED
from mesos_py.resources import Resources
from mesos_py.security.authorization.launches import effective_user
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

# Values of the `kind` column. A rejected task never ran, so its launch time is set to its end time.
TASK: Final = 0
REJECTED: Final = 1
EXECUTOR: Final = 2
# The use of GPUs outside the cluster is stored like an executor without a framework or resources,
# because it is not a task either. `details` has its mean number of GPUs.
OUTSIDE: Final = f"kind = {EXECUTOR} AND framework_id = ''"
# Values of the `rank` column, which says how reliable a record is. If a launch has two records, the
# higher rank wins, and the later record wins a tie. See `store.corrects` for the exception.
ESTIMATED: Final = 0
FROM_MASTER: Final = 1
FROM_AGENT: Final = 2
# Row IDs encode the task's end time, so Unix times above this value would not fit.
MAX_TIME_S: Final = 8e9

_STATUS: Final = Field(pb.Task.STATUSES_FIELD_NUMBER)
_MAX_CACHED: Final = 4096
_MAX_GPUS: Final = 4096


class Profile(NamedTuple):
    """The columns that many tasks have in common. Storing them once halves the cost of a write."""

    kind: int
    rank: int
    state: pb.TaskState.ValueType
    framework_id: str
    framework_name: str
    framework_user: str
    user: str
    role: str
    # In thousandths.
    cpus: int
    mem: int
    gpus: int
    # The agent's current ID, if the agent has re-registered under a new ID since it ran the task.
    successor: str = ""

    def key(self) -> int:
        """Return the profile's row ID, a hash of its contents, which avoids a database lookup."""
        digest = hashlib.blake2b(json.dumps(self).encode(), digest_size=8).digest()
        return int.from_bytes(digest, signed=True)

    def seed(self) -> int:
        """Return a CRC of `kind` and the framework ID.

        Continuing this CRC over the agent ID gives the value of the `origin` column.
        """
        return zlib.crc32(self.framework_id.encode(), self.kind)


# A `Profile`, followed by the columns of the `launches` table except `id`. The types are chosen for
# speed: sqlite3 binds a bytearray faster than bytes, and a plain tuple is faster to build than a
# named tuple.
type Row = tuple[Profile, int, float, str, float, int, str, str, bytearray]
type _Shared = tuple[Profile, int, int, bytes, object]


class Stored(NamedTuple):
    """The columns that describe a task, from `launches` and `profiles`."""

    id: int
    task_id: str
    launched: float
    ended: float
    agent_id: str
    name: str
    details: bytes
    profile: Profile


class Encoder:
    """A converter from tasks to history rows, which caches the columns that tasks share."""

    def __init__(self) -> None:
        self._shared: dict[tuple[object, ...], _Shared] = {}

    def task(
        self, framework: Framework, task: Task, now_s: float, monotonic_s: float = -math.inf
    ) -> Row:
        """Build a task's history row. A task that still holds resources is ended at `now_s`.

        `monotonic_s` is `now_s` on the monotonic clock. It is needed only for a lending task.
        """
        extras, launched_s, statuses = task.extras, task.launched_wall_s, task.statuses.raw
        user = None if extras is None else extras.user
        key = id(framework.info), id(task.resources), task.role, task.state, user, not launched_s
        profile, number, seed, details, _ = self._shared.get(key) or self._add(key, framework, task)
        # Only the last two statuses are stored. If the task has more statuses than usual, choose
        # them with `kept_statuses`. Typical tasks skip this step, which requires parsing.
        if len(statuses) > (3 if task.state == TASK_FINISHED else 2):
            statuses = tuple(map(pb.TaskStatus.SerializeToString, kept_statuses([*task.statuses])))
        for raw in statuses[-2:]:
            details += _STATUS.of(raw)
        if extras is not None:
            details += extras.SerializeToString()
        if task.loans is not None:
            pause = pb.TaskPause(total_seconds=task.loans.total_s(monotonic_s))
            details += pb.Task(pause=pause).SerializeToString()
        if task.executor_id is not None:
            details += pb.Task(
                executor_id=pb.ExecutorID(value=task.executor_id)
            ).SerializeToString()
        if len(details) > MAX_RECORD_BYTES:
            trim(message := pb.Task.FromString(details))
            details = message.SerializeToString()
        ended_s = task.released_wall_s or now_s
        return (
            profile,
            number,
            ended_s,
            task.task_id if launched_s else task.task_id[:MAX_TEXT_CHARS],
            launched_s or ended_s,
            zlib.crc32(task.agent_id.encode(), seed),
            task.agent_id,
            task.name[:MAX_TEXT_CHARS],
            bytearray(details),
        )

    def _add(self, key: tuple[object, ...], framework: Framework, task: Task) -> _Shared:
        if len(self._shared) >= _MAX_CACHED:
            self._shared.clear()
        profile = _profile(TASK if task.launched_wall_s else REJECTED, task.state, framework, task)
        resources = pb.Task(resources=task.resources.to_proto()).SerializeToString()
        # Keep the objects alive, so that their `id()` values are not reused while this entry is
        # cached.
        pinned = framework.info, task.resources
        shared = self._shared[key] = profile, profile.key(), profile.seed(), resources, pinned
        return shared


def using(row: Row, total: pb.TotalUsage) -> Row:
    """Add a running task's usage so far to its row, where an ended task's last status has it."""
    return *row[:-1], row[-1] + _STATUS.of(pb.TaskStatus(total_usage=total).SerializeToString())


def _profile(
    kind: int, state: pb.TaskState.ValueType, framework: Framework, holder: Task | Executor
) -> Profile:
    return Profile(
        kind,
        FROM_MASTER,
        state,
        framework.framework_id,
        framework.info.name[:MAX_TEXT_CHARS],
        effective_user(framework.info.user),
        framework.user_of(holder),
        holder.role,
        *_amounts(holder.resources),
    )


def _amounts(resources: Resources) -> tuple[int, int, int]:
    scalars = resources.plain.scalars
    return scalars.get("cpus", 0), scalars.get("mem", 0), scalars.get("gpus", 0)


def of_executor(framework: Framework, executor: Executor, now_s: float) -> Row:
    """Build the history row for an executor's own resources, ending at `now_s`."""
    task = pb.Task(launched_time=executor.launched_wall_s, ended_time=now_s)
    task.task_id.value, task.agent_id.value = executor.executor_id, executor.agent_id
    return _row(_profile(EXECUTOR, TASK_FINISHED, framework, executor), task)


def of_record(record: history_pb2.Record, supplier_id: str) -> Row:
    """Convert a record from the agent `supplier_id`. Raises InvalidValue."""
    task = pb.Task()
    task.CopyFrom(record.task)
    if not 0 <= task.launched_time <= task.ended_time < MAX_TIME_S:
        raise InvalidValue("ended_time", task.ended_time, "must be a time after the launch")
    if task.state not in STORED:
        raise InvalidValue("state", task.state, "is not a valid task state")
    trim(task)
    profile = Profile(
        EXECUTOR if record.executor else TASK,
        ESTIMATED if record.estimated else FROM_AGENT,
        task.state,
        task.framework_id.value,
        record.framework_name,
        record.framework_user,
        task.user,
        task.allocation_role,
        *_amounts(Resources.from_proto("resources", task.resources[:])),
        successor="" if supplier_id == task.agent_id.value else supplier_id,
    )
    return _row(profile, task)


def of_outside_use(use: history_pb2.OutsideUse) -> Row:
    """Convert an agent's record of outside use. Raises InvalidValue."""
    length_s = use.ended_time - use.began_time
    if not 0 <= use.began_time <= use.ended_time < MAX_TIME_S:
        raise InvalidValue("ended_time", use.ended_time, "must be a time after the beginning")
    if not 0 <= (gpus := use.gpu_seconds / length_s if length_s else 0.0) <= _MAX_GPUS:
        raise InvalidValue("gpu_seconds", use.gpu_seconds, "is more than an agent can have")
    if not 0 < len(use.user) <= MAX_TEXT_CHARS or not use.user.isprintable():
        raise InvalidValue("user", use.user, "is not the name of an account")
    task = pb.Task(name=use.user, launched_time=use.began_time, ended_time=use.ended_time)
    task.task_id.value, task.agent_id.value = use.user, use.agent_id[:MAX_TEXT_CHARS]
    task.resources.add().scalar.value = gpus
    profile = Profile(EXECUTOR, FROM_AGENT, TASK_FINISHED, "", "", use.user, use.user, "", 0, 0, 0)
    return _row(profile, task)


def _row(profile: Profile, task: pb.Task) -> Row:
    """Build a history row. The fields that get their own columns are cleared from `task`."""
    agent_id, name = task.agent_id.value, task.name[:MAX_TEXT_CHARS]
    launch = task.task_id.value, task.launched_time, zlib.crc32(agent_id.encode(), profile.seed())
    for field in ("task_id", "agent_id", "framework_id", "name"):
        task.ClearField(field)
    details = bytearray(task.SerializeToString())
    return profile, profile.key(), task.ended_time, *launch, agent_id, name, details


def to_record(row: Stored) -> history_pb2.Record:
    profile = row.profile
    record = history_pb2.Record(
        framework_name=profile.framework_name, framework_user=profile.framework_user
    )
    task = record.task
    task.MergeFromString(row.details)
    task.task_id.value, task.name, task.state = row.task_id, row.name, profile.state
    task.framework_id.value, task.agent_id.value = profile.framework_id, row.agent_id
    task.user, task.allocation_role, task.ended_time = profile.user, profile.role, row.ended
    if profile.kind != REJECTED:
        task.launched_time = row.launched
    return record
