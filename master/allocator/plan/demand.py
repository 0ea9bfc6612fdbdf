"""Estimate what frameworks want, from their declared needs and their answers to offers."""

from __future__ import annotations

import copy
import heapq
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum, auto
from typing import Final

from master.allocator.plan.book import Pair
from master.allocator.revocation.needs import Bundle
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow
from mesos_py.resources import Resources

# A framework that uses this part of an offer probably wants more.
HUNGRY_USE: Final = 0.9
# How long a decline or a commit counts as evidence.
EVIDENCE_S: Final = 30.0


class State(StrEnum):
    """What a framework wants in one role and group."""

    # Suppressed or disconnected: it wants what it holds.
    OFF = auto()
    # It has declared needs, and wants those.
    STATED = auto()
    # It used its last offer, or has had none: it wants everything.
    HUNGRY = auto()
    # It did not use its last offer: it wants what it holds.
    IDLE = auto()
    # It recently committed a transaction: it wants everything, but cannot reclaim.
    COMMITTING = auto()


@dataclass(slots=True)
class Evidence:
    """The recent behaviour of a framework in one role.

    Attributes:
        idle: By group, when an idle framework is next polled with an offer.
        task: The mean size of the tasks of its last launch.
    """

    idle: dict[str, float] = field(default_factory=dict)
    task: Mapping[str, int] = field(default_factory=dict)
    committing_until_s: float = -math.inf


class Demand:
    """The demand of all frameworks. It does not depend on the plan, and survives plan changes.

    Attributes:
        stated: The declared needs, met or not, by framework and role.
        lacking: The unmet bundles of the frameworks that can receive resources.
        waiting: The same without counting their offers, which may be of no use to them.
    """

    def __init__(self) -> None:
        self._evidence: dict[Pair, Evidence] = {}
        self.stated: dict[Pair, Mapping[Bundle, int]] = {}
        self.lacking: Mapping[Contender, Mapping[Bundle, int]] = {}
        self.waiting: Mapping[Contender, Mapping[Bundle, int]] = {}
        self._polls: list[tuple[float, Pair, str]] = []

    def with_lacking(self, lacking: Mapping[Contender, Mapping[Bundle, int]]) -> Demand:
        """Return a read-only view of this demand with other unmet needs."""
        made = copy.copy(self)
        made.lacking = lacking
        return made

    def state(self, contender: Contender, group: str, now_s: float) -> State:
        """Classify a framework's demand in a group."""
        pair = contender.framework_id, contender.role
        if pair in self.stated and (contender.contending or contender.watching):
            return State.STATED
        evidence = self._evidence.get(pair)
        if contender.contending and (evidence is None or group not in evidence.idle):
            return State.HUNGRY
        if evidence is not None and evidence.committing_until_s > now_s:
            return State.COMMITTING
        return State.IDLE if contender.contending else State.OFF

    def is_idle(self, contender: Contender, group: str) -> bool:
        """Return whether the framework did not use its last offer in a group."""
        evidence = self._evidence.get((contender.framework_id, contender.role))
        return evidence is not None and group in evidence.idle

    def task_size(self, contender: Contender) -> Mapping[str, int]:
        """Return the size of the framework's recent tasks, which is empty if unknown."""
        evidence = self._evidence.get((contender.framework_id, contender.role))
        return evidence.task if evidence is not None else {}

    def committing_until_s(self, contender: Contender) -> float:
        """Return when the framework's last commit stops counting as demand."""
        return self._evidence[contender.framework_id, contender.role].committing_until_s

    def can_use(self, contender: Contender, agent: AgentRow, resources: Resources) -> bool:
        """Return whether the resources fit an unmet need or, without needs, a recent task."""
        plain = resources.plain
        if lacking := self.lacking.get(contender):
            return any(plain.contains(one.resources) and one.allows(agent) for one in lacking)
        for name, milli in self.task_size(contender).items():
            if plain.scalars.get(name, 0) < milli:
                return False
        return True

    def record_launch(self, pair: Pair, tasks: Sequence[Resources]) -> bool:
        """Record the size of launched tasks. Return whether it has changed."""
        size = tasks[0].plain.scalars
        if len(tasks) > 1 and any(each != tasks[0] for each in tasks):
            sizes = [each.plain.scalars for each in tasks]
            # Rare resources, such as a GPU for one task, must not become a requirement.
            size = {
                name: sum(each[name] for each in sizes) // len(sizes)
                for name in size
                if all(name in each for each in sizes)
            }
        evidence = self._of(pair)
        changed, evidence.task = evidence.task != size, size
        return changed

    def record_use(self, pair: Pair, group: str) -> bool:
        """Record that an offer was used up. Return whether the framework was idle."""
        return self._of(pair).idle.pop(group, None) is not None

    def record_decline(self, pair: Pair, group: str, poll_s: float) -> bool:
        """Record that an offer was not used up. Return whether the framework was hungry."""
        idle = self._of(pair).idle
        before = idle.get(group)
        idle[group] = poll_s
        if before is None or before == math.inf:
            heapq.heappush(self._polls, (poll_s, pair, group))
            if len(self._polls) > 1000 + 4 * len(self._evidence):
                self._compact()
        return before is None

    def record_commit(self, pair: Pair, now_s: float) -> bool:
        """Record a transaction. Return whether the framework had not committed recently."""
        evidence = self._of(pair)
        before, evidence.committing_until_s = evidence.committing_until_s, now_s + EVIDENCE_S
        return before <= now_s

    def revive(self, pair: Pair) -> bool:
        """Forget a framework's declines. Return whether there were any."""
        evidence = self._evidence.get(pair)
        if evidence is None or not evidence.idle:
            return False
        evidence.idle.clear()
        return True

    def forget(self, pair: Pair) -> None:
        self._evidence.pop(pair, None)
        self.stated.pop(pair, None)

    def due_polls(self, now_s: float) -> Iterator[tuple[Pair, str]]:
        """Yield each idle framework and group once, when its last decline has become too old.

        Many frameworks never revive offers. In a full cluster they could otherwise never show that
        they have work again.
        """
        while self._polls and self._polls[0][0] <= now_s:
            _, pair, group = heapq.heappop(self._polls)
            evidence = self._evidence.get(pair)
            poll_s = evidence.idle.get(group, math.inf) if evidence is not None else math.inf
            if evidence is not None and poll_s <= now_s:
                evidence.idle[group] = math.inf
                yield pair, group
            elif poll_s < math.inf:
                heapq.heappush(self._polls, (poll_s, pair, group))

    def _compact(self) -> None:
        self._polls = [
            (poll_s, pair, group)
            for pair, evidence in self._evidence.items()
            for group, poll_s in evidence.idle.items()
            if poll_s < math.inf
        ]
        heapq.heapify(self._polls)

    def _of(self, pair: Pair) -> Evidence:
        evidence = self._evidence.get(pair)
        if evidence is None:
            evidence = self._evidence[pair] = Evidence()
        return evidence
