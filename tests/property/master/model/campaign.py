"""A batch of histories of one kind: played, counted, and minimized on failure."""

from __future__ import annotations

import os
import random
from collections import Counter
from typing import Final

from hypothesis import settings

from tests.property.master.model import history as histories
from tests.property.master.model.leaders import LeaderRun

STEPS: Final = 500
PARTS: Final = 5
# Minimum number of histories that reliably reach every situation that the tests expect.
ENOUGH: Final = 100


class Campaign:
    """A batch of histories, or the single one that the environment variable `variable` selects."""

    def __init__(self, kind: type[LeaderRun], variable: str) -> None:
        profile = settings()
        self.histories = max(profile.max_examples, ENOUGH)
        # The situations that the histories reached.
        self.met: Counter[str] = Counter()
        self._played: set[tuple[int, int]] = set()
        self._kind = kind
        self._variable = variable
        self._first = 0 if profile.derandomize else random.SystemRandom().randrange(10**9)
        self._one = os.environ.get(variable, "")

    def play_part(self, part: int) -> None:
        """Play every PARTS-th history, starting at `part`, or only the requested one."""
        if self._one:
            seed, _, steps = self._one.partition(":")
            self._play(int(seed), int(steps or STEPS))
            return
        for number in range(part, self.histories, PARTS):
            self._play(self._first + number, STEPS)

    def play_rest(self) -> None:
        """Play the histories that no test has played in this process."""
        for number in range(self.histories):
            self._play(self._first + number, STEPS)

    def _play(self, seed: int, steps: int) -> None:
        if (seed, steps) in self._played:
            return
        numbers = histories.history(seed, steps)
        run = self._kind(seed)
        try:
            histories.play(seed, numbers, run)
        except Exception as error:
            fewer = histories.shortened(seed, numbers, tries=200, kind=self._kind)
            story = histories.describe_history(seed, fewer, self._kind)[-15_000:]
            again = f"{self._variable}={seed}:{steps} repeats it; in {len(fewer)} steps:"
            raise AssertionError(f"{error}\n{again}\n{story}") from error
        self.met.update(run.counters)
        self.met.update(run.cluster.counters)
        self._played.add((seed, steps))
