"""The records of the sandboxes that hold results, which are kept longer than other sandboxes.

A record is written before its task starts, so results are kept even if the host loses power.
"""

from __future__ import annotations

import contextlib
import json
import os
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from mesos_py.base.atomic_files import write_atomically
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.telemetry import logs

log = logs.get("agent.sandboxes")

FORMAT: Final = 2
_DIRECTORY: Final = "sandboxes/results"
# The records of format 1. They stay until their sandboxes go, as the backup for a rollback.
_FORMAT_1_DIRECTORY: Final = "sandboxes/outputs"
_DEFAULT: Final = ".default"


class Kept(NamedTuple):
    """The record of one container's sandbox.

    Attributes:
        patterns: The declared outputs.
        is_fetching: Whether the task's files have yet to arrive. The task has then not started, and
            nothing but its logs is a result.
        inputs_ns: From when until when the fetcher wrote the task's inputs, by the clock of the
            file system. Empty if the task has no inputs.
        is_trimmed: Whether the sandbox has been reduced to its results and logs.
        removed_wall_s: When a full disk made the agent remove the results, or 0.
        has_succeeded: Whether a task with outputs is known to need no further attempt.
        predecessor: Until the task runs, the path of the sandbox whose outputs it has links to.
        is_superseded: Whether the outputs have moved to a later attempt.
    """

    patterns: Sequence[str] = ()
    is_fetching: bool = False
    inputs_ns: Sequence[int] = ()
    is_trimmed: bool = False
    removed_wall_s: float = 0.0
    has_succeeded: bool = False
    predecessor: Sequence[str] = ()
    is_superseded: bool = False

    @property
    def may_be_resumed(self) -> bool:
        """Whether the sandbox may have the checkpoint of a run that waits for its next attempt."""
        return bool(self.patterns) and not (self.has_succeeded or self.is_superseded)

    def is_input(self, found: os.stat_result) -> bool:
        """Return whether a file is still as the fetcher left it.

        A file's change time tells that without a list of the inputs. Every write, rename or copy
        sets the change time, and no program can set it back.
        """
        start_ns, end_ns = self.inputs_ns or (0, 0)
        return self.is_fetching or start_ns <= found.st_ctime_ns < end_ns


def _read(path: Path) -> Kept:
    """Return a container's record. Raises UnsupportedFormat or OSError."""
    try:
        content = json.loads(path.read_bytes())
        if pop_format(path, content, FORMAT) == 1:
            content = _from_format_1(content)
        return Kept(**content)
    except LookupError, TypeError, ValueError:
        # A power failure has cut the record short. The default record keeps every file.
        return Kept()


def _from_format_1(content: dict[str, Any]) -> dict[str, Any]:
    """Drop the owner's allowance, and the end time, which the sandbox's own time also tells."""
    return {key: content[key] for key in ("patterns", "is_trimmed")}


def _encode(kept: Kept) -> bytes:
    return json.dumps({FORMAT_KEY: FORMAT, **kept._asdict()}).encode()


class Results:
    """The records of all sandboxes with results, one file each. Thread-safe."""

    def __init__(self, work_dir: str) -> None:
        self._directory = Path(work_dir, _DIRECTORY)
        self._directories = Path(work_dir, _FORMAT_1_DIRECTORY), self._directory
        self._lock = threading.Lock()
        paths = (path for each in self._directories for path in each.glob("[!.]*"))
        self._all = {path.name: _read(path) for path in paths}
        # The records that a full disk has kept from being written.
        self._unsaved: set[str] = set()

    def get(self, container_id: str) -> Kept | None:
        return self._all.get(container_id)

    def ids(self) -> set[str]:
        return set(self._all.copy())

    def sharing(self, container_id: str) -> set[str]:
        """Return a container and all others that have hard links to the same outputs."""
        records = self._all.copy().items()
        pairs = [{name, kept.predecessor[-1]} for name, kept in records if kept.predecessor]
        found = {container_id}
        while more := {name for pair in pairs if pair & found for name in pair} - found:
            found |= more
        return found

    def add(self, container_id: str, kept: Kept) -> None:
        """Store the record of a container that is about to start."""
        self._all[container_id] = kept
        # Every small task pays for this record. Most have the default one, and a hard link to a
        # shared copy of that costs a fraction of a new file.
        shared = f"{self._directory}/{_DEFAULT}"
        with contextlib.suppress(OSError):
            if kept == Kept():
                try:
                    return os.link(shared, f"{self._directory}/{container_id}")
                except OSError:
                    # The copy is missing, or has reached the file system's limit of links.
                    write_atomically(Path(shared), _encode(kept), mode=0o600)
        return self.update(container_id)

    def update(self, container_id: str, **changes: Any) -> None:
        """Change a container's record, if it has one."""
        with self._lock:
            if (kept := self._all.get(container_id)) is None:
                return
            kept = self._all[container_id] = kept._replace(**changes)
            try:
                write_atomically(self._directory / container_id, _encode(kept), mode=0o600)
            except OSError as error:
                if container_id not in self._unsaved:
                    log.warning("failed to record results", container=container_id, error=error)
                self._unsaved.add(container_id)
            else:
                self._unsaved.discard(container_id)

    def retry_writes(self) -> None:
        """Write the records that exist only in memory."""
        for container_id in self._unsaved.copy():
            self.update(container_id)

    def forget(self, container_id: str) -> None:
        """Delete the record of a sandbox that is gone."""
        with self._lock, contextlib.suppress(OSError):
            self._unsaved.discard(container_id)
            if self._all.pop(container_id, None) is not None:
                for each in self._directories:
                    (each / container_id).unlink(missing_ok=True)

    def forget_missing(self, container_id: str, expired_wall_s: float) -> None:
        """Forget a sandbox that a scan did not find. A scan can fail, so wait for its expiry."""
        for each in reversed(self._directories):
            with contextlib.suppress(OSError):
                if (each / container_id).stat().st_ctime < expired_wall_s:
                    self.forget(container_id)
                return
