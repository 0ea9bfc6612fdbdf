"""The results and logs of one commit's release check."""

from __future__ import annotations

import fcntl
import json
from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path
from typing import IO, NamedTuple


class Outcome(StrEnum):
    NOT_RUN = "not run"
    # Recorded when a part starts, so it also describes a part whose runner was killed.
    UNFINISHED = "unfinished"
    PASSED = "passed"
    FAILED = "FAILED"
    TIMED_OUT = "TIMED OUT"


class Record(NamedTuple):
    outcome: Outcome = Outcome.NOT_RUN
    seconds: float = 0.0
    # The number of attempts that failed or timed out, so that a repeat does not hide a flaky test.
    failures: int = 0


class Records:
    """A directory with the files NAME.json and NAME.ATTEMPT.log for each part."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        directory.mkdir(parents=True, exist_ok=True)

    def read(self, name: str) -> Record:
        """Return a part's record. A part with a damaged record counts as not run."""
        try:
            fields = json.loads((self.directory / f"{name}.json").read_bytes())
            return Record(
                Outcome(fields["outcome"]), float(fields["seconds"]), int(fields["failures"])
            )
        except FileNotFoundError, ValueError, KeyError, TypeError:
            return Record()

    def write(self, name: str, record: Record) -> None:
        draft = self.directory / f"{name}.tmp"
        draft.write_text(json.dumps(record._asdict()) + "\n")
        draft.replace(self.directory / f"{name}.json")

    def log(self, name: str, attempt: int) -> Path:
        return self.directory / f"{name}.{attempt}.log"

    @contextmanager
    def lock(self, name: str) -> Iterator[IO[str] | None]:
        """Yield a part's locked file, or None if another process holds the lock."""
        with (self.directory / f"{name}.lock").open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                yield None
            else:
                yield file
