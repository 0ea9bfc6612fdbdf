"""The number of seeds that a randomized test runs."""

import math

from hypothesis import settings


def seeds(count):
    """Return `count` seeds, or the first third of them in CI's targets and `make test-fast`."""
    return range(count if settings().max_examples >= 100 else math.ceil(count / 3))
