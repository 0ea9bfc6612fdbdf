from __future__ import annotations

import math
import operator
from collections import defaultdict

import pytest

from frameworks.rdd.compute.lineage import Aggregator, Ordering
from frameworks.rdd.errors import Unstable
from frameworks.rdd.executor.shuffle import aggregation

pytestmark = pytest.mark.long

LISTS = Aggregator(lambda x: [x], lambda xs, x: [*xs, x], operator.add)
GROUPS = Aggregator(lambda x: [x], lambda xs, x: xs.append(x) or xs, lambda a, b: a.extend(b) or a)
SUMS = Aggregator(lambda x: x, operator.add, operator.add)


class Spills:
    def __init__(self):
        self.count = 0
        self.bytes = 0

    def __call__(self, size_bytes: int) -> None:
        self.count += 1
        self.bytes += size_bytes


@pytest.fixture
def spills():
    return Spills()


def combined(pairs, how, limit, tmp_path, spills, *, of_combiners=False, batch=100) -> dict:
    batches = (pairs[start : start + batch] for start in range(0, len(pairs), batch))
    found = list(
        aggregation.combine(batches, how, limit, tmp_path, spills, of_combiners=of_combiners)
    )
    assert len(dict(found)) == len(found)
    assert not list(tmp_path.iterdir())
    return dict(found)


@pytest.mark.parametrize("limit", [1 << 30, 20_000, 1])
def test_grouping_many_keys_gives_the_same_result_with_or_without_spills(tmp_path, spills, limit):
    pairs = [(f"key {number % 300}", number) for number in range(1500)]
    expected: dict = defaultdict(list)
    for key, value in pairs:
        expected[key].append(value)
    found = combined(pairs, GROUPS, limit, tmp_path, spills)
    # Values stay in input order, whether or not they were spilled.
    assert found == expected
    assert (spills.count > 0) == (limit < 1 << 30)


def test_aggregated_keys_keep_first_seen_order_when_nothing_spills(tmp_path, spills):
    pairs = [("b", 1), ("a", 2), ("b", 3)]
    assert list(combined(pairs, SUMS, 1 << 20, tmp_path, spills)) == ["b", "a"]


def test_sums_of_few_keys_never_spill_however_many_values_come(tmp_path, spills):
    pairs = [(number % 10, 1) for number in range(100_000)]
    found = combined(pairs, SUMS, 100_000, tmp_path, spills)
    assert found == dict.fromkeys(range(10), 10_000)
    assert spills.count == 0


def test_one_huge_key_among_others_is_grouped_fully_despite_spills(tmp_path, spills):
    pairs = [("huge" if number % 10 else number, number) for number in range(20_000)]
    found = combined(pairs, GROUPS, 100_000, tmp_path, spills)
    assert len(found["huge"]) == 18_000
    assert len(found) == 2001
    assert spills.count > 0


def test_aggregation_does_not_spill_a_single_huge_key(tmp_path, spills):
    pairs = [("huge", number) for number in range(20_000)]
    assert combined(pairs, GROUPS, 1000, tmp_path, spills) == {"huge": list(range(20_000))}
    assert spills.count == 0


def test_map_side_combiners_are_merged_across_spills(tmp_path, spills):
    pairs = [(number % 50, [number]) for number in range(1000)]
    found = combined(pairs, LISTS, 2000, tmp_path, spills, of_combiners=True)
    assert found[7] == list(range(7, 1000, 50))
    assert spills.count > 0


@pytest.mark.parametrize("limit", [1 << 30, 1])
def test_all_nans_form_one_key_and_equal_numbers_form_one_key(tmp_path, spills, limit):
    keys = [math.nan, float("nan"), (1, float("nan")), (1, float("nan")), 1, 1.0, True, None, None]
    found = combined([(key, 1) for key in keys], SUMS, limit, tmp_path, spills)
    assert sorted(map(repr, found.items())) == sorted(
        ["(nan, 2)", "((1, nan), 2)", "(1, 3)", "(None, 2)"]
    )


@pytest.mark.parametrize("key", [[1], {}, {1}])
def test_aggregation_rejects_unhashable_keys(tmp_path, spills, key):
    with pytest.raises(Unstable, match="cannot be hashed"):
        combined([(key, 1)], SUMS, 1000, tmp_path, spills)


@pytest.mark.parametrize("element", [1, (1,), (1, 2, 3)])
def test_aggregation_rejects_elements_that_are_not_pairs(tmp_path, spills, element):
    with pytest.raises((TypeError, ValueError), match="unpack"):
        combined([element], SUMS, 1000, tmp_path, spills)


def test_keys_with_colliding_hashes_are_combined_separately(tmp_path, spills):
    pairs = [(Same(number % 20), 1) for number in range(200)]
    found = combined(pairs, SUMS, 500, tmp_path, spills)
    assert sorted((key.number, count) for key, count in found.items()) == [
        (number, 10) for number in range(20)
    ]


class Same:
    def __init__(self, number):
        self.number = number

    def __hash__(self):
        return 5

    def __eq__(self, other):
        return self.number == other.number


def ordered(pairs, ordering, limit, tmp_path, spills, batch=100) -> list:
    batches = (pairs[start : start + batch] for start in range(0, len(pairs), batch))
    found = list(aggregation.external_sort(batches, ordering, limit, tmp_path, spills))
    assert not list(tmp_path.iterdir())
    return found


@pytest.mark.parametrize("limit", [1 << 30, 20_000, 1])
@pytest.mark.parametrize("ascending", [True, False])
def test_external_sort_is_stable_at_any_memory_limit(tmp_path, spills, limit, ascending):
    pairs = [(number * 7919 % 101, number) for number in range(2000)]
    found = ordered(pairs, Ordering(ascending=ascending), limit, tmp_path, spills)
    assert found == sorted(pairs, key=lambda pair: pair[0], reverse=not ascending)
    assert (spills.count > 0) == (limit < 1 << 30)


def test_external_sort_applies_the_key_function(tmp_path, spills):
    pairs = [(word, 1) for word in ("b", "A", "c", "B")]
    found = ordered(pairs, Ordering(key=str.lower), 1, tmp_path, spills)
    assert [word for word, _ in found] == ["A", "b", "B", "c"]


def test_sorting_incomparable_keys_raises_type_error(tmp_path, spills):
    with pytest.raises(TypeError, match="not supported"):
        ordered([(1, 1), ("a", 1)], Ordering(), 1 << 20, tmp_path, spills)


def test_sorting_empty_input_gives_empty_output(tmp_path, spills):
    assert ordered([], Ordering(), 1, tmp_path, spills) == []
