"""CPU loans: a long task is slowed, so that a short task can start on a full agent.

The protocol and the public API call a loan a *pause*. The master, the agent and the simulator share
the arithmetic in this module.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from mesos_py.errors import shortened
from mesos_py.v1.types_pb2 import TaskPause

# A task lends its CPUs for at most MAX_LENT_S within any period of PERIOD_S.
PERIOD_S: Final = 3600.0
MAX_LENT_S: Final = PERIOD_S / 5
# A borrower gets four fifths of the lent CPUs, so the same work takes this many times as long.
BORROWER_SLOWDOWN: Final = 5 / 4
_MAX_SECONDS: Final = 1e10

# The start and the end of a loan.
type Span = tuple[float, float]


def longest_loan_s(recent: Sequence[Span], now_s: float) -> float:
    """Return how long a loan may last that starts at `now_s`. `recent` is sorted by time."""
    # Every period must contain `needed_s` without a loan. Going back from now, find the moment by
    # which the gaps between loans add up to that. The loan must end one period after that moment.
    needed_s, edge_s = PERIOD_S - MAX_LENT_S, now_s
    for start_s, end_s in reversed(recent):
        if edge_s - end_s >= needed_s:
            break
        needed_s, edge_s = needed_s - (edge_s - end_s), start_s
    return max(0.0, edge_s - needed_s + PERIOD_S - now_s)


def ceded_cpus[K](debt: int, lenders: Mapping[K, int], borrowers: Mapping[K, int]) -> dict[K, int]:
    """Return how many of their milli-CPUs the tasks of an overcommitted agent do without.

    For example, a task with 4 CPUs lends 1 CPU. The lender cedes 0.8 CPUs and the borrower 0.2, so
    the two tasks together weigh as much as the lender did alone.

    Args:
        debt: The milli-CPUs by which the agent's tasks exceed the agent.
        lenders: The milli-CPUs of each lending task.
        borrowers: The milli-CPUs of each short task, with the newest task first.
    """
    offered = sum(lenders.values())
    if (left := min(debt, offered)) <= 0:
        return {}
    ceded = {key: 4 * left * milli // (5 * offered) for key, milli in lenders.items()}
    for key, milli in borrowers.items():
        if left > 0:
            ceded[key], left = -(-min(left, milli) // 5), left - milli
    return ceded


@dataclass(slots=True)
class Loans:
    """The current and past loans of one task. Times are on the monotonic clock.

    Attributes:
        ended_s: The total length of the loans that have ended.
        since_s: When the current loan began, or None if the task is not lending.
        until_s: When the current loan ends at the latest.
        message: For whom the task is lending.
        recent: The ended loans that can still count against MAX_LENT_S.
    """

    ended_s: float = 0.0
    since_s: float | None = None
    until_s: float = math.inf
    message: str = ""
    recent: tuple[Span, ...] = ()

    @property
    def is_active(self) -> bool:
        return self.since_s is not None

    def current_s(self, now_s: float) -> float:
        """Return the length of the current loan so far, or 0."""
        if self.since_s is None:
            return 0.0
        return max(0.0, min(now_s, self.until_s) - self.since_s)

    def total_s(self, now_s: float) -> float:
        """Return the length of all loans until `now_s`."""
        return self.ended_s + self.current_s(now_s)

    def begin(self, now_s: float, until_s: float, message: str = "") -> None:
        """Begin a loan, or move the end of the current loan."""
        self.since_s = now_s if self.since_s is None else self.since_s
        self.until_s, self.message = until_s, shortened(message) or self.message

    def end(self, now_s: float) -> None:
        """End the current loan, if there is one."""
        if self.since_s is not None:
            spans = (*self.recent, (self.since_s, self.since_s + self.current_s(now_s)))
            self.recent = tuple(each for each in spans if each[1] > now_s - PERIOD_S)
            self.ended_s = self.total_s(now_s)
            self.since_s, self.until_s, self.message = None, math.inf, ""

    def describe(self, now_s: float) -> TaskPause:
        """Describe the loans for schedulers and operators."""
        now_s = now_s if self.since_s is None else max(now_s, self.since_s)
        found = TaskPause(paused=self.is_active, total_seconds=self.total_s(now_s))
        if self.is_active:
            found.current_seconds = self.current_s(now_s)
            found.left_seconds = max(0.0, self.until_s - now_s)
            found.message = self.message
        return found

    def report(self, now_s: float) -> TaskPause:
        """Describe the loans for a new leader, which also needs the recent loans."""
        found = self.describe(now_s)
        found.recent_seconds_ago.extend(now_s - at_s for span in self.recent for at_s in span)
        return found

    @classmethod
    def from_report(cls, report: TaskPause, now_s: float) -> Loans:
        """Read the result of `report`. Numbers that are out of range are clamped."""
        times = sorted(now_s - _clamped(each) for each in report.recent_seconds_ago)
        recent = tuple(zip(times[::2], times[1::2], strict=False))
        found = cls(_clamped(report.total_seconds), recent=recent)
        if report.paused and (left_s := _clamped(report.left_seconds, PERIOD_S)):
            current_s = _clamped(report.current_seconds)
            found.ended_s = max(0.0, found.ended_s - current_s)
            found.begin(now_s - current_s, now_s + left_s, report.message)
        return found


def _clamped(seconds: float, most: float = _MAX_SECONDS) -> float:
    return 0.0 if math.isnan(seconds) else min(max(0.0, seconds), most)
