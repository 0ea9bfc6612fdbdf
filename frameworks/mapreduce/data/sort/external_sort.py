"""External merge sort of lines within a memory budget."""

from __future__ import annotations

import itertools
from collections.abc import Generator
from pathlib import Path

from frameworks.mapreduce.data.blocks import Lines, check_terminated, cost, count_lines
from frameworks.mapreduce.data.sort import runs
from frameworks.mapreduce.data.sort.keys import Keys
from frameworks.mapreduce.data.sort.ordering import gather, order


class Sorter:
    """A line sorter that spills runs to an existing `directory` and merges them with GNU sort.

    `close` removes the run files. Not thread-safe.
    """

    def __init__(self, keys: Keys, memory_bytes: int, directory: Path) -> None:
        self._keys = keys
        self._memory = memory_bytes
        self._directory = directory
        self._blocks: list[bytes] = []
        self._cost = 0
        self._runs: list[Path] = []
        self._own = itertools.count()
        self.spilled_records = 0
        self.spilled_bytes = 0

    @property
    def held(self) -> int:
        """The estimated bytes of memory needed to sort the buffered lines."""
        return self._cost

    def add(self, block: bytes) -> None:
        """Add a block of plain lines. Raises InvalidValue or OSError."""
        self.add_encoded(self._keys.sortable(block))

    def add_encoded(self, block: bytes) -> None:
        """Add a block of lines that are already in the sortable encoding."""
        self._blocks.append(check_terminated(block))
        self._cost += cost(len(block), count_lines(block))
        if self._cost > self._memory:
            self.spill()

    def add_run(self, path: Path) -> None:
        """Take ownership of a file of sorted, encoded lines."""
        self._runs.append(path)

    def spill(self) -> None:
        """Sort the buffered lines and write them to a run file."""
        if not self._blocks:
            return
        path = self._directory / f"run-{id(self):x}-{next(self._own)}"
        self._runs.append(path)
        with path.open("wb") as file:
            for block in self._sorted():
                file.write(block)
                self.spilled_bytes += len(block)
                self.spilled_records += count_lines(block)

    def _sorted(self) -> Generator[bytes]:
        blocks, self._blocks = self._blocks, []
        lines = Lines.of(*blocks)
        blocks.clear()
        yield from gather(lines, order(lines))
        self._cost = 0

    def result(self) -> Generator[bytes]:
        """Yield all lines in sorted blocks. Raises OSError.

        Call this once, after adding all input, and close the generator if it is not exhausted.
        """
        if self._runs:
            self.spill()
            forms = runs.merge(self._runs, self._directory, self._memory)
        else:
            forms = self._sorted()
        try:
            for block in forms:
                yield self._keys.plain(block)
        finally:
            forms.close()

    def close(self) -> None:
        runs.remove(self._runs)
        self._runs.clear()
        self._blocks.clear()
        self._cost = 0
