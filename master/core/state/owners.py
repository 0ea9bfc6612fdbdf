"""Remember the principal and user of each framework ID.

These owner records are stored in the registry, because a new leader knows no frameworks until their
agents return. In that interval anyone could otherwise subscribe with another principal's ID or
change its user. The record outlives its framework, whose containers and sandboxes may still exist.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from google.protobuf.message import Message

from master.core.state.registry import FRAMEWORK_OWNER, Registry
from mesos_py.base.clock import Now
from mesos_py.v1 import registry_pb2 as reg
from mesos_py.v1 import types_pb2 as pb

# Frameworks that vanish during a failover leave their records behind.
MAX_OWNERS: Final = 100_000
MAX_ENDED: Final = 10_000


class Owners:
    """The registry's records of which principal and user own each framework ID."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        # The keys of the records of removed frameworks, oldest first.
        self._ended: dict[str, None] = {}

    def __contains__(self, framework_id: str) -> bool:
        return FRAMEWORK_OWNER + framework_id in self._registry

    def get(self, framework_id: str) -> reg.Owner | None:
        """Return a framework's owner record, which can exist even after the framework's removal."""
        return self._registry.read(FRAMEWORK_OWNER + framework_id, reg.Owner())

    def user_of(self, framework_id: str) -> str | None:
        """Return the recorded user of a framework that has not been removed."""
        owner = self.get(framework_id)
        if owner is None or owner.HasField("ended") or not owner.HasField("user"):
            return None
        return owner.user

    def is_pending(self, framework_id: str) -> bool:
        """Return whether the framework's owner record has yet to become durable."""
        return not self._registry.is_durable(FRAMEWORK_OWNER + framework_id)

    def record(self, info: pb.FrameworkInfo, on_durable: Callable[[Now], None], now: Now) -> None:
        """Store a subscribing framework's principal and user, unless they are already recorded."""
        if self.user_of(info.id.value) is not None:
            return
        key = FRAMEWORK_OWNER + info.id.value
        self._ended.pop(key, None)
        owner = reg.Owner(principal=info.principal, user=info.user, since=_time(now))
        self._registry.write({key: owner}, on_durable, now)

    def end(self, framework_id: str, now: Now) -> None:
        """Mark a removed framework's owner record as ended. Keep at most MAX_ENDED such records."""
        if (owner := self.get(framework_id)) is None:
            return
        key = FRAMEWORK_OWNER + framework_id
        owner.ended.CopyFrom(_time(now))
        self._ended[key] = None
        changes: dict[str, Message | None] = {key: owner}
        if len(self._ended) > MAX_ENDED:
            oldest = next(iter(self._ended))
            del self._ended[oldest]
            changes[oldest] = None
        self._registry.write(changes, _noop, now)

    def restore(self, now: Now) -> None:
        """Load the owner records, and delete the oldest active ones in excess of MAX_OWNERS."""
        ended: list[tuple[int, str]] = []
        active: list[tuple[int, str]] = []
        for key in self._registry.keys(FRAMEWORK_OWNER):
            owner = self._registry.read(key, reg.Owner()) or reg.Owner()
            if owner.HasField("ended"):
                ended.append((owner.ended.nanoseconds, key))
            else:
                active.append((owner.since.nanoseconds, key))
        self._ended = {key: None for _, key in sorted(ended)}
        for _, key in sorted(active)[:-MAX_OWNERS]:
            self._registry.write({key: None}, _noop, now)


def _time(now: Now) -> pb.TimeInfo:
    return pb.TimeInfo(nanoseconds=int(now.wall_s * 1e9))


def _noop(now: Now) -> None:
    pass
