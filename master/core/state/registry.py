"""The core's view of the registry, which holds the state that survives a failover.

Agent admission, role policies and maintenance cannot be recovered from peers, so they are persisted
before the master acts on them. `write` queues a change with a callback, and `stored` runs the
callback. A record maps a key to a serialized `registry.proto` message.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, TypeVar

from google.protobuf.message import Message

from master.core.state.outbox import Outbox
from mesos_py.base.clock import Now
from mesos_py.errors import TooLarge, shown

AGENT: Final = "agent/"
WEIGHT: Final = "weight/"
ROLE: Final = "role/"
MAINTENANCE: Final = "maintenance"
FRAMEWORK_OWNER: Final = "owner/"
ACCOUNT_WORK: Final = "account-work/"
PLAN: Final = "plan/"
PLAN_CLOCK: Final = "plan-clock"
SECURITY_POLICY: Final = "security-policy"
# The job scheduler's records, which the master does not parse here.
JOBS: Final = "jobs/"
# Advance reservations.
CALENDAR: Final = "calendar/"
PAST_USAGE: Final = "past-usage"
PLACES: Final = "queue-places"
CLUSTER: Final = "cluster"
RESTORATION: Final = "restoration"

# ZooKeeper transactions are limited to 1 MB. Without this bound, one oversized record would end the
# term of every master that tried to store it.
MAX_RECORD_BYTES: Final = 512 * 1024
# Maximum size of all keys and values in one write.
MAX_WRITE_BYTES: Final = 640 * 1024

M = TypeVar("M", bound=Message)


def too_large(what: str, size: int, limit: int) -> TooLarge:
    """Build the error for data that exceeds a registry size limit."""
    return TooLarge(
        f"{shown(what)}: {size} bytes; the registry limit is {limit}",
        field=what,
        value=size,
        limit=limit,
    )


@dataclass(frozen=True, slots=True)
class _PendingWrite:
    number: int
    keys: tuple[str, ...]
    then: Callable[[Now], None]


class Registry:
    """The latest registry records, including pending writes and their callbacks.

    If `durable` is false, nothing is persisted and callbacks run immediately.
    """

    def __init__(self, outbox: Outbox, *, durable: bool) -> None:
        self._outbox = outbox
        self._durable = durable
        self._records: dict[str, bytes] = {}
        self._waiting: deque[_PendingWrite] = deque()
        # Key -> number of its latest write that is not durable yet.
        self._pending_keys: dict[str, int] = {}
        self._number = 0
        # Called with the changed keys on each write, if the registry is durable.
        self.on_write: Callable[[Collection[str], Now], None] = lambda keys, now: None

    def load(self, records: Mapping[str, bytes]) -> None:
        """Initialize the records from storage at the start of a term."""
        self._records = dict(records)

    def read(self, key: str, message: M) -> M | None:
        """Parse a record into `message` and return it, or return None if the key is absent.

        Raises DecodeError for a malformed record.
        """
        value = self._records.get(key)
        if value is None:
            return None
        message.ParseFromString(value)
        return message

    def get(self, key: str) -> bytes | None:
        """Return an unparsed record, or None if the key is absent."""
        return self._records.get(key)

    def __contains__(self, key: str) -> bool:
        return key in self._records

    def is_durable(self, key: str) -> bool:
        """Return whether the key's current value is durable."""
        return key not in self._pending_keys

    def keys(self, prefix: str) -> Iterator[str]:
        """Iterate over a snapshot of the keys that start with `prefix`."""
        return iter([key for key in self._records if key.startswith(prefix)])

    def encoded(self, prefix: str) -> dict[str, bytes]:
        """Return the unparsed records whose keys start with `prefix`."""
        return {key: self._records[key] for key in self.keys(prefix)}

    def write(
        self,
        changes: Mapping[str, Message | bytes | None],
        on_durable: Callable[[Now], None],
        now: Now,
    ) -> None:
        """Write `changes` atomically (None deletes a key), and call `on_durable` when durable.

        Callbacks run in write order: immediately if nothing changes and nothing is pending, and
        never if the term ends first. They must recheck any state that they depend on. Raises
        TooLarge, without changing state, if a size limit is exceeded.
        """
        different: dict[str, bytes | None] = {}
        total = 0
        for key, value in changes.items():
            if isinstance(value, Message):
                value = value.SerializeToString(deterministic=True)
            if value is not None and len(value) > MAX_RECORD_BYTES:
                raise too_large(key, len(value), MAX_RECORD_BYTES)
            total += 0 if value is None else len(key) + len(value)
            if total > MAX_WRITE_BYTES:
                raise too_large(f"{len(changes)} records", total, MAX_WRITE_BYTES)
            if value != self._records.get(key):
                different[key] = value
        for key, value in different.items():
            if value is None:
                del self._records[key]
            else:
                self._records[key] = value
        if not self._durable or not (different or self._waiting):
            on_durable(now)
            return
        self._number += 1
        self._waiting.append(_PendingWrite(self._number, tuple(different), on_durable))
        self._pending_keys.update(dict.fromkeys(different, self._number))
        self._outbox.store(self._number, different)
        self.on_write(different, now)

    def stored(self, number: int, now: Now) -> None:
        """Mark writes up to `number` as durable and run their callbacks.

        If a callback raises, call this again to run the rest.
        """
        while self._waiting and self._waiting[0].number <= number:
            waiting = self._waiting.popleft()
            for key in waiting.keys:
                if self._pending_keys.get(key) == waiting.number:
                    del self._pending_keys[key]
            waiting.then(now)
