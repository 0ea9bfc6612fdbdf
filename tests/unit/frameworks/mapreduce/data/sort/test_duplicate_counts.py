"""Duplicate lines: stored once with a count, and expanded again."""

from collections import Counter

import numpy as np
import pytest

from frameworks.mapreduce.data.sort import duplicate_counts
from frameworks.mapreduce.data.sort.duplicate_counts import LineCounts, expand_counts

LINES = [b"", b"a", b"a\x00", b"\x00\x01\t", b"b" * 50]


def block(lines) -> bytes:
    return b"".join(line + b"\n" for line in lines)


def test_each_distinct_line_is_stored_once_with_its_count():
    found = LineCounts()
    for part in (LINES * 3, LINES[1:3], [], [b"a"]):
        found.add(block(part))
    lines, times = found.drain()
    assert bytes(lines.data) == block(LINES)
    assert times.tolist() == [3, 5, 4, 3, 3]


def test_only_new_lines_increase_the_duplicate_counters_memory_cost():
    found = LineCounts()
    found.add(block(LINES))
    cost = found.cost
    found.add(block(LINES * 9))
    assert found.cost == cost > sum(map(len, LINES))
    found.add(block([b"new"]))
    assert found.cost > cost


def test_duplicate_line_counting_is_skipped_when_duplicates_are_rare():
    numbers = [b"%d" % number for number in range(100)]
    assert LineCounts.of([block(numbers), block(numbers * 2)]) is None
    assert LineCounts.of([block(numbers), block(numbers * 3)]) is not None


@pytest.mark.parametrize("size", [1, 7, 100, 1 << 20])
def test_expand_counts_repeats_each_line_by_its_count(monkeypatch, size):
    monkeypatch.setattr(duplicate_counts, "_BLOCK", size)
    found = LineCounts()
    found.add(block(line for number, line in enumerate(LINES, 1) for _ in range(number * number)))
    lines, times = found.drain()
    groups = np.array([0, 0, 2, 2, 7], np.uint32)
    pieces = list(expand_counts(lines, np.arange(5), groups, times))
    whole = b"".join(piece for _, piece in pieces)
    assert Counter(whole.split(b"\n")[:-1]) == {
        line: number * number for number, line in enumerate(LINES, 1)
    }
    assert all(piece for _, piece in pieces)
    assert [number for number, _ in pieces] == sorted(number for number, _ in pieces)
    for number, piece in pieces:
        assert {LINES.index(line) for line in piece.split(b"\n")[:-1]} <= set(
            np.flatnonzero(groups == number).tolist()
        )


def test_duplicate_counter_yields_no_lines_for_empty_input():
    found = LineCounts.of([b""])
    assert found is not None
    lines, times = found.drain()
    assert (len(lines), len(times)) == (0, 0)
    assert list(expand_counts(lines, times, times.astype(np.uint32), times)) == []
