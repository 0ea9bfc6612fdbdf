"""The stored notifications that await delivery, with their retries and limits."""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from frameworks.jobs.core.state import store
from mesos_py.errors import InvalidValue
from mesos_py.notifications.channels import Channel

MAX_PER_HOUR: Final = 100
MAX_OWNER_PENDING: Final = 200
MAX_PENDING: Final = 2000
MAX_TRIES: Final = 12
_FIRST_DELAY_S: Final = 10.0
_HOUR_S: Final = 3600.0


@dataclass(eq=False, slots=True)
class Notification:
    """A message about a job. `address` is empty unless the channel sends mail."""

    job: str
    job_id: str
    owner: str
    title: str
    body: str
    channel: str = ""
    address: str = ""
    number: int = 0
    tries: int = 0
    due_s: float = field(default=-math.inf, init=False)

    @property
    def key(self) -> str:
        """The registry key."""
        return f"{store.NOTIFICATION}{self.number:012}"


class Outbox:
    """The queue of notifications. Each channel sends one notification at a time.

    Attributes:
        channels: The operator's channels by name, with the default first.
        on_failure: Called with a notification that is given up, and the reason.
    """

    def __init__(self, records: Mapping[str, bytes], journal: store.Journal) -> None:
        """Load the pending notifications, which are due at once. Raises InvalidValue."""
        self.channels: Mapping[str, Channel] = {}
        self.on_failure: Callable[[Notification, str], None] = lambda notification, reason: None
        self._journal = journal
        self._pending: list[Notification] = []
        self._busy: set[str] = set()
        self._counts: Counter[tuple[str, bool]] = Counter()
        self._counted_until_s = -math.inf
        for key in sorted(key for key in records if key.startswith(store.NOTIFICATION)):
            try:
                self._pending.append(Notification(**json.loads(records[key])))
            except TypeError, ValueError:
                raise InvalidValue("registry", key, "is not a valid notification") from None

    def add(self, new: Notification, now_s: float, *, is_warning: bool) -> str:
        """Store a notification and return "", or return which limit prevents that."""
        if now_s >= self._counted_until_s:
            self._counts, self._counted_until_s = Counter(), now_s + _HOUR_S
        # Count warnings separately, so that many ended jobs do not suppress the notice of a kill.
        if self._counts[new.owner, is_warning] >= MAX_PER_HOUR:
            return f"the limit of {MAX_PER_HOUR} notifications per hour is reached"
        own = sum(each.owner == new.owner for each in self._pending)
        if own >= MAX_OWNER_PENDING or len(self._pending) >= MAX_PENDING:
            return "too many notifications are waiting for delivery"
        self._counts[new.owner, is_warning] += 1
        new.number = self._pending[-1].number + 1 if self._pending else 1
        self._pending.append(new)
        self._journal.put(new.key, new)
        return ""

    def next_s(self) -> float | None:
        """Return the monotonic time from which `take` has a result, or None."""
        return min((e.due_s for e in self._pending if e.channel not in self._busy), default=None)

    def take(self, now_s: float) -> list[Notification]:
        """Return the notifications to send now. Call this only when all writes are durable."""
        taken = []
        for each in self._pending:
            if each.due_s <= now_s and each.channel not in self._busy:
                self._busy.add(each.channel)
                taken.append(each)
        return taken

    def settle(self, taken: Notification, now_s: float, *, is_sent: bool) -> bool:
        """Record the result of a try, and return whether that try was the last one."""
        self._busy.remove(taken.channel)
        taken.due_s = now_s + min(_FIRST_DELAY_S * 2**taken.tries, _HOUR_S)
        taken.tries += 1
        if is_last := is_sent or taken.tries >= MAX_TRIES:
            self._pending.remove(taken)
        self._journal.put(taken.key, None if is_last else taken)
        return is_last
