from itertools import pairwise

from master.allocator.rng import SplitMix64


def test_rng_output_matches_the_splitmix64_reference_values():
    # The first outputs of the published generator from state 0.
    rng = SplitMix64()
    throws = [rng.below(2**64) for _ in range(3)]
    assert throws == [0xE220A8397B1DCDAF, 0x6E789E6AA1B965F4, 0x06C45D188009454F]


def test_rng_output_is_determined_by_the_seed_sequence():
    def some(*seeds: int) -> list[int]:
        rng = SplitMix64(*seeds)
        return [rng.below(1000) for _ in range(8)]

    assert some(1, 2) == some(1, 2)
    different = [some(*seeds) for seeds in ((1, 2), (2, 1), (1, 2, 0), (1,), (0, 2), (-1, 2))]
    assert len({tuple(each) for each in different}) == len(different)


def test_rng_below_is_uniformly_distributed():
    rng = SplitMix64(7)
    counts = [0] * 6
    for _ in range(60_000):
        counts[rng.below(6)] += 1
    assert sum((count - 10_000) ** 2 / 10_000 for count in counts) < 25  # chi-square, 5 degrees


def test_rng_fraction_covers_the_open_unit_interval():
    rng = SplitMix64(7)
    found = [rng.fraction() for _ in range(10_000)]
    assert 0 < min(found) < 0.001
    assert 0.999 < max(found) < 1
    assert abs(sum(found) / len(found) - 0.5) < 0.01


def test_consecutive_rng_seeds_give_uncorrelated_first_outputs():
    # The lottery seeds each draw with a counter, so the first outputs must not be correlated.
    first = [SplitMix64(1, number).below(100) for number in range(20_000)]
    counts = [first.count(value) for value in range(100)]
    assert sum((count - 200) ** 2 / 200 for count in counts) < 160
    repeated = sum(one == other for one, other in pairwise(first))
    assert 120 < repeated < 290
