"""The exponentially weighted mean of what each user has held in each role.

With a half-life of one day, a user who has held 100 CPUs for a long time has a mean of 100. A day
after the tasks end, the mean is 50. Amounts are in thousandths, and times are monotonic.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

# A role and a user.
type Owner = tuple[str, str]

MAX_OWNERS: Final = 2000
# An idle user's average is discarded once it falls below this fraction of the cluster.
MIN_SHARE: Final = 1e-6


class UsageMeans:
    """The moving average of resource usage for each (role, user) pair.

    `sample` is cheap, because it visits only the users that hold resources. `fold` merges the
    samples into `means`. It visits all users, and can be called less often.
    """

    def __init__(self, half_life_s: float) -> None:
        self.half_life_s = half_life_s
        self.means: dict[Owner, dict[str, float]] = {}
        # The result of `rounded` that the allocator was last sent.
        self.published: dict[Owner, dict[str, int]] = {}
        self.folded_s = self._sampled_s = 0.0
        # The usage in resource-seconds since the last call of `fold`.
        self._recent: dict[Owner, dict[str, float]] = {}

    def start(self, means: Mapping[Owner, Mapping[str, float]], age_s: float, now_s: float) -> None:
        """Initialize from stored averages, decaying them by their age `age_s`."""
        kept = self._kept(age_s)
        self.means = {
            owner: {name: kept * milli for name, milli in amounts.items()}
            for owner, amounts in means.items()
        }
        self.folded_s = self._sampled_s = now_s

    def sample(self, held: Mapping[Owner, Mapping[str, int]], now_s: float) -> None:
        """Record `held` as each user's usage for the whole time since the previous sample."""
        # Only sum the samples here; `fold` later merges the sum into the moving averages. Samples
        # that are merged together decay alike, which is a small approximation.
        seconds, self._sampled_s = now_s - self._sampled_s, now_s
        for owner, amounts in held.items():
            recent = self._recent.setdefault(owner, {})
            for name, milli in amounts.items():
                recent[name] = recent.get(name, 0.0) + seconds * milli

    def fold(self, total: Mapping[str, int]) -> None:
        """Merge the recent samples into the averages, and drop entries that are negligible.

        `total` is the cluster's capacity.
        """
        seconds = self._sampled_s - self.folded_s
        if seconds <= 0:
            return
        kept, recent = self._kept(seconds), self._recent
        self.folded_s, self._recent = self._sampled_s, {}
        for amounts in self.means.values():
            for name in amounts:
                amounts[name] *= kept
        for owner, sums in recent.items():
            amounts = self.means.setdefault(owner, {})
            for name, milli_s in sums.items():
                amounts[name] = amounts.get(name, 0.0) + (1 - kept) * milli_s / seconds
        shares = {owner: _share(amounts, total) for owner, amounts in self.means.items()}
        owners = [each for each in shares if each in recent or shares[each] >= MIN_SHARE]
        owners.sort(key=lambda owner: (-shares[owner], owner))
        self.means = {owner: self.means[owner] for owner in owners[:MAX_OWNERS]}

    def rounded(self) -> dict[Owner, dict[str, int]]:
        """Return the non-zero averages in whole thousandths, the heaviest user first."""
        found = {
            owner: {name: whole for name, milli in amounts.items() if (whole := round(milli))}
            for owner, amounts in self.means.items()
        }
        return {owner: amounts for owner, amounts in found.items() if amounts}

    def _kept(self, seconds: float) -> float:
        return math.exp2(-max(0.0, seconds) / self.half_life_s)


def _share(amounts: Mapping[str, float], total: Mapping[str, int]) -> float:
    # Assume that the cluster has at least one unit of each resource. Past usage of a resource then
    # survives while all agents with that resource are away.
    return max(
        (milli / max(total.get(name, 0), 1000) for name, milli in amounts.items()), default=0
    )
