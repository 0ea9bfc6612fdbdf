"""Every read-only request, after every step of the random histories.

The docstring of `tests/kit/master/read_histories.py` shows how to play more seeds.
"""

from collections import Counter

import pytest

from tests.kit.master.read_histories import KINDS, play

pytestmark = pytest.mark.long

# The seeds and the most rounds of requests for each kind of history. A round takes about 13 ms.
QUICK = {
    "master": (range(3, 4), 120),
    "sharing": ((0, 6, 7, 20, 65, 500_011), 40),
    "jobs": (range(2, 3), 80),
    "submissions": (range(1), 60),
}
# These are refused in every history.
NEVER_ANSWERED = {
    # They take no GET, or redirect.
    *("/api/v1", "/api/v1/scheduler", "/teardown", "/reserve", "/unreserve", "/create-volumes"),
    *("/destroy-volumes", "/machine/down", "/machine/up", "/", "/ui", "/redirect"),
    # They read the master's log or task history, which the simulated master does not keep.
    *("/files/browse", "/files/download", "/files/read", "GET_USAGE_REPORT"),
    "/ui/api/usage",
    # They read from an agent.
    *("/ui/download", "/ui/api/download", "/ui/api/file", "/ui/api/files", "/ui/api/task-details"),
    "/ui/api/download-results",
}


def test_no_read_fails_in_quick_histories_and_every_read_is_answered():
    asked, answered = Counter(), Counter()
    for kind, (seeds, max_rounds) in QUICK.items():
        for seed in seeds:
            reader = play(kind, seed, max_rounds)
            asked += reader.asked
            answered += reader.answered

    # A request that is always refused proves little. It may lack a parameter in `read_requests`.
    assert asked.keys() - answered.keys() == NEVER_ANSWERED


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(30))
@pytest.mark.parametrize("kind", KINDS)
def test_no_read_fails_in_a_longer_history(kind, seed):
    assert play(kind, seed, max_rounds=200).answered
