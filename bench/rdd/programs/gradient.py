"""The gradient descent steps shared by all logistic regression programs.

Each input line is one point: a label (1 or -1) followed by its features.
"""

from __future__ import annotations

import io
from collections.abc import Iterable, Iterator

import numpy as np
import numpy.typing as npt

Array = npt.NDArray[np.float64]

FEATURES = 10
RATE = 4.0


def block(lines: Iterable[str]) -> Array:
    """Parse lines into an array with one row per point."""
    return np.loadtxt(lines, ndmin=2)


def blocks(lines: Iterator[str]) -> Iterator[Array]:
    """Parse a whole partition into a single array, for use with `mapPartitions`."""
    yield block(lines)


def block_of_text(text: bytes) -> Array:
    return block(io.StringIO(text.decode()))


def initial_weights() -> Array:
    return np.zeros(FEATURES)


def partial_gradient(points: Array, weights: Array) -> Array:
    """Return the summed gradient of the points, with the point count appended."""
    labels, features = points[:, 0], points[:, 1:]
    factors = (1 / (1 + np.exp(-labels * (features @ weights))) - 1) * labels
    return np.append(factors @ features, float(len(points)))


def step(weights: Array, total: Array) -> Array:
    """Return the updated weights, given the sum of all `partial_gradient` results."""
    moved: Array = weights - RATE * total[:-1] / total[-1]
    return moved
