"""Garbage collection of sandboxes, with a maximum age that shrinks as the disk fills.

`agent.sandboxes.pressure` decides whose sandboxes are removed first.

Sandboxes are discovered by scanning, so no state is lost in a restart. Liveness is checked again
just before each removal, which is safe because container ids are never reused.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import math
import os
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash, mounted_beneath
from agent.sandboxes.census import Census, Measured
from agent.sandboxes.deletions import TRASH, Deletions
from agent.sandboxes.host import Host
from agent.sandboxes.inventory import (
    BYTES,
    INODES,
    SandboxInfo,
    Size,
    inspect,
    inspect_open,
    move_to_trash,
    scan,
)
from agent.sandboxes.pressure import Holding, Ledger
from agent.sandboxes.removals import Removal, Removals
from agent.sandboxes.results import Results
from agent.sandboxes.retention import Retention
from agent.sandboxes.shortage import Shortage, Step
from agent.sandboxes.stored_census import Share, StoredCensus
from agent.sandboxes.volume_growth import VolumeGrowth
from mesos_py.errors import Conflict
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.sandboxes")

# Interval at which free space is checked, and exit times are written to sandbox mtimes.
TICK_S: Final = 1.0
# When disk space is short, a completed sandbox is still kept this long, so that clients can read
# the last output.
GRACE_S: Final = 5.0
# How long a garbage collection sweep waits for a tenant's measurements or deletions to finish.
PATIENCE_S: Final = 2.0
# Minimum ratio of the pause between sweeps to the CPU time of a sweep.
_IDLE_RATIO: Final = 5
# Interval between full scans. In between, only newly exited containers are added.
RESCAN_S: Final = 3600.0
# How long after start-up to distrust the wall clock, which NTP may not have corrected yet. A date
# in the future would make every sandbox look old.
CLOCK_SETTLE_S: Final = 900.0
_CHECKPOINT_S: Final = 7 * 86_400.0


class _Cause(enum.Enum):
    """Why a sandbox is due for removal."""

    AGE = enum.auto()
    SHORTAGE = enum.auto()
    REQUEST = enum.auto()


@dataclass(frozen=True)
class Limits:
    """Garbage collection settings, with the Mesos defaults."""

    gc_delay_s: float = 604_800.0
    headroom: float = 0.1
    interval_s: float = 60.0
    rescan_s: float = RESCAN_S
    # The fraction of the disk that each tenant may fill with its newest sandboxes, which are
    # protected from early removal.
    allowance: float = 0.01
    # Whether containers that exceed their `disk` allocation are killed when the disk is nearly
    # full. Runs are killed in any case.
    evict: bool = False
    outputs_retention_s: float = 2_592_000.0


def age_limit_s(limits: Limits, usage: float) -> float:
    """Return the maximum sandbox age in seconds at the given disk `usage` (0 to 1)."""
    return limits.gc_delay_s * max(0.0, 1.0 - limits.headroom - usage)


def disk_usage(path: str) -> float:
    """Return the used fraction of a filesystem's blocks or inodes, whichever is higher.

    As in Mesos, the blocks reserved for root count as free.
    """
    return max(_space(path)[1])


def _space(path: str) -> tuple[Size, list[float]]:
    """Return a file system's capacity, and the used fractions of its BYTES and INODES."""
    found = os.statvfs(path)
    counts = (found.f_blocks, found.f_bfree), (found.f_files, found.f_ffree)
    used = [(total - free) / total if total else 0.0 for total, free in counts]
    return Size(max(1, found.f_blocks * found.f_frsize), max(1, found.f_files)), used


class Collector:
    """The sandbox garbage collector of a work directory. Only `sweep` and `make_room` block.

    `is_live` takes a container ID and must be thread-safe. It must return True from before the
    container's sandbox is created until the agent has finished with the container.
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
        self.host = Host()
        self.deletions = Deletions(work_dir)
        self.results = Results(work_dir)
        self._retention = Retention(
            work_dir, self.results, limits.outputs_retention_s, self.deletions
        )
        # Set while the agent lacks space for new tasks.
        self.urgent = False
        # How long a sweep waits for the background threads that measure disk usage or delete files.
        # None means no timeout.
        self.patience_s: float | None = None
        self._census = Census(work_dir)
        self._stored = StoredCensus(work_dir)
        self._growth = {BYTES: VolumeGrowth(), INODES: VolumeGrowth()}
        # Serializes sweeps and the removals that image pulls request.
        self._lock = threading.RLock()
        # Whether some measurements were still running at the last sweep.
        self._unfinished = False
        self._cpu_s = 0.0
        # Sandboxes that this sweep failed to remove.
        self._stuck: set[str] = set()
        self._evicted: set[str] = set()
        self._shortage: Shortage | None = None
        self._ended: deque[tuple[str, ...]] = deque()
        self._known: dict[tuple[str, ...], SandboxInfo] = {}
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
        self.patience_s = PATIENCE_S
        started_s = next_s = time.monotonic()
        while True:
            self._cpu_s = 0.0
            if self._ended:
                await asyncio.to_thread(self._touch_exited)
            try:
                self._check_space()
                is_due = self.urgent or self._unfinished or time.monotonic() >= next_s
                is_due |= bool(self._volume_checks())
                # Remove unused images before any sandboxes, because images can be pulled again.
                if is_due and not (self.host.shrink_images and await self.host.shrink_images()):
                    next_s = time.monotonic() + self._limits.interval_s
                    await asyncio.to_thread(self.sweep, time.time(), time.monotonic() - started_s)
            except Exception as error:
                # Keep collecting after a failed sweep.
                log.exception("sandbox garbage collection failed", error=error)
            pause_s = min(max(TICK_S, self._cpu_s * _IDLE_RATIO), GRACE_S)
            await asyncio.sleep(min(pause_s, self._limits.interval_s))

    def _check_space(self) -> None:
        shortage = self.host.shortage()
        if any(shortage) and not self.urgent:
            self._census.expire()
            self._stored.expire()
        self.urgent = any(shortage)
        if not self.urgent:
            self._shortage = None
        if shortage.bytes:
            self.host.shrink_cache(shortage.bytes)

    def sweep(self, now_wall_s: float, running_s: float = math.inf) -> int:
        """Remove expired sandboxes, and more if disk space is short. Return the number removed.

        `running_s` is the time since the agent started. Raises OSError only if the work directory
        itself is unusable.
        """
        with self._lock:
            return self._sweep(now_wall_s, running_s)

    def make_room(self, tenant: str, incoming_bytes: int, lacking: Callable[[], int]) -> bool:
        """Try to free `lacking()` bytes for an image pull.

        Returns True if enough space is free or nothing more can be freed, and False if the caller
        should try again later.
        """
        with self._lock:
            now_wall_s, deleting = time.time(), self.deletions.pending()
            freeing = sum(size.bytes for size in deleting if size)
            if lacking() <= freeing:
                return not lacking()
            self._rescan(now_wall_s)
            capacity, used = _space(self._work_dir)
            ledger, _ = self._ledger(BYTES, used[BYTES], deleting, now_wall_s)
            needed = (lacking() - freeing) / capacity.bytes
            due = ledger.admit(self.host.uid_of(tenant), incoming_bytes / capacity.bytes, needed)
            self._remove([self._known[x.parts] for x in due if x.age_s >= GRACE_S], now_wall_s)
            return not lacking() or not (due or any(x.size is None for x in self._completed()))

    def paused(self) -> contextlib.AbstractContextManager[object]:
        """Return a context in which no removal or trim begins."""
        return self._lock

    def discard(self, parts: tuple[str, ...]) -> bool:
        """Remove a sandbox at its owner's request, and return whether it existed.

        Raises Conflict if the sandbox is in use or cannot be removed.
        """
        with self._lock, sandbox.open_root(self._work_dir) as root:
            self._touch_exited()
            try:
                found = self._known[parts] = inspect(root, parts, time.time())
            except FileNotFoundError, NotADirectoryError:
                return False
            if not self._remove([found], time.time(), _Cause.REQUEST):
                raise Conflict("the sandbox is in use, or the agent cannot remove it; see its log")
            return True

    def _sweep(self, now_wall_s: float, running_s: float) -> int:
        began_s, self._unfinished = time.thread_time(), False
        max_age_s = running_s if running_s < CLOCK_SETTLE_S and not self.urgent else math.inf
        self._stuck.clear()
        self.deletions.empty_leftovers()
        self.results.retry_writes()
        if self.urgent:
            self.host.drop_venvs()
        self._rescan(now_wall_s)
        # First remove the sandboxes that would have expired even if the disk were empty. Their
        # sizes do not matter, so they are not measured.
        removed = self._remove(self._older(now_wall_s, max_age_s, 0.0), now_wall_s)
        removed += self._remove(self._expired_results(now_wall_s, running_s), now_wall_s)
        removed += self._remove_aged(now_wall_s, max_age_s)
        if self.urgent:
            # Nobody misses what a trim removes, so trim before deciding who must give up space.
            self._touch_exited()
            self._remove(
                list(filter(self._retention.needs_trimming, self._completed())), now_wall_s
            )
            removed += sum(self._relieve(kind, now_wall_s) for kind in (BYTES, INODES))
        for kind, free in self._volume_checks():
            self._stop_volume_writers(kind, free, now_wall_s)
        if removed:
            log.info(
                "sandboxes removed", count=removed, disk_usage=round(disk_usage(self._work_dir), 3)
            )
        self._cpu_s = time.thread_time() - began_s
        return removed

    def _rescan(self, now_wall_s: float) -> None:
        scanned_s = self._scanned_wall_s
        if scanned_s is not None and 0 <= now_wall_s - scanned_s < self._limits.rescan_s:
            return
        ended = {each for each in self.results.ids() if not self._is_live(each)}
        with sandbox.open_root(self._work_dir) as root:
            found = {each.parts: each for each in scan(root, now_wall_s)}
        for container_id in ended.difference(parts[-1] for parts in found):
            self.results.forget_missing(container_id, now_wall_s - self._limits.outputs_retention_s)
        for parts in found if scanned_s is None else ():
            # The agent may have stopped before it could report the removal.
            if (kept := self.results.get(parts[-1])) is not None and kept.removed_wall_s:
                self.host.report_removal(parts)
        for parts, old in self._known.items():
            if parts in found and found[parts].idle_since_wall_s == old.idle_since_wall_s:
                found[parts] = old  # Keep the measured size.
        self._known, self._scanned_wall_s = found, now_wall_s

    def _completed(self) -> list[SandboxInfo]:
        return [
            each
            for each in self._known.values()
            if not self._is_live(each.container_id)
            and each.container_id not in self._stuck
            and each.container_id not in self._retention.changing
        ]

    def _expired_results(self, now_wall_s: float, running_s: float) -> list[SandboxInfo]:
        max_age_s = running_s if running_s < CLOCK_SETTLE_S else math.inf
        has_expired = self._retention.has_expired
        return [each for each in self._completed() if has_expired(each, now_wall_s, max_age_s)]

    def _limit_s(self, usage: float, published: bool) -> float:
        # A sandbox with a `published` directory is kept for the full GC delay, as long as the disk
        # has enough free space.
        if published and usage <= 1.0 - self._limits.headroom:
            return self._limits.gc_delay_s
        return age_limit_s(self._limits, usage)

    def _older(self, now_wall_s: float, max_age_s: float, usage: float) -> list[SandboxInfo]:
        """Return the completed sandboxes that would have expired at the given disk `usage`."""
        return [
            each
            for each in self._completed()
            if min(now_wall_s - each.idle_since_wall_s, max_age_s)
            >= self._limit_s(usage, each.published)
            and not self._retention.is_trimmed(each)
        ]

    def _remove_aged(self, now_wall_s: float, max_age_s: float) -> int:
        """Remove the sandboxes that exceed the age limit, which shrinks as the disk fills."""
        deleting, usage = self.deletions.pending(), self._usage(self._work_dir)
        if not self._older(now_wall_s, max_age_s, usage):
            return 0
        capacity, used = _space(self._work_dir)
        kind = used.index(max(used))
        usage -= sum(size[kind] for size in deleting if size) / capacity[kind]
        # Check the completed sandboxes first. If none can be removed, skip the costly measurement
        # of running containers and volumes.
        ledger, _ = self._ledger(kind, usage, deleting, now_wall_s, only_completed=True)
        if not any(x.age_s >= self._limit_s(usage, x.published) for x in ledger.surplus):
            return 0
        ledger, _ = self._ledger(kind, usage, deleting, now_wall_s)
        # Files may have been deleted during the measurement. Subtract their space, because an
        # overstated usage would make the remaining sandboxes expire too early.
        usage -= max(0.0, used[kind] - _space(self._work_dir)[1][kind])

        def limit_s(usage: float, published: bool) -> float:
            found_s = self._limit_s(usage, published)
            return found_s if found_s <= max_age_s else math.inf

        due = [self._known[each.parts] for each in ledger.aged(usage, limit_s)]
        removed = self._remove([each for each in due if not each.published], now_wall_s)
        if self._usage(self._work_dir) > 1.0 - self._limits.headroom:
            removed += self._remove([each for each in due if each.published], now_wall_s)
        return removed

    def _relieve(self, kind: int, now_wall_s: float) -> int:
        """Free enough bytes or inodes, as `kind` selects, for the agent to accept tasks again."""
        deleting = self.deletions.pending()
        freeing = sum(size[kind] for size in deleting if size)
        if self.host.shortage()[kind] <= freeing:
            return 0
        capacity, used = _space(self._work_dir)
        ledger, running = self._ledger(kind, used[kind], deleting, now_wall_s)
        needed = (self.host.shortage()[kind] - freeing) / capacity[kind]
        if needed <= 0:
            return 0
        # Free up to twice the needed space, so that running tasks do not fill the disk again before
        # the next health check.
        relief = ledger.relieve(needed, needed, may_evict=self._limits.evict)
        shortage = self._shortage = self._shortage or Shortage(now_wall_s)
        for victim in relief.evict:
            step = (
                shortage.step_for(victim.parts[-1], now_wall_s) if victim.is_result else Step.STOP
            )
            if step is Step.WARN:
                self.host.warn(running[victim.parts], kind)
            elif step is Step.STOP:
                self._evicted.add(victim.parts[-1])
                self.host.evict(running[victim.parts], kind)
        # If tasks are writing, they need the space now. Otherwise, results can wait for a moment.
        is_idle = sum(each.size[kind] for each in running.values()) < needed * capacity[kind]
        may_wait = is_idle and shortage.may_pass(now_wall_s)
        due = [self._known[x.parts] for x in relief.remove if not (x.is_result and may_wait)]
        return self._remove(due, now_wall_s, _Cause.SHORTAGE)

    def _volume_checks(self) -> list[tuple[int, float]]:
        """Return BYTES or INODES, with the free fraction, if volumes may be using the reserve."""
        if not self._limits.evict:
            return []
        # Unlike `disk_usage`, leave out root's reserved blocks, which tasks cannot use.
        found = os.statvfs(self._work_dir)
        counts = {BYTES: (found.f_bavail, found.f_blocks), INODES: (found.f_favail, found.f_files)}
        fractions = [(kind, free / total) for kind, (free, total) in counts.items() if total]
        return [(kind, free) for kind, free in fractions if self._growth[kind].is_due(free)]

    def _stop_volume_writers(self, kind: int, free: float, now_wall_s: float) -> None:
        overgrown: list[Holding] = []
        running: dict[tuple[str, ...], Measured] = {}
        if any(each.writable_volumes for each in self.host.running()):
            usage = _space(self._work_dir)[1][kind]
            ledger, running = self._ledger(kind, usage, self.deletions.pending(), now_wall_s)
            overgrown = ledger.overgrown({each.path.parts for each in self.host.volumes()})
        for victim, volume in self._growth[kind].writers(free, overgrown, running.values()):
            self.host.stop_writer(victim, volume)

    def _ledger(
        self,
        kind: int,
        usage: float,
        deleting: Sequence[Size | None],
        now_wall_s: float,
        *,
        only_completed: bool = False,
    ) -> tuple[Ledger, dict[tuple[str, ...], Measured]]:
        """Measure each tenant's disk usage.

        Returns the `Ledger`, and the measurements of the running containers by sandbox path.
        """
        capacity, _ = _space(self._work_dir)
        shares: list[Share] = []
        measured: list[Measured] = []
        is_complete = True
        if not only_completed:
            stored = self.host.stored()
            shares, is_current = self._stored.shares(stored, self.host.uid_of, self.patience_s)
            measured, is_complete = self._census.running(self.host.running(), self.patience_s)
            # The measurement is stale if the directories changed meanwhile, such as when a finished
            # image pull moved its files.
            is_complete &= is_current and stored == self.host.stored()
        # Treat containers that exited during the measurement as completed rather than running.
        self._touch_exited()
        sandboxes = self._completed()
        ended = {each.parts for each in sandboxes}
        running = {x.container.parts: x for x in measured if x.container.parts not in ended}
        self._census.completed(sandboxes, self.patience_s)
        completed = [
            self._holding(x, size[kind] / capacity[kind], now_wall_s)
            for x in sandboxes
            if (size := x.size) is not None
        ]

        def hold(parts: tuple[str, ...], uid: int, size: Size, allocated_bytes: float) -> Holding:
            total = size[kind] / capacity[kind]
            # Apply the `disk` allocation to inodes too. For example, allocating 10% of the file
            # system's bytes also covers 10% of its inodes.
            covered = min(total, allocated_bytes / capacity.bytes)
            is_run = self.results.get(parts[-1]) is not None
            return Holding(parts, uid, total - covered, covered=covered, is_result=is_run)

        excess = [hold(at, x.uid, x.size, x.container.allocated_bytes) for at, x in running.items()]
        kept = [hold(x.path.parts, x.uid, x.size, x.allocated_bytes) for x in shares]
        explained = sum(each.size + each.covered for each in (*completed, *excess, *kept))
        unknown = 0.0
        if (
            not is_complete
            or len(completed) < len(sandboxes)
            or None in deleting
            or self._is_freeing_unmeasured()
        ):
            unknown, self._unfinished = max(0.0, usage - explained), True
        return Ledger(completed, excess, self._limits.allowance, unknown, kept), running

    def _holding(self, each: SandboxInfo, size: float, now_wall_s: float) -> Holding:
        age_s = max(0.0, now_wall_s - each.idle_since_wall_s)
        is_result = self._retention.is_trimmed(each)
        # The agent cannot know whether a run has ended, but few wait for longer than this.
        is_checkpoint = age_s < _CHECKPOINT_S and self._retention.may_be_resumed(each)
        holding = Holding(each.parts, each.uid, size, age_s, each.published)
        return holding._replace(is_result=is_result, is_checkpoint=is_checkpoint)

    def _is_freeing_unmeasured(self) -> bool:
        """Return whether unmeasured disk space is about to be freed.

        That is the case for the unlinked files of a container that is being killed, and for the
        TMPDIR and the writable layer of a container that has just ended.
        """
        self._evicted = set(filter(self._is_live, self._evicted))
        if self._evicted or None in self.deletions.pending():
            return True
        names = {each.name for each in Path(self._work_dir, sandbox.BUNDLES).glob("*")}
        recent_s = time.time() - self._limits.interval_s
        return bool(names) and any(
            each.container_id in names and each.idle_since_wall_s > recent_s
            for each in self._completed()
        )

    def _remove(self, due: list[SandboxInfo], now_wall_s: float, cause: _Cause = _Cause.AGE) -> int:
        grace_s = min(GRACE_S, self._limits.interval_s) if self.urgent else 0.0
        by_tenant: dict[int, list[SandboxInfo]] = defaultdict(list)
        for each in due:
            if cause is _Cause.REQUEST or now_wall_s - each.idle_since_wall_s >= grace_s:
                by_tenant[each.uid].append(each)
        removed = 0
        with sandbox.open_root(self._work_dir) as root:
            for uid, own in by_tenant.items():
                trash, size = Trash(root, TRASH), None
                try:
                    taken = self._take(root, trash, own, now_wall_s, cause)
                    removed += len(taken)
                    if len(sizes := [each.size for each in taken if each.size]) == len(taken):
                        size = Size(sum(x.bytes for x in sizes), sum(x.inodes for x in sizes))
                finally:
                    self.deletions.empty(uid, trash, size)
        self.deletions.wait(self.patience_s)
        return removed

    def _is_unchanged(self, root: int, each: SandboxInfo, now_wall_s: float) -> bool:
        """Recheck a sandbox before its removal, in case it was modified or deleted externally."""
        try:
            found = inspect(root, each.parts, now_wall_s)
        except OSError:
            del self._known[each.parts]
            return False
        if found.idle_since_wall_s > each.idle_since_wall_s:
            self._known[each.parts] = found
            # The sandbox was modified after it was chosen. Keep it, unless the disk is so full that
            # sandboxes of any age are removed. Results are not removed for their age alone.
            is_full = self._usage(self._work_dir) >= 1.0 - self._limits.headroom
            return is_full and not self._retention.is_trimmed(each)
        return True

    def _take(
        self, root: int, trash: Trash, due: list[SandboxInfo], now_wall_s: float, cause: _Cause
    ) -> list[SandboxInfo]:
        """Move sandboxes to the trash, and return the ones that were moved."""
        mounts = mounted_beneath(Path(self._work_dir))
        base = os.path.realpath(self._work_dir)
        taken = []
        for each in due:
            if self._is_live(each.container_id) or not self._is_unchanged(root, each, now_wall_s):
                continue
            path = "/".join((base, *each.parts))
            if any(mount == path or mount.startswith(path + "/") for mount in mounts):
                self._skip(each, "something is mounted in it")
                continue
            is_early = cause is _Cause.SHORTAGE and self._retention.is_trimmed(each)
            if is_early:
                self.host.report_removal(each.parts)
            if cause is not _Cause.REQUEST and self._retention.shrink(
                each, now_wall_s, is_early=is_early
            ):
                continue
            removal = Removal(each.container_id, each.parts[3], each.parts[5], now_wall_s)
            # Record it first, so that a concurrent reader learns why it is missing.
            self._removals.expect(removal)
            try:
                move_to_trash(root, trash, each)
            except OSError as error:
                self._removals.cancel_expected(removal)
                self._skip(each, error.strerror or str(error))
                continue
            taken.append(each)
            del self._known[each.parts]
            self.results.forget(each.container_id)
            self._removed.inc()
            self._remember(removal)
        return taken

    def _skip(self, each: SandboxInfo, reason: str) -> None:
        self._stuck.add(each.container_id)
        each.size = Size()  # Later sweeps must not expect to free this sandbox's space.
        self._failed.inc()
        log.warning("sandbox cannot be removed", container=each.container_id, why=reason)

    def _remember(self, removal: Removal) -> None:
        try:
            self._removals.add(removal)
        except OSError as error:
            where = removal.container_id
            log.warning("failed to record sandbox removal", error=error, container=where)

    def _touch_exited(self) -> None:
        """Touch the sandboxes of exited containers, so that the exit time survives a restart."""
        with self._lock, contextlib.suppress(OSError), sandbox.open_root(self._work_dir) as root:
            while self._ended:
                parts = self._ended.popleft()
                with (
                    contextlib.suppress(OSError),  # never created, or already removed
                    sandbox.closing(sandbox.open_directory(root, parts)) as fd,
                ):
                    os.utime(fd)
                    self._known[parts] = inspect_open(fd, parts, time.time())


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
