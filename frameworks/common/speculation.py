"""Straggler detection for speculative execution (LATE: Zaharia et al., OSDI 2008).

LATE duplicates the attempts expected to finish last if a new attempt is likely to finish sooner. It
assumes a constant progress rate, so it misses an attempt that hangs near its end. An attempt
therefore also counts as stuck once it has made no progress for the median task duration and has run
for twice that duration.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

# An attempt is slow if its progress rate is at or below this quantile of all rates.
SLOW_QUANTILE: Final = 0.25
# An agent is slow if its median task duration exceeds that of other agents by this factor.
SLOW_AGENT_FACTOR: Final = 2.0
# Progress mostly measures input read, so an attempt that reports 100% may still have work left.
MAX_PROGRESS: Final = 0.9
# A stalled attempt counts as stuck after running for this multiple of the median duration.
STUCK_FACTOR: Final = 2.0


@dataclass(frozen=True, slots=True)
class AttemptProgress:
    """An attempt's `progress` (0 to 1) after `ran_s` seconds, unchanged for the last `still_s`."""

    task: int
    progress: float
    ran_s: float
    still_s: float = 0.0

    @property
    def rate(self) -> float:
        return self.progress / self.ran_s if self.ran_s > 0 else math.inf

    @property
    def left_s(self) -> float:
        """The estimated seconds to completion; infinite if there has been no progress."""
        progress = min(self.progress, MAX_PROGRESS)
        return (1 - progress) / progress * self.ran_s if progress > 0 else math.inf


def stragglers(
    attempts: Sequence[AttemptProgress], finished_s: Sequence[float], after_s: float
) -> list[int]:
    """Return the tasks that should get a speculative attempt, stuck tasks first.

    Args:
        attempts: Progress of the tasks that have exactly one running attempt.
        finished_s: Durations of finished sibling tasks. If empty, no task is returned.
        after_s: Minimum run time before an attempt is considered.
    """
    if not finished_s:
        return []
    typical_s = quantile(finished_s, 0.5)
    rates = [attempt.rate for attempt in attempts] + [
        1 / max(took_s, 1e-3) for took_s in finished_s
    ]
    slow = quantile(rates, SLOW_QUANTILE)
    # Progress rates are unreliable early in an attempt.
    early_s = max(after_s, typical_s / 2)
    stuck_s = max(after_s, typical_s)
    found: list[tuple[float, float, int]] = []
    for attempt in attempts:
        if attempt.still_s >= stuck_s and attempt.ran_s >= STUCK_FACTOR * typical_s:
            found.append((-math.inf, -attempt.still_s, attempt.task))
        elif attempt.progress == 0 or attempt.ran_s < early_s:
            continue
        elif attempt.rate <= slow and attempt.left_s > typical_s:
            found.append((-attempt.left_s, -attempt.ran_s, attempt.task))
    return [task for _left_s, _time_s, task in sorted(found)]


def max_speculative(running: int, share: float) -> int:
    """Return the limit on speculative attempts: `share` of `running`, and at least one."""
    return max(1, math.floor(running * share))


def slow_agents(finished: Iterable[tuple[str, float]]) -> set[str]:
    """Return the agents too slow for speculation, given (agent, seconds) of finished tasks."""
    by_agent: dict[str, list[float]] = {}
    for agent_id, took_s in finished:
        by_agent.setdefault(agent_id, []).append(took_s)
    if len(by_agent) < 2:
        return set()
    typical = {agent_id: quantile(times, 0.5) for agent_id, times in by_agent.items()}
    middle = quantile(list(typical.values()), 0.5)
    return {agent_id for agent_id, took_s in typical.items() if took_s > SLOW_AGENT_FACTOR * middle}


def quantile(values: Sequence[float], share: float) -> float:
    """Return the `share` quantile of the non-empty `values`, without interpolation."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, math.floor(share * len(ordered)))]
