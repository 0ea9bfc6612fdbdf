"""The shared-state part of a scheduler's session: its replica and its unanswered commits."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from mesos_py.cell.view import Replica
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.v1 import cell_pb2 as cell
from mesos_py.v1.cell_pb2 import CommitResult, Rejection
from mesos_py.v1.scheduler_pb2 import Call

# Below the number of results that the master remembers, so that a resent commit is recognized.
MAX_UNANSWERED: Final = 1000


@dataclass(slots=True)
class OpenCommit:
    """A commit without a final result, and the number of times that it has been sent."""

    call: Call
    size: int
    sent: int = 0


class CellSession:
    """The state behind `watch_cell`, `cell` and `commit`."""

    def __init__(self) -> None:
        self.watch: cell.Watch | None = None
        # Whether a master that refuses to be watched is a fatal error.
        self.required = False
        self.replica = Replica()
        self.commits: dict[str, OpenCommit] = {}
        # Whether a CELL event was delivered and the scheduler has not read the view since.
        self.notified = False

    def open(self, call: Call, size: int) -> None:
        """Track a new commit. Raises InvalidValue or Unavailable."""
        transaction_id = call.commit.transaction_id
        if transaction_id in self.commits:
            raise InvalidValue("transaction_id", transaction_id, "has no final result yet")
        if len(self.commits) >= MAX_UNANSWERED:
            raise Unavailable(f"{MAX_UNANSWERED} commits have no final result yet")
        self.commits[transaction_id] = OpenCommit(call, size)

    def answer(self, result: CommitResult) -> OpenCommit | None:
        """Apply a result and complete it for the scheduler. Return its commit, if it is open."""
        if result.rows.agent_ids:
            self.replica.apply_rows(result.rows)
        result.ClearField("rows")
        found = self.commits.get(result.transaction_id)
        if found is None:
            return None
        if result.outcome != CommitResult.PENDING:
            del self.commits[result.transaction_id]
        if result.reason == Rejection.STALE_EPOCH and found.sent > 1:
            # The previous master may have launched the tasks.
            result.outcome = CommitResult.UNKNOWN
            result.message = "the master failed over before it answered"
        elif result.reason:
            for claim in found.call.commit.claims:
                result.rejections.add(
                    task_id=claim.task.task_id.value,
                    agent_id=claim.task.agent_id.value,
                    reason=result.reason,
                    message=result.message,
                )
        return found
