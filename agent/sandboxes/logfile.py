"""Reading of a rotated log as one continuous stream.

Offsets count from the first byte ever written. Rotation moves the start of the active file into
numbered parts ("stdout.1" is the newest), and `RotationState` records their offsets. Readers take
no lock; they retry if a rotation happened during the read.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from agent.os_level import sandbox
from agent.os_level.log_pipes import LENGTH, UNKNOWN_LENGTH
from mesos_py.model.task_output import ALTERED, CUT_OFF

# Upper bound for --max-log-files.
MAX_PARTS: Final = 100
# Extended attribute that stores a part's start offset.
START: Final = "user.mesos_py.start"
_TRIES: Final = 1000
_PAUSE_S: Final = 0.002


class Extent(NamedTuple):
    """The byte range of the log that a rotated part holds."""

    start: int
    size: int


@dataclass(slots=True)
class RotationState:
    """The rotation state of one log.

    `version` works as a seqlock: it is odd while the rotating thread is changing the files and
    these fields.
    """

    version: int = 0
    # Log offset of the active file's first byte.
    cut: int = 0
    # Newest first.
    parts: list[Extent] = field(default_factory=list)
    # ReadOutput has delivered everything before this position.
    delivered: int = 0
    # Rotation had to truncate the file, which loses concurrent writes without a trace.
    lossy: bool = False


def expected_length(file: int | str) -> int | None:
    """Return the length that a finished log should have, if that was recorded."""
    try:
        return int(os.getxattr(file, LENGTH))
    except OSError, ValueError:
        return None


class LogFile:
    """An open sandbox file with its rotated parts. Methods block; the caller must `close` it."""

    def __init__(
        self, directory: int, parts: list[str], cuts: Callable[[str, int], RotationState]
    ) -> None:
        """Open the file, raising OSError as `sandbox.open_file` does.

        `cuts` returns the rotation state for a log name and directory descriptor.
        """
        self._name = parts[-1]
        self.fd = sandbox.open_file(directory, parts)
        self._directory = -1
        self._rotation = RotationState()
        if len(parts) == 1 and self._name in (sandbox.STDOUT, sandbox.STDERR):
            self._directory = os.dup(directory)
            self._rotation = cuts(self._name, directory)

    def close(self) -> None:
        os.close(self.fd)
        if self._directory >= 0:
            os.close(self._directory)

    @property
    def lossy(self) -> bool:
        return self._rotation.lossy

    def damage(self) -> str:
        """Return why an ended task's log differs from what the task printed, or ""."""
        if self._directory < 0:
            return ""
        if (length := expected_length(self.fd)) == UNKNOWN_LENGTH:
            return CUT_OFF
        # A deleted log continues in a new file, which this reader does not see.
        is_deleted = not os.fstat(self.fd).st_nlink
        return ALTERED if is_deleted or length not in (None, self.bounds()[2]) else ""

    def mark_delivered(self, position: int) -> None:
        """Allow rotation to discard the bytes before `position`."""
        self._rotation.delivered = position

    def bounds(self) -> tuple[int, int, int]:
        """Return the oldest available offset, the active file's start offset and the end."""
        for _ in range(_TRIES):
            version = self._stable_version()
            cut, parts = self._rotation.cut, list(self._rotation.parts)
            end = cut + os.fstat(self.fd).st_size
            if self._rotation.version == version:
                return min([cut, *(part.start for part in parts)]), cut, end
        raise OSError(0, "is being rotated too often to read", self._name)

    def read(self, at: int, count: int) -> tuple[int, bytes]:
        """Read up to `count` bytes from `at`, or from the next offset that still exists.

        Returns the actual offset and the data, which is empty at the end of the log.
        """
        for _ in range(_TRIES):
            version = self._stable_version()
            found = self._read(at, count)
            if self._rotation.version == version:
                return found
        raise OSError(0, "is being rotated too often to read", self._name)

    def _stable_version(self) -> int:
        while (version := self._rotation.version) % 2:
            time.sleep(_PAUSE_S)
        return version

    def _read(self, at: int, count: int) -> tuple[int, bytes]:
        cut = self._rotation.cut
        # Find the oldest part that ends after `at`.
        for number, part in reversed(list(enumerate(self._rotation.parts, 1))):
            start = max(at, part.start)
            if at < cut and start < part.start + part.size:
                length = min(count, part.start + part.size - start)
                with contextlib.suppress(OSError):  # the task may have removed it
                    data = self._read_part(number, start - part.start, length)
                    if data:
                        return start, data
        start = max(at, cut)
        return start, os.pread(self.fd, count, start - cut)

    def _read_part(self, number: int, at: int, count: int) -> bytes:
        fd = sandbox.open_file(self._directory, [part_name(self._name, number)])
        try:
            return os.pread(fd, count, at)
        finally:
            os.close(fd)


def part_name(name: str, number: int) -> str:
    return f"{name}.{number}"


def load_rotation_state(directory: int, name: str) -> RotationState:
    """Reconstruct a log's rotation state from its parts on disk.

    Only parts with the START attribute count, since a task may use the same file names.
    """
    parts: list[Extent] = []
    for number in range(1, MAX_PARTS + 1):
        try:
            fd = sandbox.open_file(directory, [part_name(name, number)])
        except OSError:
            break
        with sandbox.closing(fd):
            try:
                start = int(os.getxattr(fd, START))
            except OSError, ValueError:
                break
            part = Extent(start, os.fstat(fd).st_size)
        if part.start < 0 or (parts and part.start + part.size > parts[-1].start):
            break  # inconsistent offsets, so not written by the agent
        parts.append(part)
    return RotationState(cut=parts[0].start + parts[0].size if parts else 0, parts=parts)
