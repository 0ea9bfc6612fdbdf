"""A buffer of recent Marathon events, which the master polls for each client's event stream."""

from __future__ import annotations

import functools
from collections import deque
from itertools import islice
from typing import Final, NamedTuple

from frameworks.jobs.core.api import access
from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.marathon.api.calls import Call, Json, Refusal, encode

MAX_BYTES: Final = 16 * 1024 * 1024
MAX_REPLY_BYTES: Final = 512 * 1024


class Event(NamedTuple):
    """An encoded event in two forms.

    `whole` is for callers who may read the apps of `user`. `public` omits private fields, and is
    for load balancers.
    """

    kind: str
    user: str
    whole: str
    public: str


def frame(kind: str, wall_s: float, content: Json) -> str:
    """Encode a server-sent event."""
    data = encode(content | {"eventType": kind, "timestamp": timestamp(wall_s)})
    return f"event: {kind}\r\ndata: {data}\r\n\r\n"


class EventLog:
    """A bounded buffer of the newest events.

    `count` is the number of events ever added. `epoch` identifies this scheduler process, so that a
    position from before a restart is rejected.
    """

    def __init__(self, epoch: str) -> None:
        self.count = self._bytes = 0
        self._epoch = epoch
        self._events: deque[Event] = deque()

    @property
    def revision(self) -> str:
        """A cursor that points just past the last event, for use with `read`."""
        return f"{self._epoch}-{self.count}"

    def add(self, event: Event) -> None:
        """Append an event, and drop the oldest events while the log exceeds MAX_BYTES."""
        self._events.append(event)
        self.count += 1
        self._bytes += len(event.whole)
        while self._bytes > MAX_BYTES:
            self._bytes -= len(self._events.popleft().whole)

    def read(self, call: Call, after: str) -> Json:
        """Return the events after the cursor `after` that the caller may see, and a new cursor.

        Raises Refusal (410) if the cursor is invalid, or if the log no longer has all those events.
        """
        (epoch, _, number), first = after.partition("-"), self.count - len(self._events)
        if epoch != self._epoch or not number.isdecimal() or not first <= int(number) <= self.count:
            raise Refusal(410, "events were missed; reconnect and read the apps again")
        may_list = functools.cache(call.may_list)
        wanted, position, frames, size = call.values("event_type"), int(number), [], 0
        for event in islice(self._events, position - first, None):
            position += 1
            if (not wanted or event.kind in wanted) and may_list(event.user):
                may_read = access.may_view(call.caller, event.user)
                frames.append(event.whole if may_read else event.public)
                if (size := size + len(frames[-1])) > MAX_REPLY_BYTES:
                    break
        return {"revision": f"{epoch}-{position}", "frames": "".join(frames)}
