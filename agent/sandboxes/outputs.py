"""The declared outputs of tasks, which outlive the rest of their sandboxes.

When a task ends, its outputs and logs either fit in the user's allowance, and are then promised the
whole retention period, or its final status update has a warning. A promise is never withdrawn, so
the agent never has to find the owner of a task that ended weeks ago.
"""

from __future__ import annotations

import contextlib
import json
import os
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from agent.isolation.disk.walk import BLOCK
from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash
from agent.sandboxes import output_trees
from agent.sandboxes.pressure import MAX_ALLOWANCES
from mesos_py.base.atomic_files import write_atomically
from mesos_py.base.human_units import format_size
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.telemetry import logs

log = logs.get("agent.sandboxes")

FORMAT: Final = 1
_DIRECTORY: Final = "sandboxes/outputs"
_RISK: Final = "the outputs may be removed early if the agent's disk fills, because"


class Kept(NamedTuple):
    """The record of one container's outputs.

    Attributes:
        ended_wall_s: When the container ended, or 0.
        promised_bytes: The outputs' part of the user's allowance, or 0 after a warning.
        is_trimmed: Whether the sandbox has been reduced to its outputs and logs.
    """

    patterns: Sequence[str]
    uid: int = -1
    ended_wall_s: float = 0.0
    promised_bytes: int = 0
    is_trimmed: bool = False


def read(work_dir: str, container_id: str) -> Kept | None:
    """Return a container's record, if it has an intact one. Raises UnsupportedFormat."""
    path = Path(work_dir, _DIRECTORY, container_id)
    try:
        content = json.loads(path.read_bytes())
        pop_format(path, content, FORMAT)
        return Kept(**content)
    except FileNotFoundError, TypeError, ValueError:
        return None


class Outputs:
    """The records of all sandboxes with outputs, one file each. Thread-safe.

    `allowance` is the fraction of the disk that each user can be promised.
    """

    def __init__(self, work_dir: str, allowance: float) -> None:
        self._work_dir, self._allowance = work_dir, allowance
        self._directory = Path(work_dir, _DIRECTORY)
        self._lock = threading.RLock()
        names = (each.name for each in self._directory.glob("[!.]*"))
        self._all = {name: found for name in names if (found := read(work_dir, name))}
        self._promised: Counter[int] = Counter()
        for each in self._all.values():
            self._promised[each.uid] += each.promised_bytes

    def get(self, container_id: str) -> Kept | None:
        return self._all.get(container_id)

    def ids(self) -> set[str]:
        return set(self._all.copy())

    def declare(self, container_id: str, patterns: Sequence[str]) -> None:
        """Record the outputs of a container that is about to start."""
        self._save(container_id, Kept(list(patterns)))

    def settle(self, parts: tuple[str, ...], now_wall_s: float) -> str:
        """Promise to keep an ended container's outputs, or return a warning for their owner."""
        with self._lock:
            if (kept := self.get(parts[-1])) is None or kept.promised_bytes:
                return ""
            kept = kept._replace(ended_wall_s=now_wall_s)
            try:
                kept, problem = self._judge(parts, kept)
            except OSError as error:
                problem = f"they cannot be measured: {error.strerror}"
            self._promised[kept.uid] += kept.promised_bytes
            problem = self._save(parts[-1], kept) or problem
        return problem and f"{_RISK} {problem}"

    def _judge(self, parts: tuple[str, ...], kept: Kept) -> tuple[Kept, str]:
        survey = output_trees.Survey("/".join((self._work_dir, *parts)), kept.patterns)
        kept = kept._replace(patterns=survey.patterns)
        with self._open(parts) as fd:
            disk, top = os.statvfs(fd), os.fstat(fd)
            try:
                survey.run(fd)
            except output_trees.TooMany as error:
                return kept, str(error)
        capacity, uid = disk.f_blocks * disk.f_frsize, top.st_uid
        # Add the sandbox and its parents. Small files can use up the inodes before the bytes.
        size = sum(survey.sizes.values()) + top.st_blocks * BLOCK + 2 * disk.f_bsize
        if disk.f_files:
            size = max(size, (len(survey.sizes) + 4) * capacity // disk.f_files)
        users = len({uid, *+self._promised})
        limit = int(capacity * self._allowance * min(1.0, MAX_ALLOWANCES / users))
        if size <= (left := max(0, limit - self._promised[uid])):
            return kept._replace(uid=uid, promised_bytes=size), ""
        free = f"{format_size(left)} of your allowance of {format_size(limit)} is free"
        return kept, f"they need {format_size(size)}, and {free}"

    def trim(self, parts: tuple[str, ...], trash: Trash) -> None:
        """Move all of a sandbox but its outputs and logs to the trash. Blocks; raises OSError."""
        if (kept := self.get(parts[-1])) is not None:
            try:
                with self._open(parts) as fd:
                    before = os.fstat(fd)
                    output_trees.trim(fd, kept.patterns, trash.take)
                    # The collector takes a sandbox's age from this time.
                    os.utime(fd, ns=(before.st_atime_ns, before.st_mtime_ns))
            finally:
                self._save(parts[-1], kept._replace(is_trimmed=True))

    def forget(self, container_id: str) -> None:
        """Delete the record of a sandbox that is gone."""
        with self._lock, contextlib.suppress(OSError):
            if (kept := self._all.pop(container_id, None)) is not None:
                self._promised[kept.uid] -= kept.promised_bytes
                (self._directory / container_id).unlink()

    def forget_missing(self, container_id: str, expired_wall_s: float) -> None:
        """Forget a sandbox that a scan did not find. A scan can fail, so wait for its expiry."""
        with contextlib.suppress(OSError):
            if (self._directory / container_id).stat().st_mtime < expired_wall_s:
                self.forget(container_id)

    def _save(self, container_id: str, kept: Kept) -> str:
        """Store a record, and return the problem if it is only in memory."""
        self._all[container_id] = kept
        text = json.dumps({FORMAT_KEY: FORMAT, **kept._asdict()})
        try:
            write_atomically(self._directory / container_id, text, mode=0o600)
        except OSError as error:
            log.warning("failed to record outputs", container=container_id, error=error)
            return f"the agent cannot record them: {error.strerror}"
        return ""

    @contextlib.contextmanager
    def _open(self, parts: tuple[str, ...]) -> Iterator[int]:
        with (
            sandbox.open_root(self._work_dir) as root,
            sandbox.closing(sandbox.open_directory(root, parts)) as fd,
        ):
            yield fd
