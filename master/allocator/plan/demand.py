"""Estimate what frameworks want, from their declared needs and their answers to offers."""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum, auto
from itertools import count, takewhile
from typing import Final

from master.allocator.quantities import covers
from master.allocator.roles import Contender
from mesos_py.resources import Resources

# How long a decline or a commit counts as evidence.
EVIDENCE_S: Final = 30.0
# The allocator may reject a transaction's tasks to steer them to preferred agents. For each `Need`,
# it does so for at most this long in every period of EVIDENCE_S.
STEERING_S: Final = 2.0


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
    """The recent behaviour of a framework in one role, from which its demand is inferred.

    Attributes:
        idle: For each group in which the framework is idle, when to try another offer.
        task: The mean task size of the framework's last launch.
        launched: The number of tasks that the framework has launched.
        proven: The number of tasks launched on reclaimed resources. A higher count allows more to
            be reclaimed at once. `forget_proof` resets the count.
        lapsed_until_s: Nothing is reclaimed for the framework until this time, because it declined
            reclaimed resources.
        steered_s: By `Need` name, when the allocator began to reject launches in order to steer
            them to preferred agents. The oldest entry is first.
    """

    idle: dict[str, float] = field(default_factory=dict)
    task: Mapping[str, int] = field(default_factory=dict)
    committing_until_s: float = -math.inf
    launched: int = 0
    proven: int = 0
    lapsed_until_s: float = -math.inf
    steered_s: dict[str, float] = field(default_factory=dict)


class Demand:
    """The observed demand of all frameworks, which is kept when the plan changes."""

    def __init__(self) -> None:
        self._evidence: dict[Contender, Evidence] = {}
        self._polls: list[tuple[float, int, Contender, str]] = []
        self._numbers = count()

    def of(self, contender: Contender) -> Evidence:
        evidence = self._evidence.get(contender)
        if evidence is None:
            evidence = self._evidence[contender] = Evidence()
        return evidence

    def state(self, contender: Contender, group: str, now_s: float) -> State:
        """Classify a framework's demand in a group."""
        if contender.needs and (contender.contending or contender.watching):
            return State.STATED
        if contender.contending and not self.is_idle(contender, group):
            return State.HUNGRY
        if self.committing_until_s(contender) > now_s:
            return State.COMMITTING
        return State.IDLE if contender.contending else State.OFF

    def is_idle(self, contender: Contender, group: str) -> bool:
        """Return whether the framework did not use its last offer in a group."""
        return group in self._evidence.get(contender, _NO_EVIDENCE).idle

    def task_size(self, contender: Contender) -> Mapping[str, int]:
        """Return the size of the framework's recent tasks, which is empty if unknown."""
        return self._evidence.get(contender, _NO_EVIDENCE).task

    def committing_until_s(self, contender: Contender) -> float:
        """Return when the framework's last commit stops counting as demand."""
        return self._evidence.get(contender, _NO_EVIDENCE).committing_until_s

    def can_use(self, contender: Contender, resources: Resources) -> bool:
        """Return whether `resources` can fit one of the framework's tasks.

        The task size comes from a declared `Need` or, if there is none, from the last launch.
        """
        scalars = resources.plain.scalars
        if contender.needs:
            return any(covers(scalars, need.resources.scalars) for need in contender.needs)
        return covers(scalars, self.task_size(contender))

    def record_launch(
        self, contender: Contender, tasks: Sequence[Resources], *, is_proof: bool
    ) -> bool:
        """Record launched tasks. Return whether their size differs from the previous launch."""
        size = tasks[0].plain.scalars
        if tasks.count(tasks[0]) < len(tasks):
            sizes = [each.plain.scalars for each in tasks]
            # Rare resources, such as a GPU for one task, must not become a requirement.
            size = {
                name: sum(each[name] for each in sizes) // len(sizes)
                for name in size
                if all(name in each for each in sizes)
            }
        evidence = self.of(contender)
        evidence.launched += len(tasks)
        evidence.proven += len(tasks) if is_proof else 0
        changed, evidence.task = evidence.task != size, size
        return changed

    def record_use(self, contender: Contender, group: str) -> bool:
        """Record that an offer was used up. Return whether the framework was idle."""
        return self.of(contender).idle.pop(group, None) is not None

    def record_decline(self, contender: Contender, group: str, poll_s: float) -> bool:
        """Record that an offer was not used up. Return whether the framework was hungry."""
        idle = self.of(contender).idle
        before, idle[group] = idle.get(group), poll_s
        if before is None or before == math.inf:
            heapq.heappush(self._polls, (poll_s, next(self._numbers), contender, group))
        if len(self._polls) > 1000 + 4 * len(self._evidence):
            latest = {entry[2:]: entry for entry in self._polls if self.is_idle(*entry[2:])}
            self._polls = sorted(latest.values())
        return before is None

    def record_commit(self, contender: Contender, now_s: float) -> bool:
        """Record a transaction. Return whether the framework had not committed recently."""
        evidence = self.of(contender)
        before, evidence.committing_until_s = evidence.committing_until_s, now_s + EVIDENCE_S
        return before <= now_s

    def steer(self, contender: Contender, need_name: str, now_s: float) -> bool:
        """Record a launch that bypasses a preferred agent. Return whether to reject the launch."""
        began = self.of(contender).steered_s
        for name in list(takewhile(lambda each: began[each] + EVIDENCE_S <= now_s, began)):
            del began[name]
        return now_s < began.setdefault(need_name, now_s) + STEERING_S

    def revive(self, contender: Contender) -> bool:
        """Forget a framework's declines. Return whether there were any."""
        idle = self._evidence.get(contender, _NO_EVIDENCE).idle
        was_idle = bool(idle)
        idle.clear()
        return was_idle

    def forget_proof(self, contender: Contender) -> None:
        """Reset `Evidence.proven`, so that the next reclaim for a framework starts small."""
        if contender in self._evidence:
            self._evidence[contender].proven = 0

    def forget(self, contender: Contender) -> None:
        self._evidence.pop(contender, None)

    def due_polls(self, now_s: float) -> Iterator[tuple[Contender, str]]:
        """Yield each idle framework and group once, when its last decline has become too old.

        Many frameworks never revive offers. In a full cluster they could otherwise never show that
        they have work again.
        """
        while self._polls and self._polls[0][0] <= now_s:
            _, number, contender, group = heapq.heappop(self._polls)
            idle = self._evidence.get(contender, _NO_EVIDENCE).idle
            poll_s = idle.get(group, math.inf)
            if poll_s <= now_s:
                idle[group] = math.inf
                yield contender, group
            elif poll_s < math.inf:
                heapq.heappush(self._polls, (poll_s, number, contender, group))


_NO_EVIDENCE: Final = Evidence()
