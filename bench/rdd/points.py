"""Deterministic text input for logistic regression."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
import numpy.typing as npt

from bench.rdd.programs.gradient import FEATURES

# Features are millionths, written as a sign, "0.", six digits and a separator.
_SCALE: Final = 1_000_000
_DIGITS: Final = 6
_FIELD: Final = 2 + 1 + _DIGITS + 1
_LABEL: Final = 3
LINE: Final = _LABEL + FEATURES * _FIELD
_BATCH: Final = 1 << 16
# Percentage of labels that are flipped.
_NOISE_PERCENT: Final = 10

Numbers = npt.NDArray[np.uint64]


@dataclass(frozen=True)
class Dataset:
    """A generated data set, split evenly over `files` files with `size` bytes in total."""

    directory: Path
    files: int
    points: int
    size: int


def write(directory: Path, size: int, files: int) -> Dataset:
    """Write about `size` bytes of points, one per line, to a new directory."""
    directory.mkdir()
    count = max(files, size // LINE)
    bounds = [count * at // files for at in range(files + 1)]
    for at in range(files):
        with (directory / f"points-{at:03}").open("wb") as file:
            for begin, end in _batches(bounds[at], bounds[at + 1]):
                file.write(lines(begin, end))
    return Dataset(directory, files, count, count * LINE)


def _batches(begin: int, end: int) -> Iterator[tuple[int, int]]:
    for at in range(begin, end, _BATCH):
        yield at, min(at + _BATCH, end)


def lines(begin: int, end: int) -> bytes:
    """Format the points from index `begin` up to `end` as lines of LINE bytes."""
    per_line = FEATURES + 1
    numbers = splitmix64(np.arange(begin * per_line, end * per_line, dtype=np.uint64))
    numbers = numbers.reshape(-1, per_line)
    values = (numbers[:, 1:] % np.uint64(2 * _SCALE - 1)).astype(np.int64) - (_SCALE - 1)
    noise = numbers[:, 0] % np.uint64(100) < _NOISE_PERCENT
    positive = ((values @ _weights()) > 0) ^ noise
    text = np.full((end - begin, LINE), ord(" "), np.uint8)
    text[:, 0] = np.where(positive, ord(" "), ord("-"))
    text[:, 1] = ord("1")
    fields = text[:, _LABEL:].reshape(end - begin, FEATURES, _FIELD)
    fields[:, :, 0] = np.where(values < 0, ord("-"), ord(" "))
    fields[:, :, 1] = ord("0")
    fields[:, :, 2] = ord(".")
    rest = np.abs(values)
    for digit in range(_DIGITS):
        fields[:, :, 2 + _DIGITS - digit] = ord("0") + rest % 10
        rest //= 10
    text[:, -1] = ord("\n")
    return text.tobytes()


def _weights() -> npt.NDArray[np.int64]:
    """Return the true weights, as integers so that labels do not depend on rounding."""
    return np.arange(FEATURES, dtype=np.int64) - FEATURES // 3


def splitmix64(numbers: Numbers) -> Numbers:
    """Hash each number with the SplitMix64 finalizer (Steele, Lea and Flood, 2014)."""
    state = numbers + np.uint64(0x9E3779B97F4A7C15)
    state = (state ^ (state >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    state = (state ^ (state >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return np.asarray(state ^ (state >> np.uint64(31)))
