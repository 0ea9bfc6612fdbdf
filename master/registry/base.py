"""The storage interface of the registry.

A backend holds key-value records and an epoch. A leader term starts with `claim`, which raises the
epoch and so fences off all writes of earlier terms, including those in flight. The records that
`claim` returns therefore stay current until the new term writes.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from mesos_py.errors import InternalError, TooLarge, shown

# An atomic change: new values by key, where None deletes the record.
Operation = Mapping[str, bytes | None]

# A backend may have lower limits.
MAX_RECORD_BYTES: Final = 16 * 1024 * 1024
MAX_KEY_BYTES: Final = 4096
# Epochs are 64-bit integers on the wire and on disk.
MAX_EPOCH: Final = 2**62
# The version of the layout and of the records, in every backend and in backups; see migrate.py.
FORMAT: Final = 9
# The key of the record that commits a restore; see restoring.py.
RESTORING: Final = "restoring"


@dataclass(frozen=True, slots=True)
class Claimed:
    """The result of claiming the registry: the new epoch, all records and their format."""

    epoch: int
    records: dict[str, bytes]
    format: int = FORMAT


class Storage(ABC):
    """A registry backend, used from one event loop with one call in flight at a time.

    Every method except `close` may raise Unavailable after a timeout or a failed write. The outcome
    is then unknown, so the caller must end its term; the next claim reads the result.
    """

    @abstractmethod
    async def claim(self, at_least: int = 0) -> Claimed:
        """Start a term with an epoch above both the stored one and `at_least`.

        Raises Superseded if another term starts during the claim. Raises InvalidValue, naming the
        location, if the data is corrupt or in a newer format.
        """

    @abstractmethod
    async def write(self, operations: Sequence[Operation]) -> None:
        """Apply the operations in order, each atomically, and return once all are durable.

        On error, a prefix may have been applied. Raises Superseded if another term has started, and
        TooLarge if a record exceeds the backend's limit.
        """

    @abstractmethod
    async def raise_epoch(self, at_least: int) -> int:
        """Advance the epoch above both the current one and `at_least`, and return it.

        Used when peers have seen newer epochs than a wiped registry. Raises Superseded if another
        term has started.
        """

    @abstractmethod
    async def stamp(self, version: int) -> None:
        """Set the format that `claim` reports. Raises Superseded if another term has started."""

    @abstractmethod
    async def close(self) -> None:
        """Release the backend's resources. Idempotent; no other call may follow."""


def next_epoch(stored: int, at_least: int) -> int:
    """Return the next epoch above both values. Raises InternalError on overflow."""
    epoch = max(stored, at_least) + 1
    if not 0 < epoch < MAX_EPOCH:
        raise InternalError(f"there is no epoch after {max(stored, at_least)}")
    return epoch


def check(operations: Sequence[Operation]) -> None:
    """Raise TooLarge if a key or value exceeds the limits common to all backends."""
    for operation in operations:
        for key, value in operation.items():
            if len(key.encode()) > MAX_KEY_BYTES:
                raise too_large(key, len(key.encode()), MAX_KEY_BYTES, "a key")
            if value is not None and len(value) > MAX_RECORD_BYTES:
                raise too_large(key, len(value), MAX_RECORD_BYTES, "a record")


def too_large(key: str, size: int, limit: int, what: str) -> TooLarge:
    return TooLarge(
        f"registry: record {shown(key)}: {size} bytes; {what} has at most {limit}",
        record=key,
        bytes=size,
        limit=limit,
    )


def size_of(operations: Sequence[Operation]) -> int:
    """Return the total size of the operations' keys and values."""
    return sum(
        len(key) + (0 if value is None else len(value))
        for operation in operations
        for key, value in operation.items()
    )


def coalesce(operations: Sequence[Operation]) -> dict[str, bytes | None]:
    """Merge operations into one; the last write to each key wins."""
    merged: dict[str, bytes | None] = {}
    for operation in operations:
        merged.update(operation)
    return merged
