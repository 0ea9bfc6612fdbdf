"""Agreement of master and agents on reservations despite lost messages and crashes."""

import random
from collections import Counter

import pytest

from tests.property.master.model.reserving import Model

SEEDS = range(40)


@pytest.mark.long
def test_master_and_agents_agree_on_reservations_after_random_faults() -> None:
    seen: Counter[str] = Counter()
    for seed in SEEDS:
        model = Model(random.Random(seed))
        try:
            model.go(250)
        except Exception as error:
            pytest.fail(f"seed {seed}: {error!r}")
        seen += model.seen
    assert min(seen[name] for name in ("cut", "agent killed", "master killed")) > 50, seen
    assert min(seen[name] for name in ("reserve", "unreserve", "launch", "outcomes")) > 100, seen
