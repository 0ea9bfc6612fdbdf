"""Garbage collection of sandboxes, with a maximum age that shrinks as the disk fills.

Sandboxes are discovered by scanning, so no state is lost in a restart. Liveness is checked again
just before each removal, which is safe because container ids are never reused.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import stat
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash, mounted_beneath
from agent.sandboxes.removals import Removal, Removals
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.sandboxes")

# Sandbox subdirectory for data that others read after the task has ended.
PUBLISHED: Final = "published"
TRASH: Final = "trash"
# Interval at which container exit times are written to sandbox mtimes.
TOUCH_INTERVAL_S: Final = 5.0
# Tasks can set any mtime, so ignore ones that are this far in the future.
_CLOCK_SLACK_S: Final = 3600.0
# Interval between full scans. In between, only newly exited containers are added.
RESCAN_S: Final = 3600.0
# Time for NTP to correct the clock after a boot. A date in the future makes every sandbox look old.
CLOCK_SETTLE_S: Final = 900.0
_MAX_PROBLEMS_LOGGED: Final = 5


@dataclass(frozen=True)
class Limits:
    """Garbage collection settings, with the Mesos defaults."""

    gc_delay_s: float = 604_800.0
    headroom: float = 0.1
    interval_s: float = 60.0
    rescan_s: float = RESCAN_S


class SandboxInfo(NamedTuple):
    """A sandbox on disk: its path, last activity time and whether it has published data."""

    parts: tuple[str, ...]
    idle_since_wall_s: float
    published: bool

    @property
    def container_id(self) -> str:
        return self.parts[-1]


def age_limit_s(limits: Limits, usage: float) -> float:
    """Return the maximum sandbox age in seconds at the given disk `usage` (0 to 1)."""
    return limits.gc_delay_s * max(0.0, 1.0 - limits.headroom - usage)


def disk_usage(path: str) -> float:
    """Return the used fraction of a filesystem's blocks or inodes, whichever is higher.

    As in Mesos, root's reserve counts as free.
    """
    found = os.statvfs(path)
    counts = (found.f_blocks, found.f_bfree), (found.f_files, found.f_ffree)
    return max((total - free) / total if total else 0.0 for total, free in counts)


class Collector:
    """The sandbox garbage collector of a work directory. Only `sweep` blocks.

    `is_live` must be thread-safe, and true from before a sandbox is created until the agent has
    finished with its container.
    """

    def __init__(
        self,
        work_dir: str,
        limits: Limits,
        is_live: Callable[[str], bool],
        removals: Removals,
        metrics: Metrics,
        usage: Callable[[str], float] = disk_usage,
    ) -> None:
        self._work_dir = work_dir
        self._limits = limits
        self._is_live = is_live
        self._removals = removals
        self._usage = usage
        # Set while the agent lacks space for new tasks, which counts as a full disk.
        self.urgent = False
        self._ended: list[tuple[str, ...]] = []
        # Known sandboxes -> time of last activity.
        self._idle: dict[tuple[str, ...], float] = {}
        self._scanned_wall_s: float | None = None
        self._removed = metrics.counter("sandboxes_removed_total", "Sandboxes removed")
        self._failed = metrics.counter("sandbox_removals_failed_total", "Failed sandbox removals")
        metrics.watch(
            "work_dir_usage", "Used fraction of the work directory's disk", lambda: usage(work_dir)
        )
        metrics.watch(
            "sandbox_age_limit_seconds",
            "Maximum age of a completed sandbox at the current disk usage",
            lambda: age_limit_s(limits, usage(work_dir)),
        )

    def ended(self, parts: tuple[str, ...]) -> None:
        """Start ageing the sandbox of an exited container."""
        self._ended.append(parts)

    async def run(self) -> None:
        """Collect sandboxes periodically until cancelled."""
        started_s = next_s = time.monotonic()
        while True:
            await asyncio.to_thread(self._touch_exited)
            if self.urgent or time.monotonic() >= next_s:
                try:
                    await asyncio.to_thread(self.sweep, time.time(), time.monotonic() - started_s)
                except Exception as error:
                    # Keep collecting after a failed sweep.
                    log.exception("sandbox garbage collection failed", error=error)
                next_s = time.monotonic() + self._limits.interval_s
            await asyncio.sleep(min(TOUCH_INTERVAL_S, self._limits.interval_s))

    def sweep(self, now_wall_s: float, running_s: float = math.inf) -> int:
        """Remove expired sandboxes and return their count.

        `running_s` is the time since the agent started. Raises OSError only if the work directory
        itself is unusable.
        """
        usage = self._usage(self._work_dir)
        oldest_s = now_wall_s - age_limit_s(self._limits, usage)
        if self.urgent:
            # Leave clients a moment to read the last output.
            oldest_s = now_wall_s - min(TOUCH_INTERVAL_S, self._limits.interval_s)
        elif running_s < min(CLOCK_SETTLE_S, age_limit_s(self._limits, usage)):
            oldest_s = -math.inf
        with sandbox.open_root(self._work_dir) as root:
            trash = Trash(root, TRASH)
            try:
                due = self._due(root, now_wall_s, oldest_s)
                removed = self._remove(root, trash, [x for x in due if not x.published], now_wall_s)
                self._report(trash.empty())
                # Published data gets the full gc_delay, unless the disk is still too full.
                disk_full = self._usage(self._work_dir) > 1.0 - self._limits.headroom
                cutoff_s = now_wall_s - self._limits.gc_delay_s
                last = [
                    each
                    for each in due
                    if each.published and (disk_full or each.idle_since_wall_s <= cutoff_s)
                ]
                removed += self._remove(root, trash, last, now_wall_s)
                self._report(trash.empty())
            finally:
                trash.close()
        if removed:
            log.info("sandboxes removed", count=removed, disk_usage=round(usage, 3))
        return removed

    def _due(self, root: int, now_wall_s: float, oldest_s: float) -> list[SandboxInfo]:
        """Return the expired sandboxes, oldest first."""
        scanned_s = self._scanned_wall_s
        if scanned_s is None or not 0 <= now_wall_s - scanned_s < self._limits.rescan_s:
            self._idle = {each.parts: each.idle_since_wall_s for each in _scan(root, now_wall_s)}
            self._scanned_wall_s = now_wall_s
        due: list[SandboxInfo] = []
        for parts, since_s in list(self._idle.items()):
            if since_s > oldest_s or self._is_live(parts[-1]):
                continue
            try:
                found = _inspect(root, parts, now_wall_s)
            except OSError:
                del self._idle[parts]  # removed externally
                continue
            # It may have been modified since the scan.
            self._idle[parts] = found.idle_since_wall_s
            if found.idle_since_wall_s <= oldest_s:
                due.append(found)
        return sorted(due, key=lambda each: each.idle_since_wall_s)

    def _remove(self, root: int, trash: Trash, due: list[SandboxInfo], now_wall_s: float) -> int:
        if not due:
            return 0
        mounts = mounted_beneath(Path(self._work_dir))
        base = os.path.realpath(self._work_dir)
        removed = 0
        for each in due:
            if self._is_live(each.container_id):
                continue
            path = "/".join((base, *each.parts))
            if any(mount == path or mount.startswith(path + "/") for mount in mounts):
                self._skip(each, "something is mounted in it")
                continue
            removal = Removal(each.container_id, each.parts[3], each.parts[5], now_wall_s)
            # Record it first, so that a concurrent reader learns why it is missing.
            self._removals.expect(removal)
            try:
                _move_to_trash(root, trash, each)
            except OSError as error:
                self._removals.cancel_expected(removal)
                self._skip(each, error.strerror or str(error))
                continue
            removed += 1
            self._idle.pop(each.parts, None)
            self._removed.inc()
            self._remember(removal)
        return removed

    def _skip(self, each: SandboxInfo, reason: str) -> None:
        self._failed.inc()
        log.warning("sandbox cannot be removed", container=each.container_id, why=reason)

    def _remember(self, removal: Removal) -> None:
        try:
            self._removals.add(removal)
        except OSError as error:
            where = removal.container_id
            log.warning("failed to record sandbox removal", error=error, container=where)

    def _report(self, problems: list[OSError]) -> None:
        for error in problems[:_MAX_PROBLEMS_LOGGED]:
            log.warning("failed to remove sandbox file", error=error, in_all=len(problems))

    def _touch_exited(self) -> None:
        """Touch the sandboxes of exited containers, so that the exit time survives a restart."""
        ended, self._ended = self._ended, []
        if not ended:
            return
        with contextlib.suppress(OSError), sandbox.open_root(self._work_dir) as root:
            for parts in ended:
                with (
                    contextlib.suppress(OSError),  # never created, or already removed
                    sandbox.closing(sandbox.open_directory(root, parts)) as fd,
                ):
                    os.utime(fd)
                    self._idle[parts] = time.time()


def _scan(root: int, now_wall_s: float) -> Iterator[SandboxInfo]:
    """Yield every sandbox that matches agents/*/frameworks/*/executors/*/runs/*."""
    for agent in _directories(root, ("agents",)):
        for framework in _directories(root, (*agent, "frameworks")):
            for executor in _directories(root, (*framework, "executors")):
                for run in _directories(root, (*executor, "runs")):
                    with contextlib.suppress(OSError):
                        yield _inspect(root, run, now_wall_s)


def _directories(root: int, parts: tuple[str, ...]) -> list[tuple[str, ...]]:
    """Return the paths of a directory's subdirectories, excluding symlinks."""
    try:
        with (
            sandbox.closing(sandbox.open_directory(root, parts)) as fd,
            os.scandir(fd) as entries,
        ):
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError:
        return []
    return [(*parts, name) for name in sorted(names)]


def _inspect(root: int, parts: tuple[str, ...], now_wall_s: float) -> SandboxInfo:
    with sandbox.closing(sandbox.open_directory(root, parts)) as fd:
        times = [os.fstat(fd).st_mtime]
        published = False
        for name in (sandbox.STDOUT, sandbox.STDERR, PUBLISHED):
            with contextlib.suppress(FileNotFoundError):
                status = os.stat(name, dir_fd=fd, follow_symlinks=False)
                if name == PUBLISHED:
                    published = stat.S_ISDIR(status.st_mode)
                else:
                    times.append(status.st_mtime)
        if times[0] > now_wall_s + _CLOCK_SLACK_S:
            os.utime(fd)
            times[0] = now_wall_s
    usable = [each for each in times if each <= now_wall_s + _CLOCK_SLACK_S]
    return SandboxInfo(parts, max(usable, default=now_wall_s), published)


def _move_to_trash(root: int, trash: Trash, each: SandboxInfo) -> None:
    """Move a sandbox to the trash, and remove its `latest` link and empty parents."""
    *above, name = each.parts
    with sandbox.closing(sandbox.open_directory(root, above)) as runs:
        trash.take(runs, name)
        with contextlib.suppress(OSError):
            if os.readlink(sandbox.LATEST, dir_fd=runs) == name:
                os.unlink(sandbox.LATEST, dir_fd=runs)
    # Stop at the first parent that is not empty.
    for length in range(len(above), 2, -1):
        parent = sandbox.open_directory(root, each.parts[: length - 1])
        with sandbox.closing(parent):
            try:
                os.rmdir(each.parts[length - 1], dir_fd=parent)
            except OSError:
                return


def remove_directory(work_dir: str, parts: tuple[str, ...]) -> None:
    """Delete a directory that a task could write to, if it exists. Blocks; raises OSError."""
    with sandbox.open_root(work_dir) as root:
        try:
            above = sandbox.open_directory(root, parts[:-1])
        except FileNotFoundError:
            return
        with sandbox.closing(above):
            trash = Trash(root, TRASH)
            try:
                trash.take(above, parts[-1])
                if problems := trash.empty_taken():
                    raise problems[0]
            except FileNotFoundError:
                pass
            finally:
                trash.close()
