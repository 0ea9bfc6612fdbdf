"""Keep what a framework's task has just freed for its next task, while it is within its share.

Offers and transactions race for freed resources. A framework that lost the race would have the
winner's new task revoked a moment later, and again each time that one of its own tasks ends.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from typing import Final

from master.allocator.revocation.holds import Hold, Holds
from master.allocator.revocation.large_work import Policy, Waiting
from master.allocator.revocation.needs import Bundle, allocated
from master.allocator.revocation.quantities import Quantities, add, covers, subtract
from master.allocator.roles import Contender
from mesos_py.allocation import ClusterView

# Long enough for a scheduler to see the change and commit a transaction, even after a retry.
KEEP_S: Final = 3.0


class Replacements:
    """A tracker of what each framework with needs has released."""

    def __init__(self, holds: Holds, can_host: Callable[[Contender, Bundle, str], bool]) -> None:
        self._holds = holds
        self._can_host = can_host
        self._allocated: dict[Contender, Quantities] = {}

    def released(
        self, view: ClusterView, contenders: Collection[Contender]
    ) -> dict[Contender, Quantities]:
        """Return how much less each framework holds than at the last call."""
        before = self._allocated
        self._allocated = {}
        for one in contenders:
            # A cycle reports a record that cannot be read.
            with suppress(Exception):
                self._allocated[one] = dict(allocated(view, one))
        found = {one: subtract(before.get(one, {}), now) for one, now in self._allocated.items()}
        return {one: amounts for one, amounts in found.items() if amounts}

    def holds(
        self,
        view: ClusterView,
        now_s: float,
        released: Mapping[Contender, Quantities],
        waiting: Waiting,
        agent_ids: Collection[str],
        policy: Policy,
    ) -> Iterator[Hold]:
        """Yield brief holds on the changed agents. The caller must add each before the next."""
        for contender, amounts in released.items():
            bundles = dict(waiting.get(contender, {}))
            owed = policy.replaceable(contender, bundles) if bundles else {}
            left = {name: min(milli, owed.get(name, 0)) for name, milli in amounts.items()}
            for agent_id in agent_ids:
                if not any(covers(left, bundle.resources.scalars) for bundle in bundles):
                    break
                if kept := self._fill(view, contender, agent_id, bundles, left):
                    pair = contender.framework_id, contender.role
                    yield Hold(
                        *pair, agent_id, kept, until_s=now_s + KEEP_S, freed=True, brief=True
                    )

    def _fill(
        self,
        view: ClusterView,
        contender: Contender,
        agent_id: str,
        bundles: dict[Bundle, int],
        left: dict[str, int],
    ) -> list[Bundle]:
        """Take the bundles that fit on an agent out of `bundles` and `left`."""
        is_held = any(h.is_for(contender) and not h.brief for h in self._holds.on(agent_id))
        unit = hold.unit if (hold := self._holds.waiting.get(agent_id)) is not None else None
        if is_held or (unit is not None and (unit.is_turn or unit.is_entitled)):
            return []
        free = subtract(view.free(agent_id).scalars, self._holds.total_held(agent_id))
        kept = []
        for bundle in list(bundles):
            size = bundle.resources.scalars
            while bundles[bundle] and covers(free, size) and covers(left, size):
                if not self._can_host(contender, bundle, agent_id):
                    break
                kept.append(bundle)
                bundles[bundle] -= 1
                add(free, size, -1)
                add(left, size, -1)
        return kept
