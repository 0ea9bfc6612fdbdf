from __future__ import annotations

import sys

import numpy
import pytest

from frameworks.rdd.executor.blocks.sizes import DictMeter, ListMeter, size_of


def test_size_of_a_uniform_list_is_the_list_plus_its_elements():
    texts = [f"{number:020}" for number in range(1000)]
    assert size_of(texts) == sys.getsizeof(texts) + 1000 * sys.getsizeof(texts[0])


@pytest.mark.parametrize("value", [numpy.zeros(100_000), numpy.zeros(200_000)[:100_000]])
def test_size_of_an_array_or_view_counts_its_visible_bytes(value):
    assert 800_000 <= size_of(value) <= 801_000
    assert 8_000_000 <= size_of([value] * 10) <= 8_010_000


def test_size_of_an_object_includes_its_attributes():
    class Held:
        def __init__(self):
            self.text = "x" * 10_000

    assert 10_000 < size_of({1: Held()}) < 12_000


def test_size_estimation_of_a_self_referencing_list_terminates():
    entries: list = []
    entries.append(entries)
    assert size_of(entries) > 0


def grown(meter: DictMeter, pairs) -> dict:
    """Grow a dict as a combiner does, collecting the values of each key in a list."""
    entries: dict = {}
    pairs = list(pairs)
    while pairs:
        some, pairs = pairs[: meter.step], pairs[meter.step :]
        for key, value in some:
            entries.setdefault(key, []).append(value)
        meter.exceeds_limit(entries, some[-1][0])
    return entries


@pytest.mark.parametrize(
    "key",
    [
        lambda number: number,  # all different
        lambda number: number % 10,
        lambda number: "hot" if number % 2 else number,
        lambda number: number if number > 19_000 else "hot",
    ],
)
def test_dict_size_estimate_is_accurate_to_within_a_third(key):
    meter = DictMeter(1 << 40)
    entries = grown(meter, ((key(number), f"value {number:08}") for number in range(20_000)))
    meter._measure(entries)
    true = sys.getsizeof(entries) + sum(
        sys.getsizeof(key) + sys.getsizeof(values) + sum(sys.getsizeof(value) for value in values)
        for key, values in entries.items()
    )
    assert true * 2 / 3 < meter.size_bytes < true * 4 / 3


def test_dict_size_meter_promptly_detects_large_values_exceeding_the_memory_limit():
    meter, entries = DictMeter(10_000_000), {}
    for number in range(1000):
        entries[number] = bytes(1_000_000)
        if len(entries) % meter.step == 0 and meter.exceeds_limit(entries, number):
            break
    assert 10 <= len(entries) <= 13


def test_list_size_meter_promptly_detects_large_values_exceeding_the_memory_limit():
    meter = ListMeter(10_000_000)
    count = 0
    while not meter.exceeds_limit(bytes(1_000_000), meter.step):
        count += meter.step
    assert count <= 10
    assert meter.record_bytes == pytest.approx(1_000_000, rel=0.01)
