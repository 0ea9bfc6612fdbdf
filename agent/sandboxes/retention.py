"""The rules by which the garbage collector treats sandboxes that hold results.

When another sandbox would be removed, such a sandbox is only *trimmed* of what can be had again:
its inputs, environments and caches. The rest goes at the end of the retention period. A full disk
first *strips* a sandbox to its logs, which are small and tell the owner what happened.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from typing import Final

from agent.os_level.tree_removal import Trash
from agent.sandboxes import result_trees
from agent.sandboxes.deletions import Deletions
from agent.sandboxes.inventory import SandboxInfo
from agent.sandboxes.results import Kept, Results

# Stripping a smaller sandbox would free next to nothing.
_MIN_STRIPPED_BYTES: Final = 1 << 20


class Retention:
    """The collector's view of `results`.

    Attributes:
        changing: The containers whose sandboxes are being trimmed or stripped.
    """

    def __init__(
        self, work_dir: str, results: Results, period_s: float, deletions: Deletions
    ) -> None:
        self._work_dir, self._results = work_dir, results
        self._period_s, self._deletions = period_s, deletions
        self.changing: set[str] = set()

    def is_trimmed(self, each: SandboxInfo) -> bool:
        kept = self._results.get(each.container_id)
        return kept is not None and kept.is_trimmed

    def needs_trimming(self, each: SandboxInfo) -> bool:
        kept = self._results.get(each.container_id)
        return kept is not None and not kept.is_trimmed

    def may_be_resumed(self, each: SandboxInfo) -> bool:
        kept = self._results.get(each.container_id)
        return kept is not None and kept.may_be_resumed

    def has_expired(self, each: SandboxInfo, now_wall_s: float, max_age_s: float) -> bool:
        """Return whether a sandbox has results whose retention period has passed."""
        is_old = min(now_wall_s - each.idle_since_wall_s, max_age_s) >= self._period_s
        return is_old and self._results.get(each.container_id) is not None

    def shrink(self, each: SandboxInfo, now_wall_s: float, *, is_early: bool) -> bool:
        """Start to trim or strip a sandbox that is due. Return False if all of it must go.

        `is_early` says that a trimmed sandbox is due because the disk is full.
        """
        if (kept := self._results.get(each.container_id)) is None:
            return False
        is_large = each.size is not None and each.size.bytes >= _MIN_STRIPPED_BYTES
        if not kept.is_trimmed:
            self._start(each, partial(self._trim, each, kept, now_wall_s))
        elif is_early and is_large and not kept.removed_wall_s:
            # Record it first, so that no reader takes a part of the results for all of them.
            self._results.update(each.container_id, removed_wall_s=now_wall_s)
            self._start(each, partial(self._strip, each, kept))
        else:
            return False
        return True

    def _start(self, each: SandboxInfo, change: Callable[[Trash], None]) -> None:
        def run(trash: Trash) -> None:
            try:
                change(trash)
            finally:
                self._results.update(each.container_id, is_trimmed=True)
                each.size = None
                self.changing.discard(each.container_id)

        self.changing.add(each.container_id)
        self._deletions.remove_with(each.uid, run)

    def _trim(self, each: SandboxInfo, kept: Kept, now_wall_s: float, trash: Trash) -> None:
        with result_trees.opened(self._work_dir, each.parts, kept) as (fd, tree):
            written_wall_s = tree.trim(trash.take)
            # The sandbox's time gives its age. If a power failure ended the task, that time may be
            # weeks before the task's last checkpoint.
            each.idle_since_wall_s = max(each.idle_since_wall_s, min(written_wall_s, now_wall_s))
            os.utime(fd, (each.idle_since_wall_s,) * 2)

    def _strip(self, each: SandboxInfo, kept: Kept, trash: Trash) -> None:
        with result_trees.opened(self._work_dir, each.parts, kept) as (fd, tree):
            tree.strip(trash.take)
            os.utime(fd, (each.idle_since_wall_s,) * 2)
