"""A record of garbage-collected sandboxes, used to tell clients why their logs are gone."""

from __future__ import annotations

import contextlib
import json
from collections import OrderedDict
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.base.atomic_files import write_atomically
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.telemetry import logs

log = logs.get("agent.sandboxes")

LIMIT: Final = 20_000
FORMAT: Final = 1
# The first line of the file. Without it, the version is 1.
_HEADER: Final = json.dumps({FORMAT_KEY: FORMAT}) + "\n"


class Removal(NamedTuple):
    container_id: str
    framework_id: str
    executor_id: str
    at_wall_s: float


class Removals:
    """The most recent sandbox removals, stored as one JSON line each.

    Raises UnsupportedFormat, leaving the file unchanged, if its format is too new.
    """

    def __init__(self, path: Path, limit: int = LIMIT) -> None:
        self._path = path
        self._limit = limit
        self._by_container: OrderedDict[str, Removal] = OrderedDict()
        self._by_executor: dict[tuple[str, str], Removal] = {}
        self._lines = 0
        self._read()

    def __len__(self) -> int:
        return len(self._by_container)

    def of_container(self, container_id: str) -> Removal | None:
        return self._by_container.get(container_id)

    def of_executor(self, framework_id: str, executor_id: str) -> Removal | None:
        """Return the latest removal for an executor or command task id, if any."""
        return self._by_executor.get((framework_id, executor_id))

    def expect(self, removal: Removal) -> None:
        """Record an imminent removal in memory only."""
        self._index(removal)

    def cancel_expected(self, removal: Removal) -> None:
        """Undo `expect` after the removal failed."""
        self._by_container.pop(removal.container_id, None)
        key = (removal.framework_id, removal.executor_id)
        if self._by_executor.get(key) is removal:
            del self._by_executor[key]

    def add(self, removal: Removal) -> None:
        """Record a removal in memory and on disk. If this raises OSError, it stays in memory."""
        self._index(removal)
        if self._lines >= 2 * self._limit:
            self._write()
            return
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("a") as file:
            if not file.tell():
                file.write(_HEADER)
                self._lines = 1
            file.write(_line(removal))
        self._lines += 1

    def _index(self, removal: Removal) -> None:
        self._by_container[removal.container_id] = removal
        self._by_executor[removal.framework_id, removal.executor_id] = removal
        while len(self._by_container) > self._limit:
            _, oldest = self._by_container.popitem(last=False)
            key = (oldest.framework_id, oldest.executor_id)
            if self._by_executor.get(key) is oldest:
                del self._by_executor[key]

    def _read(self) -> None:
        try:
            lines = self._path.read_bytes().splitlines()
        except FileNotFoundError:
            return
        self._lines = len(lines)
        if lines and lines[0].startswith(b"{"):
            with contextlib.suppress(ValueError):  # a torn header counts as a damaged line
                pop_format(self._path, json.loads(lines[0]), FORMAT)
                del lines[0]
        damaged = 0
        for line in lines:
            try:
                container_id, framework_id, executor_id, at_wall_s = json.loads(line)
                made = Removal(str(container_id), str(framework_id), str(executor_id), 0.0)
                self._index(made._replace(at_wall_s=float(at_wall_s)))
            except ValueError, TypeError:
                damaged += 1
        if damaged:
            # Rewrite the file, so that the next line is not appended to a partial one.
            log.warning("skipped corrupt sandbox removal records", path=self._path, lines=damaged)
            self._write()

    def _write(self) -> None:
        write_atomically(self._path, _HEADER + "".join(map(_line, self._by_container.values())))
        self._lines = 1 + len(self._by_container)


def _line(removal: Removal) -> str:
    return json.dumps(list(removal)) + "\n"
