"""The unanswered commits of a scheduler that stores its tasks before it claims resources."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.resources import Resources
from mesos_py.v1.cell_pb2 import CommitResult


class OpenCommit(NamedTuple):
    """A pending commit. `claimed` has its resources by agent, which the cell view shows as free."""

    job: str
    task_ids: list[str]
    claimed: Mapping[str, Resources]


class OpenCommits:
    """Commits from their creation until their final result."""

    def __init__(self, prefix: str, limit: int) -> None:
        """Allow `limit` commits at once. `prefix` must make the transaction IDs unique."""
        self._prefix = prefix
        self._limit = limit
        self._count = 0
        self._open: dict[str, OpenCommit] = {}

    def __iter__(self) -> Iterator[OpenCommit]:
        return iter(self._open.values())

    @property
    def remaining(self) -> int:
        """The number of commits that may be added."""
        return self._limit - len(self._open)

    def begin(self, view: CellView, job: str) -> Transaction:
        """Create an empty transaction."""
        self._count += 1
        return Transaction(view, job=job, transaction_id=f"{self._prefix}-{self._count}")

    def add(
        self, transaction: Transaction, task_ids: list[str], claimed: Mapping[str, Resources]
    ) -> None:
        """Track a transaction that will be sent."""
        message = transaction.message
        self._open[message.transaction_id] = OpenCommit(message.job, task_ids, claimed)

    def settle(self, result: CommitResult) -> OpenCommit | None:
        """Remove and return the commit of a final result, or return None for any other result."""
        if result.outcome == CommitResult.PENDING:
            return None
        return self._open.pop(result.transaction_id, None)
