"""A generator of scenarios from a seed.

Scenarios have few tasks and long durations, because the cost of a run depends only on the number
of its events. Each theme makes the situations of some rules likely. A seed must keep its scenario,
because regression tests name seeds, so further themes get a range of seeds of their own.
"""

import random

from tests.kit.sharing.feature_themes import FeatureThemes
from tests.kit.sharing.lab_themes import LabThemes
from tests.kit.sharing.themes import Themes

FIRST_FEATURE_SEED = 500_000
FIRST_LAB_SEED = 1_000_000
# Rare scenarios that break a rule if the allocator ignores the priorities of one user's work.
_PRIORITY_SEEDS = (4288, 4367, 4426)
# The seeds of CI, which must also catch every mutation of the allocator.
# They alternate between the ranges, so that a mutation fails early in any.
QUICK_SEEDS = sorted(
    (
        *range(180),
        *range(FIRST_FEATURE_SEED, FIRST_FEATURE_SEED + 100),
        *range(FIRST_LAB_SEED, FIRST_LAB_SEED + 50),
        *_PRIORITY_SEEDS,
    ),
    key=lambda seed: seed % FIRST_FEATURE_SEED,
)
_FRESH_COUNT = 200


def fresh_seeds(choice):
    """Return seeds of all ranges, above those of the tests. `choice` determines which."""
    offset = random.Random(choice).randrange(10_000, FIRST_FEATURE_SEED - _FRESH_COUNT)
    return [
        first + offset + n
        for first in (0, FIRST_FEATURE_SEED, FIRST_LAB_SEED)
        for n in range(_FRESH_COUNT)
    ]


def generate(seed):
    """Return the scenario of a seed."""
    kind = (Themes, FeatureThemes, LabThemes)[min(2, seed // FIRST_FEATURE_SEED)]
    themes = kind(random.Random(seed)).cycle()
    return themes[seed % len(themes)]()
