"""Track a scheduler's transactions from their creation until the master's final result."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.resources import Resources
from mesos_py.v1.cell_pb2 import CommitResult


class OpenCommit(NamedTuple):
    """A transaction that awaits its result.

    `claimed` holds the transaction's resources by agent. The `CellView` still shows these resources
    as free.
    """

    job: str
    task_ids: list[str]
    claimed: Mapping[str, Resources]


class OpenCommits:
    """The transactions for which the master has not yet sent a final result."""

    def __init__(self, prefix: str, limit: int) -> None:
        """Allow up to `limit` pending transactions. Their IDs start with the unique `prefix`."""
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
        """Remove and return the commit that `result` answers.

        Returns None if the result is PENDING or the transaction is unknown.
        """
        if result.outcome == CommitResult.PENDING:
            return None
        return self._open.pop(result.transaction_id, None)
