"""Long polls: requests that wait until their result changes.

A client passes the revision of its last result in the `after` query parameter.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from mesos_py.base.clock import Clock
from mesos_py.model.job_requests import AFTER, LONG_POLL_S, json_response
from mesos_py.v1.jobs_pb2 import Input, Output, Response

# A principal's polls are recomputed this often on average, for about _SLICE_S at a time. A few
# recomputations may come early, so that one short task's start and end are reported at once.
INTERVAL_S: Final = 0.05
BURST: Final = 8
_SLICE_S: Final = 0.01
# After a slow computation, pause for this multiple of the time that the computation took.
_PAUSE_FACTOR: Final = 4


@dataclass(slots=True)
class _Group:
    """Identical long polls, which share one result and the first poll's deadline."""

    forwarded: Input.Forwarded
    ids: set[int]
    deadline_s: float
    # The scheduler's change counter when the result was last computed.
    seen: int


@dataclass(slots=True)
class _Principal:
    # The principal's groups of identical polls, least recently computed first.
    groups: dict[bytes, _Group] = field(default_factory=dict)
    not_before_s: float = 0.0
    # When the recomputations so far would have ended, had each waited for INTERVAL_S.
    paid_until_s: float = 0.0


class LongPolls:
    """The pending long polls.

    `handle` computes a request's result, which stays valid until the counter `changes` increases.
    """

    def __init__(
        self, handle: Callable[[Input.Forwarded], object], changes: Callable[[], int], clock: Clock
    ) -> None:
        self._handle = handle
        self._changes = changes
        self._clock = clock
        self._principals: dict[str, _Principal] = {}

    def join(self, forwarded: Input.Forwarded) -> bool:
        """Attach a request to an identical pending poll. Return False if there is none."""
        principal = self._principals.get(forwarded.principal)
        if principal is None or (group := principal.groups.get(poll_key(forwarded))) is None:
            return False
        group.ids.add(forwarded.id)
        return True

    def hold(self, forwarded: Input.Forwarded, result: object) -> bool:
        """Start a long poll if the client already has `result`.

        Return whether the request waits.
        """
        if not _is_unchanged(forwarded, result):
            return False
        # Copy the request, because a protobuf submessage keeps its whole parent message in memory.
        copy = Input.Forwarded.FromString(forwarded.SerializeToString())
        group = _Group(copy, {copy.id}, self._now_s() + LONG_POLL_S, self._changes())
        self._principals.setdefault(copy.principal, _Principal()).groups[poll_key(copy)] = group
        return True

    def cancel(self, ids: Iterable[int]) -> None:
        """Forget the polls whose clients have disconnected."""
        if gone := set(ids):
            for principal in self._principals.values():
                for group in principal.groups.values():
                    group.ids -= gone
                principal.groups = {key: each for key, each in principal.groups.items() if each.ids}

    def finished(self) -> Iterator[Output.Reply]:
        """Remove the polls that have a new result or have timed out, and yield their replies."""
        for name, principal in list(self._principals.items()):
            if principal.not_before_s <= self._now_s():
                if principal.groups:
                    yield from self._recompute(principal)
                elif principal.paid_until_s <= self._now_s():
                    del self._principals[name]

    def next_s(self) -> float | None:
        """Return the monotonic time at which to call `finished` next, or None without polls."""
        changes = self._changes()
        due = (
            max(principal.not_before_s, group.deadline_s if group.seen == changes else 0.0)
            for principal in self._principals.values()
            for group in principal.groups.values()
        )
        return min(due, default=None)

    def _recompute(self, principal: _Principal) -> Iterator[Output.Reply]:
        begun_s, changes = self._now_s(), self._changes()
        paid_until_s = max(principal.paid_until_s, begun_s) + INTERVAL_S
        for key, group in list(principal.groups.items()):
            is_late = group.deadline_s <= begun_s
            if group.seen == changes and not is_late:
                continue
            del principal.groups[key]
            result, group.seen = self._handle(group.forwarded), changes
            if is_late or not _is_unchanged(group.forwarded, result):
                yield Output.Reply(ids=sorted(group.ids), response=response_for(result))
            else:
                principal.groups[key] = group
            took_s = self._now_s() - begun_s
            principal.paid_until_s = paid_until_s
            principal.not_before_s = max(
                paid_until_s - BURST * INTERVAL_S, begun_s + (1 + _PAUSE_FACTOR) * took_s
            )
            if took_s > _SLICE_S:
                return

    def _now_s(self) -> float:
        return self._clock.now().monotonic_s


def response_for(result: object) -> Response:
    """Encode a reply's content, unless it is a Response already."""
    return result if isinstance(result, Response) else json_response(result)


def poll_key(forwarded: Input.Forwarded) -> bytes:
    """Return a key that is equal for identical polls of one principal."""
    rights = bytes((forwarded.unrestricted, forwarded.HasField("principal")))
    scope = forwarded.scope.to_bytes(8)
    return rights + scope + forwarded.request.SerializeToString(deterministic=True)


def _is_unchanged(forwarded: Input.Forwarded, result: object) -> bool:
    after = forwarded.request.query.get(AFTER)
    return after is not None and isinstance(result, dict) and result.get("revision") == after
