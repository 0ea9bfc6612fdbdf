"""A reduce's record of map outputs and its fetch and retry schedule."""

import random

import pytest

from frameworks.mapreduce.data.shuffle.fetch_state import MAX_RETRY_S, TRIES, FetchScheduler
from frameworks.mapreduce.model.messages import MapOutput, MapOutputs
from frameworks.mapreduce.model.work import Segment
from frameworks.runtime.fetching import FetchFault
from mesos_py.errors import InvalidValue


def output(number: int, attempt: int = 0, host: str = "a", length: int = 5) -> MapOutput:
    return MapOutput(
        map=number,
        attempt=f"m{number}_{attempt}",
        agent_id=host,
        url=f"http://{host}:1/m{number}_{attempt}",
        path="",
        segment=Segment(0, length, length, 0),
    )


def maps(since: int, *outputs: MapOutput) -> MapOutputs:
    return MapOutputs("r", since, outputs)


def all_from(outputs: FetchScheduler, now_s: float = 0.0) -> list[str]:
    found = []
    while taken := outputs.take(now_s):
        found.append(taken.attempt)
    return found


@pytest.fixture
def outputs():
    return FetchScheduler(3, random.Random(1))


def test_each_map_output_is_scheduled_once_despite_duplicate_locations(outputs):
    assert outputs.add_locations(maps(0, output(0), output(1)), 0.0)
    assert not outputs.add_locations(maps(0, output(0), output(1)), 0.0)
    assert (outputs.since, outputs.needs_locations) == (2, True)
    assert outputs.add_locations(maps(1, output(1), output(2)), 0.0)
    assert (outputs.since, outputs.needs_locations) == (3, False)
    assert sorted(all_from(outputs)) == ["m0_0", "m1_0", "m2_0"]
    for number in range(3):
        assert not outputs.complete
        outputs.done(output(number))
    assert outputs.complete


def test_map_output_location_batch_after_a_gap_is_ignored(outputs):
    assert not outputs.add_locations(maps(1, output(1)), 0.0)
    assert outputs.since == 0


def test_location_of_an_unknown_map_is_rejected(outputs):
    with pytest.raises(InvalidValue, match="3 maps"):
        outputs.add_locations(maps(0, output(0), output(3)), 0.0)
    assert outputs.since == 0


def test_empty_shuffle_segment_needs_no_fetch(outputs):
    outputs.add_locations(maps(0, *(output(number, length=0) for number in range(3))), 0.0)
    assert outputs.complete
    assert outputs.take(0.0) is None


def test_newer_map_attempt_replaces_an_output_not_yet_fetched(outputs):
    outputs.add_locations(maps(0, output(0), output(0, attempt=1)), 0.0)
    assert all_from(outputs) == ["m0_1"]


def test_newer_map_attempt_is_fetched_when_the_earlier_fetch_fails(outputs):
    outputs.add_locations(maps(0, output(0)), 0.0)
    taken = outputs.take(0.0)
    outputs.add_locations(maps(1, output(0, attempt=1, host="b")), 0.0)
    assert outputs.take(0.0) is None
    assert outputs.failed(taken, FetchFault.GONE, 0.0) == ()
    assert all_from(outputs) == ["m0_1"]


def test_newer_map_attempt_is_ignored_once_the_earlier_one_is_fetched(outputs):
    outputs.add_locations(maps(0, output(0)), 0.0)
    taken = outputs.take(0.0)
    outputs.add_locations(maps(1, output(0, attempt=1)), 0.0)
    outputs.done(taken)
    outputs.add_locations(maps(2, output(0, attempt=2)), 0.0)
    assert outputs.take(1e9) is None
    assert outputs.done_count == 1


def test_shuffle_waits_for_a_running_fetch_even_if_the_rerun_map_has_empty_output(outputs):
    outputs.add_locations(maps(0, output(0), output(1, length=0), output(2, length=0)), 0.0)
    taken = outputs.take(0.0)
    outputs.add_locations(maps(3, output(0, attempt=1, length=0)), 0.0)
    assert not outputs.complete
    outputs.failed(taken, FetchFault.GONE, 0.0)
    assert outputs.complete


def test_missing_map_output_is_reported_immediately_and_retried_later(outputs):
    outputs.add_locations(maps(0, *map(output, range(3))), 0.0)
    assert len(all_from(outputs)) == 3
    assert outputs.failed(output(0), FetchFault.GONE, 0.0) == ("m0_0",)
    assert outputs.needs_locations
    assert outputs.take(0.4) is None
    assert outputs.next_due_s() > 0.4
    assert outputs.take(1.5).attempt == "m0_0"
    outputs.done(output(0))
    assert not outputs.needs_locations


def test_corrupt_map_output_is_reported_only_at_the_retry_limit(outputs):
    outputs.add_locations(maps(0, output(0)), 0.0)
    now_s = 0.0
    for number in range(TRIES):
        taken = outputs.take(now_s)
        lost = outputs.failed(taken, FetchFault.OUTPUT, now_s)
        assert lost == (("m0_0",) if number == TRIES - 1 else ())
        now_s += MAX_RETRY_S


def test_shuffle_fetch_retry_backoff_grows_with_jitter_up_to_a_limit(outputs):
    outputs.add_locations(maps(0, output(0)), 0.0)
    now_s, pauses = 0.0, []
    for _ in range(12):
        outputs.failed(outputs.take(now_s), FetchFault.HOST, now_s)
        pauses.append(outputs.next_due_s() - now_s)
        now_s = outputs.next_due_s()
    for number, pause in enumerate(pauses):
        usual = min(2**number, MAX_RETRY_S)
        assert usual * 0.5 <= pause <= usual * 1.5
    assert len(set(pauses)) == len(pauses)


def test_repeatedly_failing_host_has_all_its_outputs_reported_lost(outputs):
    outputs.add_locations(maps(0, output(0), output(1), output(2, host="b")), 0.0)
    now_s = 0.0
    assert len(all_from(outputs)) == 3
    outputs.done(output(2, host="b"))
    outputs.failed(output(0), FetchFault.HOST, now_s)
    # Simultaneous fetch failures count as one failure of the host.
    assert outputs.failed(output(1), FetchFault.HOST, now_s) == ()
    for _ in range(TRIES - 2):
        now_s += MAX_RETRY_S * 2
        taken = outputs.take(now_s)
        assert outputs.take(now_s) is None, "a host that fails is tried by one fetch at a time"
        assert outputs.failed(taken, FetchFault.HOST, now_s) == ()
    now_s += MAX_RETRY_S * 2
    assert outputs.failed(outputs.take(now_s), FetchFault.HOST, now_s) == ("m0_0", "m1_0")


def test_map_output_fetch_is_retried_normally_after_its_host_recovers(outputs):
    outputs.add_locations(maps(0, output(0), output(1)), 0.0)
    assert len(all_from(outputs)) == 2
    outputs.failed(output(0), FetchFault.HOST, 0.0)
    outputs.done(output(1))
    assert outputs.take(1.5).attempt == "m0_0"


def test_shuffle_fetches_are_balanced_across_hosts():
    outputs = FetchScheduler(20, random.Random(1))
    outputs.add_locations(
        maps(0, *(output(n, host="b" if n >= 18 else "a") for n in range(20))), 0.0
    )
    first = [outputs.take(0.0) for _ in range(4)]
    assert sorted(taken.agent_id for taken in first if taken) == ["a", "a", "b", "b"]


def test_shuffle_fetch_order_is_randomized_by_seed():
    orders = set()
    for seed in range(5):
        outputs = FetchScheduler(20, random.Random(seed))
        outputs.add_locations(maps(0, *map(output, range(20))), 0.0)
        orders.add(tuple(all_from(outputs)))
    assert len(orders) == 5


def test_shuffle_accepts_map_locations_in_a_new_order_after_its_cursor_is_reset(outputs):
    outputs.add_locations(maps(0, output(0), output(1), output(1, attempt=1)), 0.0)
    outputs.rewind()
    assert outputs.since == 0
    assert outputs.add_locations(maps(0, output(2), output(1, attempt=1), output(0)), 0.0)
    assert sorted(all_from(outputs)) == ["m0_0", "m1_1", "m2_0"]
