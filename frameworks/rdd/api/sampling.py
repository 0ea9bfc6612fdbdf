"""Samples.  Each partition has its own source of chance, made of the seed and its number: what
is computed again comes out the same.  For a given seed the elements are those that PySpark picks.
"""

from __future__ import annotations

import math
import random
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise
from numbers import Integral
from typing import TYPE_CHECKING, Any, Final, TypeVar

from frameworks.rdd.api.sorting import Sorting

if TYPE_CHECKING:
    from frameworks.rdd.api.rdd import RDD

T = TypeVar("T")

# Leaves room for oversampling by ten standard deviations.
_MOST: Final = sys.maxsize - int(10 * math.sqrt(sys.maxsize))

# From this mean on, PySpark draws Poisson counts from exponential waiting times.
_MEAN: Final = 20.0


class Sampling(Sorting[T]):
    def sample(self, withReplacement: bool, fraction: float, seed: int | None = None) -> RDD[T]:
        """Return a random sample that includes each element with probability `fraction`.

        With replacement, `fraction` is the expected number of copies of each element. Raises
        ValueError if it is negative.
        """
        if not fraction >= 0:
            raise ValueError("Fraction must be nonnegative.")
        return self._mapped(partial(_sample, withReplacement, fraction, _seed(seed)), True)

    def randomSplit(self, weights: Sequence[float], seed: int | None = None) -> list[RDD[T]]:
        """Randomly split the elements into RDDs with sizes proportional to `weights`.

        Raises ValueError if a weight is negative or all are zero.
        """
        if not all(weight >= 0 for weight in weights):
            raise ValueError("Weights must be nonnegative")
        total = float(sum(weights))
        if not total > 0:
            raise ValueError("Sum of weights must be positive")
        bounds = [sum(weights[:i]) / total for i in range(len(weights))]
        seed = _seed(seed)
        return [
            self._mapped(partial(_between, low, high, seed), True)
            for low, high in pairwise([*bounds, 1.0])
        ]

    def takeSample(self, withReplacement: bool, num: int, seed: int | None = None) -> list[T]:
        """Return `num` random elements. Without replacement, a smaller RDD is returned whole.

        Raises ValueError if `num` is negative or too large.
        """
        if num < 0:
            raise ValueError("Sample size cannot be negative.")
        if num > _MOST:
            raise ValueError(f"Sample size cannot be greater than {_MOST}.")
        count = self.count() if num else 0
        if not count:
            return []
        chance = random.Random(seed)
        if not withReplacement and num >= count:
            found = self.collect()
        else:
            fraction = _fraction(num, count, withReplacement)
            found = self.sample(withReplacement, fraction, seed).collect()
            while len(found) < num:
                again = chance.randint(0, sys.maxsize)
                found = self.sample(withReplacement, fraction, again).collect()
        chance.shuffle(found)
        return found[:num]

    def sampleByKey(
        self, withReplacement: bool, fractions: Mapping[Any, float], seed: int | None = None
    ) -> RDD[Any]:
        """Sample pairs with a separate fraction per key. `fractions` must contain every key."""
        for fraction in fractions.values():
            assert fraction >= 0.0, f"Negative fraction value: {fraction}"
        function = partial(_sample_by_key, withReplacement, dict(fractions), _seed(seed))
        return self._mapped(function, True)


def _seed(given: int | None) -> int:
    return random.randrange(2**32) if given is None else given


def _fraction(num: int, total: int, replacement: bool) -> float:
    """Return a sampling rate that yields at least `num` of `total` with probability 99.99%.

    Without replacement the sample size is binomial, and the margin is the Chernoff bound. With
    replacement it is Poisson, and the margin is a number of standard deviations.
    """
    fraction = num / total
    if replacement:
        deviations = 9 if num < 12 else 5
        return fraction + deviations * math.sqrt(fraction / total)
    gamma = -math.log(0.00005) / total
    return min(1.0, fraction + gamma + math.sqrt(gamma * gamma + 2 * gamma * fraction))


def _chance(seed: object, split: int) -> random.Random:
    """Create the generator in the state that PySpark's has for this seed and partition."""
    chance = random.Random(int(seed) ^ split if isinstance(seed, Integral) else f"{seed}/{split}")
    for _ in range(10):
        chance.randrange(2)
    return chance


def _sample(
    replacement: bool, fraction: float, seed: int, split: int, elements: Iterator[Any]
) -> Iterator[Any]:
    chance = _chance(seed, split)
    for each in elements:
        if replacement:
            for _ in range(poisson(chance, fraction)):
                yield each
        elif chance.random() < fraction:
            yield each


def _between(
    low: float, high: float, seed: int, split: int, elements: Iterator[Any]
) -> Iterator[Any]:
    chance = _chance(seed, split)
    for each in elements:
        if low <= chance.random() < high:
            yield each


def _sample_by_key(
    replacement: bool,
    fractions: Mapping[Any, float],
    seed: int,
    split: int,
    pairs: Iterator[Any],
) -> Iterator[Any]:
    chance = _chance(seed, split)
    for pair in map(_as_tuple, pairs):
        fraction = fractions[pair[0]]
        if replacement:
            for _ in range(poisson(chance, fraction)):
                yield pair
        elif chance.random() < fraction:
            yield pair


def _as_tuple(row: Any) -> Any:
    return tuple(row) if isinstance(row, list) else row


def poisson(chance: random.Random, mean: float) -> int:
    """Draw from a Poisson distribution."""
    count = 0
    if mean >= _MEAN:
        elapsed = 0.0
        while (elapsed := elapsed + chance.expovariate(mean)) < 1:
            count += 1
        return count
    floor, product = math.exp(-mean), chance.random()
    while product > floor:
        count += 1
        product *= chance.random()
    return count
