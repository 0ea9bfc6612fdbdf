"""A generator of scenarios from a seed.

Scenarios have few tasks and long durations, because the cost of a run depends only on the number
of its events. Each theme makes the situations of some rules likely. A seed must keep its scenario,
because regression tests name seeds, so further themes get a range of seeds of their own.
"""

import random

from tests.kit.sharing.feature_themes import FeatureThemes
from tests.kit.sharing.lab_themes import LabThemes
from tests.kit.sharing.queue_themes import QueueThemes
from tests.kit.sharing.themes import Themes

_RANGE = 500_000
_KINDS = (Themes, FeatureThemes, LabThemes, QueueThemes)
FIRST_SEEDS = range(0, len(_KINDS) * _RANGE, _RANGE)
# How many seeds of each range CI runs.
QUICK_COUNTS = (54, 50, 20, 88)
# The seeds of CI alternate between the ranges, so that a mutation of the allocator fails early.
QUICK_SEEDS = sorted(
    (
        first + n
        for first, count in zip(FIRST_SEEDS, QUICK_COUNTS, strict=True)
        for n in range(count)
    ),
    key=lambda seed: seed % _RANGE,
)
_FRESH_COUNT = 600 // len(_KINDS)


def fresh_seeds(choice):
    """Return seeds of all ranges, above those of the tests. `choice` determines which."""
    offset = random.Random(choice).randrange(10_000, _RANGE - _FRESH_COUNT)
    return [first + offset + n for first in FIRST_SEEDS for n in range(_FRESH_COUNT)]


def generate(seed):
    """Return the scenario of a seed."""
    kind = _KINDS[min(len(_KINDS) - 1, seed // _RANGE)]
    themes = kind(random.Random(seed)).cycle()
    return themes[seed % len(themes)]()
