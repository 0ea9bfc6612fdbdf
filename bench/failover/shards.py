"""Wait for the load generator's processes for as long as they make progress."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from typing import Any, Final

from bench.processes import BenchFailed, Processes

POLL_S: Final = 0.05


class Progress:
    """The highest progress counter that each load generator process has reported in each phase.

    Only a new maximum is progress. Otherwise peers that keep reconnecting would prolong a run
    forever.
    """

    def __init__(self, now_s: float) -> None:
        self.last_s = now_s
        self._highest: dict[tuple[int, str], int] = {}

    def record(self, shard: int, phase: str, count: int, now_s: float) -> None:
        if count > self._highest.get((shard, phase), -1):
            self._highest[shard, phase] = count
            self.last_s = now_s


class Shards:
    """The processes of the load generator. `bench.failover.load` describes their files."""

    def __init__(self, running: Processes, argv: Sequence[str], count: int, stall_s: float) -> None:
        self._running = running
        self._stall_s = stall_s
        self._numbers = range(count)
        for shard in self._numbers:
            running.start(f"load-{shard}", [*argv, "--shard", str(shard)])

    def wait_for(self, name: str) -> Any:
        """Wait until every shard has written the file `name`, and return shard 0's content.

        Raises BenchFailed if a shard or server exits, or if no shard progresses for `stall_s`.
        """
        paths = [self._running.directory / f"{name}.{n}" for n in self._numbers]
        progress = Progress(time.monotonic())
        while not all(path.exists() for path in paths):
            if exited := self._running.exited():
                raise self._failure(f"{', '.join(exited)} ended unexpectedly")
            now_s = time.monotonic()
            for shard, report in self._reports().items():
                progress.record(shard, report["phase"], report["count"], now_s)
            if now_s - progress.last_s > self._stall_s:
                raise self._failure(f"the load made no progress for {self._stall_s:g} s")
            time.sleep(POLL_S)
        return json.loads(paths[0].read_text())

    def _reports(self) -> dict[int, Any]:
        paths = (self._running.directory / f"progress.{n}" for n in self._numbers)
        return {n: json.loads(path.read_text()) for n, path in enumerate(paths) if path.exists()}

    def _failure(self, cause: str) -> BenchFailed:
        phases = [
            f"load-{shard} was waiting for {report['phase']}: {report['summary']}"
            for shard, report in self._reports().items()
        ]
        return BenchFailed("\n".join([cause, *phases, self._running.describe()]))
