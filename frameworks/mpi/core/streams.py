"""Parsers that split the launcher's output by rank and extract rank status reports.

The launcher merges the output of all ranks and tags each chunk with its rank. Stderr also carries
report lines from the rank wrappers (`frameworks.mpi.ranks`), which consist of a random token, the
rank and an event.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

# Longer lines are emitted in chunks.
MAX_LINE: Final = 64 * 1024
# Maximum length of a report line in bytes.
MAX_REPORT: Final = 200
# Maximum number of digits in a rank number.
_DIGITS: Final = 9


@dataclass(frozen=True)
class Report:
    """A status report from a rank's wrapper shell.

    `code` is the shell-style exit code, and `finished` is whether the rank called MPI_Finalize. A
    report with neither means that the rank has started.
    """

    rank: int
    code: int | None = None
    finished: bool | None = None


@dataclass(frozen=True)
class Chunk:
    """A chunk of output from a rank, or from the launcher if `rank` is None."""

    rank: int | None
    data: bytes


class Marks:
    """An incremental parser that splits tagged launcher output by rank.

    A tag is `before`, the rank number and `after`. It applies until the next tag or the end of the
    line. Untagged lines belong to the launcher.
    """

    def __init__(self, before: bytes, after: bytes) -> None:
        self._before, self._after = before, after
        self._pattern = re.compile(re.escape(before) + rb"(\d{1,%d})" % _DIGITS + re.escape(after))
        self._max_tag_length = len(before) + _DIGITS + len(after)
        self._buffer = b""
        self._rank: int | None = None

    def feed(self, data: bytes, *, last: bool = False) -> Iterator[Chunk]:
        """Yield the chunks whose source is now known. Pass `last` at end of file.

        Launcher output is yielded in whole lines.
        """
        data = self._buffer + data
        start = 0
        for found in self._pattern.finditer(data):
            yield from self._chunks(data[start : found.start()])
            self._rank, start = int(found[1]), found.end()
        certain = len(data) if last else len(data) - self._partial_tag_length(data[start:])
        line_at = data.rfind(b"\n", start, certain) + 1
        if not last and (self._rank is None or line_at):
            # Hold back an incomplete untagged line.
            certain = max(line_at, start) if self._within_line_limit(data, line_at) else certain
        yield from self._chunks(data[start:certain])
        self._buffer = data[certain:]

    def _within_line_limit(self, data: bytes, line_at: int) -> bool:
        return len(data) - line_at <= MAX_LINE

    def _chunks(self, data: bytes) -> Iterator[Chunk]:
        """Attribute the first line to the last tagged rank and the rest to the launcher."""
        if self._rank is not None:
            line, newline, data = data.partition(b"\n")
            if line or newline:
                yield Chunk(self._rank, line + newline)
            if newline:
                self._rank = None
        if data:
            yield Chunk(None, data)

    def _partial_tag_length(self, tail: bytes) -> int:
        """Return the length of the longest suffix that could be the start of a tag."""
        for size in range(min(self._max_tag_length - 1, len(tail)), 0, -1):
            if self._is_tag_prefix(tail[-size:]):
                return size
        return 0

    def _is_tag_prefix(self, piece: bytes) -> bool:
        if len(piece) <= len(self._before):
            return self._before.startswith(piece)
        if not piece.startswith(self._before):
            return False
        rest = piece[len(self._before) :]
        return self._after.startswith(rest.lstrip(b"0123456789"))


@dataclass
class ReportParser:
    """An incremental parser that extracts wrapper reports from the ranks' stderr."""

    token: bytes

    def __post_init__(self) -> None:
        self._buffers: dict[int | None, bytes] = {}

    def feed(self, text: Chunk) -> tuple[bytes, list[Report]]:
        """Split a chunk into the rank's own output and the reports embedded in it."""
        data = self._buffers.pop(text.rank, b"") + text.data
        own = b""
        reports: list[Report] = []
        while True:
            at = data.find(self.token)
            if at < 0:
                break
            end = data.find(b"\n", at)
            if end < 0 and len(data) - at <= MAX_REPORT:
                self._buffers[text.rank] = data[at:]
                return own + data[:at], reports
            own += data[:at]
            report = parse_report(data[at + len(self.token) : end])
            if report is not None:
                reports.append(report)
            data = data[end + 1 :]
        keep = partial_match_length(data, self.token)
        if keep:
            self._buffers[text.rank] = data[len(data) - keep :]
        return own + data[: len(data) - keep], reports

    def flush(self) -> list[Chunk]:
        """Return the buffered output at end of file."""
        rests, self._buffers = self._buffers, {}
        return [Chunk(rank, data) for rank, data in rests.items()]


def partial_match_length(data: bytes, token: bytes) -> int:
    """Return the length of the longest suffix of `data` that is a proper prefix of `token`."""
    for size in range(min(len(token) - 1, len(data)), 0, -1):
        if data.endswith(token[:size]):
            return size
    return 0


def parse_report(line: bytes) -> Report | None:
    """Parse `RANK start`, `RANK end CODE` or `RANK left yes|no`. Return None otherwise."""
    words = line.decode("ascii", "replace").split()
    if len(words) < 2 or not words[0].isdigit():
        return None
    rank = int(words[0])
    match words[1:]:
        case ["start"]:
            return Report(rank)
        case ["end", code] if code.isdigit():
            return Report(rank, int(code))
        case ["left", "yes" | "no" as finished]:
            return Report(rank, finished=finished == "yes")
    return None
