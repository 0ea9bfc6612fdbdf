"""Track the offers that holds call for: complete gangs, and backfill."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Final

from master.allocator.revocation.holds import Unit
from master.allocator.revocation.large_work import Waiting
from master.allocator.revocation.needs import Bundle
from master.allocator.roles import Contender, Roster

# A complete unit is offered again at this interval while it is declined.
_REPEAT_S: Final = 1.0


class DueOffers:
    """What the next cycle must offer because of holds.

    Attributes:
        ready: The frameworks whose gang or large task is complete, with each of its agents.
        backfill: The unmet needs with a time limit, while there is a hold for large work.
        with_gangs: The frameworks and roles with a waiting gang, which need their offers at once.
    """

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self.ready: list[tuple[Contender, str]] = []
        self.backfill: dict[Contender, list[Bundle]] = {}
        self.with_gangs: set[tuple[str, str]] = set()
        self._offered_s: dict[tuple[str, str], float] = {}

    def update(
        self, waiting: Waiting, units: Iterable[Unit], now_s: float, *, can_backfill: bool
    ) -> None:
        """Recompute the attributes at the start of a cycle."""
        self.with_gangs = {
            (one.framework_id, one.role)
            for one, bundles in waiting.items()
            if any(bundle.gang and count > 1 for bundle, count in bundles.items())
        }
        self.backfill = {
            one: limited
            for one, bundles in (waiting.items() if can_backfill else ())
            if (limited := [bundle for bundle in bundles if bundle.max_task_s is not None])
        }
        self.ready, before, self._offered_s = [], self._offered_s, {}
        for unit in units:
            key = unit.holds[0].framework_id, unit.holds[0].role
            if unit.ready and (owner := self._roster.contender(*key)) is not None:
                offered_s = before.get(key, -math.inf)
                if now_s >= offered_s + _REPEAT_S:
                    offered_s = now_s
                    self.ready += [(owner, hold.agent_id) for hold in unit.holds]
                self._offered_s[key] = offered_s

    def deadlines_s(self) -> Iterator[float]:
        """Yield the times at which complete units are offered again."""
        return (offered_s + _REPEAT_S for offered_s in self._offered_s.values())
