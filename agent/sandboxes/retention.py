"""The rules by which the garbage collector treats sandboxes that have outputs.

Such a sandbox ages like any other, but is then *trimmed* to its outputs and logs instead of being
removed. The rest goes when the retention period ends, or without a promise, when the disk is full.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from agent.os_level.tree_removal import Trash
from agent.sandboxes.deletions import Deletions
from agent.sandboxes.inventory import SandboxInfo
from agent.sandboxes.outputs import Outputs

# Some file systems allocate a file's blocks seconds after the write.
_SLACK: Final = 2


class Retention:
    """The collector's view of `outputs`."""

    def __init__(self, outputs: Outputs, period_s: float, deletions: Deletions) -> None:
        self._outputs, self._period_s, self._deletions = outputs, period_s, deletions
        self.trimming: set[str] = set()

    def is_trimmed(self, each: SandboxInfo) -> bool:
        kept = self._outputs.get(each.container_id)
        return kept is not None and kept.is_trimmed

    def is_protected(self, each: SandboxInfo) -> bool:
        """Return whether only promised outputs are left, to which the user has added no data."""
        kept = self._outputs.get(each.container_id)
        if kept is None or not (kept.is_trimmed and kept.promised_bytes):
            return False
        return each.size is None or each.size.bytes <= kept.promised_bytes * _SLACK

    def elapsed(self, each: SandboxInfo, now_wall_s: float, max_age_s: float) -> float:
        """Return the part of the retention period that has passed."""
        kept = self._outputs.get(each.container_id)
        age_s = now_wall_s - ((kept and kept.ended_wall_s) or each.idle_since_wall_s)
        return max(0.0, min(age_s, max_age_s)) / self._period_s

    def trim(self, each: SandboxInfo) -> bool:
        """Start to trim a sandbox that is due. Return False if the whole sandbox must go."""
        if (kept := self._outputs.get(each.container_id)) is None or kept.is_trimmed:
            return False
        if not kept.ended_wall_s:
            # A reboot ended the container.
            self._outputs.settle(each.parts, each.idle_since_wall_s)
        self.trimming.add(each.container_id)
        self._deletions.remove_with(each.uid, partial(self._trim, each))
        return True

    def _trim(self, each: SandboxInfo, trash: Trash) -> None:
        try:
            self._outputs.trim(each.parts, trash)
        finally:
            each.size = None
            self.trimming.discard(each.container_id)
