"""The number of seeds that a randomized test runs."""

import math

from hypothesis import settings


def seeds(count):
    """Return `count` seeds, or the first third of them in every target but `make test-all`."""
    return range(count if settings().max_examples >= 100 else math.ceil(count / 3))
