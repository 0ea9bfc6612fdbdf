"""A process that pipes a map's input to its program.

This overlaps reading with output processing without using threads.
"""

from __future__ import annotations

import os
import selectors
import time
from collections.abc import Mapping
from typing import Final

import msgspec

from frameworks.mapreduce.data.formats import InputFormat
from frameworks.mapreduce.data.input.line_reader import LineReader
from frameworks.mapreduce.model.job import Split
from frameworks.mapreduce.worker import failures
from frameworks.mapreduce.worker.failures import Blame
from frameworks.mapreduce.worker.programs import pipe
from frameworks.runtime.processes import Child, fork_child
from mesos_py.pools import exit_status

_EVERY_S: Final = 0.25
_FINAL_REPORT_S: Final = 10.0


class FeedReport(msgspec.Struct, frozen=True):
    """A feeder's report: decompressed bytes and lines fed, and its position in the split.

    The final report sets either `done`, or `blame` and `message`.
    """

    bytes: int = 0
    lines: int = 0
    position: int = 0
    done: bool = False
    blame: Blame | None = None
    message: str = ""


class Feeder:
    """A child process that writes a split to a pipe whose read end is `stdin`.

    See `LineReader` for `offsets` and `form`.
    """

    def __init__(
        self,
        split: Split,
        conf: Mapping[str, str],
        log: int,
        *,
        offsets: bool = False,
        form: InputFormat | None = None,
    ) -> None:
        reader = LineReader(split.pieces, conf, offsets=offsets, form=form)
        self.stdin, sink = pipe()
        self._reports, reports = os.pipe()
        try:
            self.child: Child = fork_child(
                lambda: _feed(split, reader, sink, reports),
                fds=(sink, reports),
                std=(log, log, log),
            )
        finally:
            os.close(sink)
            os.close(reports)
        self._rest = b""
        self.fed = FeedReport()

    def fileno(self) -> int:
        return self._reports

    def take(self) -> bool:
        """Read pending reports, returning False at EOF. Raises AttemptFailed for an input error."""
        data = os.read(self._reports, 1 << 16)
        *lines, self._rest = (self._rest + data).split(b"\n")
        if lines:
            self.fed = msgspec.json.decode(lines[-1], type=FeedReport)
        if self.fed.blame is not None:
            raise failures.AttemptFailed(self.fed.blame, self.fed.message)
        if not data and not self.fed.done:
            code = self.child.ended(wait=True) or 0
            raise failures.AttemptFailed(
                "place", f"the input reader {exit_status.describe_exit(code)}"
            )
        return bool(data)

    def finish(self) -> FeedReport:
        """Wait for the final report after the program exits. Raises AttemptFailed."""
        until = time.monotonic() + _FINAL_REPORT_S
        with selectors.DefaultSelector() as selector:
            selector.register(self, selectors.EVENT_READ)
            # The feeder stops at its next write to the closed pipe. If it is stuck reading, give
            # up: the program did not need the rest.
            while not self.fed.done and selector.select(max(0.0, until - time.monotonic())):
                self.take()
        return self.fed

    def close(self) -> None:
        self.child.kill()
        if self._reports >= 0:
            os.close(self._reports)
            self._reports = -1


def _feed(split: Split, reader: LineReader, sink: int, reports: int) -> int:
    size = 0
    reported_at = 0.0

    def fed() -> FeedReport:
        return FeedReport(bytes=size, lines=reader.records, position=reader.position)

    def send(report: FeedReport) -> None:
        os.write(reports, msgspec.json.encode(report) + b"\n")

    def on_activity(count: int) -> None:
        nonlocal size, reported_at
        size += count
        now = time.monotonic()
        if now - reported_at >= _EVERY_S:
            reported_at = now
            send(fed())

    try:
        reader.copy_to(sink, on_activity)
    except Exception as error:
        failed = failures.classify(error, "data", f"reading {failures.describe_split(split)}")
        send(msgspec.structs.replace(fed(), blame=failed.blame, message=failed.message))
        return 1
    os.close(sink)
    send(msgspec.structs.replace(fed(), done=True))
    return 0
