"""Speculative execution of slow tasks."""

from __future__ import annotations

from frameworks.common.speculation import AttemptProgress, max_speculative, quantile, stragglers
from frameworks.rdd.core.state import Attempt, Stage, State


class Speculator:
    """Periodically marks stragglers in `Stage.speculatable` for a second attempt."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._next_s = 0.0

    def schedule(self, now_s: float) -> float | None:
        """Check for stragglers if due; return the next check time, or None if idle or disabled."""
        state = self._state
        rules = state.rules
        if not rules.speculation or not state.tasks:
            return None
        if now_s < self._next_s:
            return self._next_s
        self._next_s = now_s + rules.speculation_interval_s
        for stage in state.stages.values():
            if stage.active and not stage.pending and stage.running:
                self._choose(stage, now_s)
        return self._next_s

    def _choose(self, stage: Stage, now_s: float) -> None:
        rules = self._state.rules
        done = len(stage.splits) - len(stage.unfinished)
        if done < rules.speculation_quantile * len(stage.splits) or not stage.durations:
            return
        running = sum(map(len, stage.running.values()))
        speculative = running - len(stage.running) + len(stage.speculatable)
        headroom = max_speculative(running, rules.speculation_share) - speculative
        single = [each[0] for each in stage.running.values() if len(each) == 1]
        paces = [
            _pace(each, stage, now_s)
            for each in single
            if not each.cancelled and each.index not in stage.speculatable
        ]
        finished_s = [took_s for _, took_s in stage.durations]
        threshold_s = max(
            rules.speculation_after_s, rules.speculation_multiplier * quantile(finished_s, 0.5)
        )
        for index in stragglers(paces, finished_s, threshold_s)[: max(0, headroom)]:
            stage.speculatable[index] = None
            self._state.queue(stage)


def _pace(attempt: Attempt, stage: Stage, now_s: float) -> AttemptProgress:
    """Estimate an attempt's progress from the median record count of finished tasks."""
    median = quantile(stage.records, 0.5) if stage.records else 0
    progress = min(1.0, attempt.elements / median) if median else 0.0
    return AttemptProgress(
        attempt.index, progress, now_s - attempt.began_s, now_s - max(attempt.progressed_s, 0.0)
    )
