"""A compact history of a task's status updates."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesos_py.v1 import types_pb2 as pb

MAX_STATUSES: Final = 16
# Check results get their own entry, so that they do not overwrite the state's first status.
_CHECK_REASONS: Final = frozenset(
    {
        pb.TaskStatus.REASON_TASK_CHECK_STATUS_UPDATED,
        pb.TaskStatus.REASON_TASK_HEALTH_CHECK_STATUS_UPDATED,
    }
)


class StatusHistory:
    """The latest status for each consecutive state of a task, oldest first.

    Statuses are stored serialized: a message object takes nine times the memory, and a submessage
    keeps its whole batch alive. Each access returns a new copy.

    Attributes:
        venv_versions: The serialized field of that name, which only reconciliation needs. The
            statuses lack it, so that it stays out of listings and of the stored history.
    """

    __slots__ = ("_last", "raw", "venv_versions")

    def __init__(self) -> None:
        self.raw: tuple[bytes, ...] = ()
        self._last = -1
        self.venv_versions = b""

    def keep(self, status: pb.TaskStatus, raw: bytes | None = None) -> bool:
        """Store a status without its potentially large `data` field; `raw` is its serialization.

        Returns True if it starts a new entry, and False if it replaces one of the same kind.
        """
        has_versions = status.HasField("venv_versions")
        if has_versions:
            self.venv_versions = status.venv_versions.SerializeToString()
        if has_versions or status.HasField("data"):
            shown = pb.TaskStatus()
            shown.CopyFrom(status)
            shown.ClearField("data")
            shown.ClearField("venv_versions")
            raw = shown.SerializeToString()
        elif raw is None:
            raw = status.SerializeToString()
        kind: int = status.state
        if status.reason in _CHECK_REASONS:
            kind = ~kind
        kept = self.raw
        if kept and self._last == kind:
            self.raw = (*kept[:-1], raw)
            return False
        # Bounded, because a task can become unreachable and return repeatedly.
        if len(kept) >= MAX_STATUSES:
            kept = kept[:1] + kept[2:]
        self._last, self.raw = kind, (*kept, raw)
        return True

    def add_venv_versions(self, status: pb.TaskStatus) -> None:
        """Give a status for the task's framework the versions that the task has reported."""
        if self.venv_versions:
            status.venv_versions.ParseFromString(self.venv_versions)

    def __len__(self) -> int:
        return len(self.raw)

    def __getitem__(self, index: int) -> pb.TaskStatus:
        return pb.TaskStatus.FromString(self.raw[index])

    def __iter__(self) -> Iterator[pb.TaskStatus]:
        return map(pb.TaskStatus.FromString, self.raw)
