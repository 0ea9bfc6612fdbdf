"""Key sampling for range-partitioned sorts."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from typing import Any, Final

# Keys sampled per range. Input partitions are oversampled threefold to handle skew.
SAMPLES_PER_RANGE: Final = 20


def pair_key(pair: Any) -> Any:
    return pair[0]


def single_partition(key: Any) -> int:
    return 0


def sample_keys(
    limit: int, keyfunc: Callable[[Any], Any] | None, split: int, pairs: Iterator[Any]
) -> tuple[int, list[Any]]:
    """Return a partition's size and a reservoir sample of at most `limit` sort keys."""
    rng = random.Random(split)
    sample: list[Any] = []
    count = 0
    for count, pair in enumerate(pairs, 1):
        if len(sample) < limit:
            sample.append(pair[0])
        # Twice as fast as randrange(count).
        elif (place := int(rng.random() * count)) < limit:
            sample[place] = pair[0]
    return count, sample if keyfunc is None else list(map(keyfunc, sample))
