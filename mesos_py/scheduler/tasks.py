"""Tracking of a scheduler's unconfirmed launches, pending kills and duplicate updates."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import Final

from mesos_py.base.bounded_set import Recent
from mesos_py.model.task_states import TASK_UNKNOWN, TERMINAL
from mesos_py.scheduler import validation
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.cell_pb2 import Commit, CommitResult, Rejection
from mesos_py.v1.types_pb2 import TaskInfo, TaskStatus

MAX_KILLS: Final = 100_000
REMEMBERED_REJECTIONS: Final = 100_000
REMEMBERED_ACKS: Final = 50_000


class News(Enum):
    """Whether a status update is new, a duplicate or obsolete."""

    NEW = "new"
    # Already delivered, with the acknowledgement still to be sent.
    SHOWN = "shown"
    # Already acknowledged, so the acknowledgement must have been lost.
    ACKNOWLEDGED = "acknowledged"
    # A reconciliation answer about a rejected claim, which would be mistaken for its retry's.
    OBSOLETE = "obsolete"


class TaskBook:
    """Per-task state that survives reconnects. `implicit` means automatic acknowledgements."""

    def __init__(self, implicit: bool) -> None:
        self._implicit = implicit
        # Task id -> agent id of unconfirmed launches, on the current and on earlier streams.
        self._launched: dict[str, str] = {}
        self.doubtful: dict[str, str] = {}
        # KILL calls by task id, until the task is known to have ended.
        self.kills: dict[str, pb.Call] = {}
        self._delivered: Recent[bytes, None] = Recent(REMEMBERED_ACKS)
        self._acked: Recent[bytes, None] = Recent(REMEMBERED_ACKS)
        # IDs of rejected claims, until a task with the ID is launched.
        self._rejected: Recent[str, None] = Recent(REMEMBERED_REJECTIONS)

    def wrote(self, accept: pb.Call.Accept) -> None:
        for operation in accept.operations:
            for task in validation.tasks_of(operation):
                self._launched[task.task_id.value] = task.agent_id.value
                self._rejected.discard(task.task_id.value)

    def wrote_commit(self, commit: Commit) -> None:
        for claim in commit.claims:
            self._launched[claim.task.task_id.value] = claim.task.agent_id.value

    def answered(self, commit: Commit, result: CommitResult) -> None:
        """Record which of a commit's tasks exist, and forget the others once it is final."""
        rejected = {each.task_id: each.reason for each in result.rejections}
        for claim in commit.claims:
            task_id = claim.task.task_id.value
            if task_id not in rejected:
                self._rejected.discard(task_id)
                continue
            # An invalid claim may have repeated the ID of a running task.
            if rejected[task_id] != Rejection.INVALID:
                self._rejected.add(task_id, None)
            if result.outcome != CommitResult.PENDING:
                self._launched.pop(task_id, None)
                self.doubtful.pop(task_id, None)

    def lost(self) -> None:
        """Mark unconfirmed launches for reconciliation after the stream has ended."""
        self.doubtful.update(self._launched)
        self._launched.clear()

    def look_at(self, status: TaskStatus) -> News:
        uuid = status.uuid
        if uuid:
            if uuid in self._acked:
                return News.ACKNOWLEDGED
            if self._implicit:
                if uuid in self._delivered:
                    return News.SHOWN
                self._delivered.add(uuid, None)
        elif (
            status.reason == TaskStatus.REASON_RECONCILIATION
            and status.task_id.value in self._rejected
        ):
            return News.OBSOLETE
        return News.NEW

    def acknowledged(self, status: TaskStatus) -> None:
        self._acked.add(status.uuid, None)
        self._delivered.discard(status.uuid)

    def heard(self, status: TaskStatus) -> None:
        """Confirm the task's launch, and drop its pending kill if it has ended or is unknown."""
        task_id = status.task_id.value
        self._launched.pop(task_id, None)
        self.doubtful.pop(task_id, None)
        if self.kills and (status.state in TERMINAL or status.state == TASK_UNKNOWN):
            self.kills.pop(task_id, None)

    def killing(self, call: pb.Call) -> None:
        self.kills[call.kill.task_id.value] = call
        if len(self.kills) > MAX_KILLS:
            del self.kills[next(iter(self.kills))]

    def launching(self, tasks: Iterable[TaskInfo]) -> None:
        """Drop pending kills for reused task ids, so that they do not hit the new tasks."""
        for task in tasks:
            self.kills.pop(task.task_id.value, None)


__all__ = ["News", "TaskBook"]
