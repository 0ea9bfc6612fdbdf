"""Parsing and position tracking for copying Docker logs without gaps or duplicates.

dockerd timestamps each log entry. After dockerd or the agent restarts, copying resumes from the
last timestamp seen, skipping older entries and any bytes that were already written.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from collections import OrderedDict
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Final, NamedTuple

from agent.os_level import sandbox
from mesos_py.formats import pop_format

STREAMS: Final = (sandbox.STDOUT, sandbox.STDERR)
# Timestamps are fixed-width UTC, so they sort as strings.
_TIME: Final = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)\.(\d{9})Z")
_HEADER: Final = 8
_STAMP: Final = len("2000-01-01T00:00:00.000000000Z ")
# dockerd splits lines at 16 KB.
_MAX_FRAME: Final = 1 << 24
# Number of timestamps to remember. Exceeds dockerd's read-ahead even for tiny entries.
RECENT: Final = 512
_CLOCK_SAMPLES: Final = 64
# stdout and stderr entries can be stored out of timestamp order.
_SKEW_S: Final = 1
# The file is a bare JSON array. Another format must be an object with a "format" key.
POSITIONS_FORMAT: Final = 1


class Entry(NamedTuple):
    """One log entry. `stream` is 0 for stdout or 1 for stderr."""

    stream: int
    time: str
    data: bytes


class Frames:
    """Incremental parser for Docker's multiplexed log frames. Raises ValueError on bad input."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, chunk: bytes) -> list[Entry]:
        data = self._rest + chunk
        at = 0
        entries = []
        while len(data) - at >= _HEADER:
            kind = data[at]
            length = int.from_bytes(data[at + 4 : at + 8], "big")
            if kind > 2 or data[at + 1 : at + 4] != b"\0\0\0" or length > _MAX_FRAME:
                raise ValueError("invalid Docker log frame")
            end = at + _HEADER + length
            if end > len(data):
                break
            time, space, text = data[at + _HEADER : end].partition(b" ")
            if not space:
                raise ValueError("log entry without a timestamp")
            entries.append(Entry(1 if kind == 2 else 0, time.decode("ascii", "replace"), text))
            at = end
        self._rest = data[at:]
        return entries

    def flush(self) -> list[Entry]:
        """Return what is buffered at the end of the stream. A partial frame is read again."""
        return []


class TerminalFrames(Frames):
    """Parses the log of a container with a terminal: timestamped lines without frame headers.

    dockerd splits long lines, and repeats the line's timestamp before each piece.
    """

    def feed(self, chunk: bytes) -> list[Entry]:
        data = self._rest + chunk
        at = 0
        entries = []
        while len(data) - at > _STAMP:
            stamp, start = data[at : at + _STAMP], at + _STAMP
            line_end = data.find(b"\n", start) + 1
            next_piece = data.find(stamp, start, line_end or len(data))
            end = next_piece if next_piece >= 0 else line_end
            if not end:
                break
            entries.append(_terminal_entry(data[at:end]))
            at = end
        self._rest = data[at:]
        return entries

    def flush(self) -> list[Entry]:
        rest, self._rest = self._rest, b""
        return [_terminal_entry(rest)] if len(rest) > _STAMP else []


def _terminal_entry(data: bytes) -> Entry:
    time = data[: _STAMP - 1].decode("ascii", "replace")
    if not _TIME.fullmatch(time):
        raise ValueError("log entry without a timestamp")
    return Entry(0, time, data[_STAMP:])


@dataclass
class Position:
    """Copy progress of one output stream."""

    # Newest timestamp, and the number of bytes written for it.
    time: str = ""
    since: int = 0
    # Bytes to skip when resuming: from entries with that timestamp, and from later ones.
    skip_same_time: int = 0
    skip_later: int = 0
    resuming: bool = False
    # Recent timestamps. dockerd 20.10 resends entries when it rotates its log, and these
    # distinguish a replay from a clock that was set back.
    recent: OrderedDict[str, None] = field(default_factory=OrderedDict)
    replaying: bool = False
    # The latest log entry if it ended with a newline, or else b"". Used to detect a resent entry.
    last_line: bytes = b""
    # Whether two lines have had the same timestamp.
    coarse_clock: bool = False

    def resume(self) -> None:
        """Prepare for a new stream that starts before the current position."""
        self.skip_same_time += self.since
        self.since = 0
        self.resuming = True

    def take(self, time: str, data: bytes) -> bytes:
        """Advance past an entry and return the part of it that has not been written yet."""
        if time < self.time:
            if not self.resuming and time in self.recent and not self.replaying:
                self.replaying = True
                self.skip_same_time, self.since = self.skip_same_time + self.since, 0
            if self.resuming or time in self.recent:
                return b""
        self.resuming = False
        if time == self.time and self.since and self.last_line:
            if data == self.last_line and self._has_precise_clock():
                return b""  # dockerd has resent only the latest entry.
            self.coarse_clock = True
        self.last_line = data if data.endswith(b"\n") else b""
        if time != self.time:
            self.time, self.since, self.skip_same_time, self.replaying = time, 0, 0, False
            self._remember(time)
        self.since += len(data)
        resume = min(self.skip_same_time, len(data))
        self.skip_same_time -= resume
        grown = min(self.skip_later, len(data) - resume)
        self.skip_later -= grown
        return data[resume + grown :]

    def _has_precise_clock(self) -> bool:
        """Return whether enough lines have been seen to assume that timestamps are unique."""
        return not self.coarse_clock and len(self.recent) >= _CLOCK_SAMPLES

    def _remember(self, time: str) -> None:
        self.recent[time] = None
        if len(self.recent) > RECENT:
            self.recent.popitem(last=False)


@dataclass
class Positions:
    """Copy progress of a container's stdout and stderr."""

    streams: tuple[Position, Position] = field(default_factory=lambda: (Position(), Position()))

    def since(self) -> str:
        """Return the `since` argument for the next logs request, with a safety margin."""
        newest = max(each.time for each in self.streams)
        found = _TIME.match(newest)
        if found is None:
            return "0"
        seconds = int(datetime.fromisoformat(f"{found[1]}+00:00").timestamp())
        return f"{max(0, seconds - _SKEW_S)}.{found[2]}"

    def take(self, entries: list[Entry]) -> list[bytes]:
        """Return the new bytes in `entries` for stdout and for stderr."""
        pieces: tuple[list[bytes], list[bytes]] = ([], [])
        for entry in entries:
            fresh = self.streams[entry.stream].take(entry.time, entry.data)
            pieces[entry.stream].append(fresh)
        return [b"".join(each) for each in pieces]

    def covers(self, entry: Entry) -> bool:
        """Return whether the entry and all earlier ones have certainly been written."""
        return entry.time < self.streams[entry.stream].time

    def resume(self) -> None:
        for each in self.streams:
            each.resume()

    def to_text(self, sizes: list[int]) -> str:
        """Serialize the positions, given the current `sizes` of the log files."""
        rows = [
            [each.time, each.since + each.skip_same_time, size - each.skip_later]
            for each, size in zip(self.streams, sizes, strict=True)
        ]
        return json.dumps(rows)

    @classmethod
    def resumed(cls, text: str, sizes: list[int]) -> Positions:
        """Restore positions saved by `to_text`, given the current `sizes` of the log files.

        If `text` is missing or not JSON, assume that the files hold the start of the log.
        """
        found = cls()
        rows: list[tuple[str, int, int]] = [("", 0, 0)] * len(sizes)
        with contextlib.suppress(ValueError):
            rows = json.loads(text) or rows
        for position, row, size in zip(found.streams, rows, sizes, strict=True):
            time, since, before = row
            position.time, position.since = str(time), int(since)
            # A smaller file was rotated, so its growth is unknown.
            position.skip_later = max(0, size - int(before))
        return found


def check_positions_format(directory: Path) -> None:
    """Raise UnsupportedFormat if a position file in `directory` has a newer format."""
    for path in directory.iterdir():
        # Copying can resume without a readable position.
        with contextlib.suppress(OSError, ValueError):
            pop_format(path, json.loads(path.read_bytes()), POSITIONS_FORMAT)


class OutputFiles:
    """A sandbox's stdout and stderr files, reopened for each write to allow for rotation."""

    def __init__(self, work_dir: str, parts: tuple[str, ...], position_path: str) -> None:
        """Create the writer. `position_path` is the path of the file that stores the positions."""
        self._work_dir = work_dir
        self._parts = parts
        self._position_path = position_path

    def append(self, pieces: list[bytearray]) -> list[int]:
        """Move `pieces` to the ends of stdout and stderr, and return the files' new sizes.

        Raises OSError. The pieces then hold the data that was not written.
        """
        sizes = []
        with sandbox.open_root(self._work_dir) as root:
            with sandbox.closing(sandbox.open_directory(root, self._parts)) as here:
                owner = os.fstat(here)
                for name, data in zip(STREAMS, pieces, strict=True):
                    fd = sandbox.open_output(here, name, owner.st_uid, owner.st_gid)
                    with sandbox.closing(fd):
                        while data:
                            del data[: os.write(fd, data)]
                        sizes.append(os.fstat(fd).st_size)
        return sizes

    def save_position(self, text: str) -> None:
        temporary = f"{self._position_path}.new"
        with open(temporary, "w") as file:  # noqa: PTH123
            file.write(text)
        os.replace(temporary, self._position_path)  # noqa: PTH105

    def load_position(self) -> str:
        try:
            with open(self._position_path) as file:  # noqa: PTH123
                return file.read()
        except OSError:
            return ""

    def forget(self) -> None:
        with contextlib.suppress(OSError):
            os.unlink(self._position_path)  # noqa: PTH108
