"""Random sampling that selects the same elements as PySpark for a given seed.

Each partition has its own seeded generator, so recomputing it gives the same sample.
"""

from __future__ import annotations

import math
import random
import sys
from collections.abc import Iterator, Mapping
from numbers import Integral
from typing import Any, Final

# Leaves room for oversampling by ten standard deviations.
MAX_SAMPLE_SIZE: Final = sys.maxsize - int(10 * math.sqrt(sys.maxsize))

# From this mean on, PySpark draws Poisson counts from exponential waiting times.
_LARGE_MEAN: Final = 20.0


def resolve_seed(given: int | None) -> int:
    return random.randrange(2**32) if given is None else given


def fraction_for_size(num: int, total: int, replacement: bool) -> float:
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


def _partition_rng(seed: object, split: int) -> random.Random:
    """Create the generator in the state that PySpark's has for this seed and partition."""
    rng = random.Random(int(seed) ^ split if isinstance(seed, Integral) else f"{seed}/{split}")
    for _ in range(10):
        rng.randrange(2)
    return rng


def sample(
    replacement: bool, fraction: float, seed: int, split: int, elements: Iterator[Any]
) -> Iterator[Any]:
    rng = _partition_rng(seed, split)
    for each in elements:
        if replacement:
            for _ in range(poisson(rng, fraction)):
                yield each
        elif rng.random() < fraction:
            yield each


def sample_range(
    low: float, high: float, seed: int, split: int, elements: Iterator[Any]
) -> Iterator[Any]:
    rng = _partition_rng(seed, split)
    for each in elements:
        if low <= rng.random() < high:
            yield each


def sample_by_key(
    replacement: bool,
    fractions: Mapping[Any, float],
    seed: int,
    split: int,
    pairs: Iterator[Any],
) -> Iterator[Any]:
    rng = _partition_rng(seed, split)
    for pair in map(_as_tuple, pairs):
        fraction = fractions[pair[0]]
        if replacement:
            for _ in range(poisson(rng, fraction)):
                yield pair
        elif rng.random() < fraction:
            yield pair


def _as_tuple(row: Any) -> Any:
    return tuple(row) if isinstance(row, list) else row


def poisson(rng: random.Random, mean: float) -> int:
    """Draw from a Poisson distribution."""
    count = 0
    if mean >= _LARGE_MEAN:
        elapsed = 0.0
        while (elapsed := elapsed + rng.expovariate(mean)) < 1:
            count += 1
        return count
    floor, product = math.exp(-mean), rng.random()
    while product > floor:
        count += 1
        product *= rng.random()
    return count
