"""Workers that were told to end, until it is known that they have."""

from __future__ import annotations

import pytest

from frameworks.mapreduce.tracker.cleanup.worker_shutdown import (
    GIVE_UP_S,
    RETRY_S,
    UNREACHABLE_GIVE_UP_S,
    WorkerShutdowns,
)

HERE = ("a", "w1")
THERE = ("b", "w2")


@pytest.fixture
def departures() -> WorkerShutdowns:
    return WorkerShutdowns()


def test_one_that_does_not_end_is_told_again(departures):
    departures.request(HERE, 0.0, sent=True)
    assert departures.next_s() == RETRY_S
    assert departures.due(RETRY_S - 1) == []
    assert departures.due(RETRY_S) == [HERE]
    assert departures.due(RETRY_S) == []
    departures.ended(HERE)
    departures.ended(HERE)
    assert departures.due(10 * RETRY_S) == []
    assert departures.next_s() is None


def test_one_of_a_predecessor_is_told_at_once(departures):
    departures.request(HERE, 0.0, sent=False)
    assert departures.due(0.0) == [HERE]


def test_one_that_is_heard_of_again_is_told_once_in_a_while(departures):
    departures.seen(HERE, 0.0)
    assert departures.due(0.0) == [HERE]
    departures.seen(HERE, 1.0)
    assert departures.due(1.0) == []
    assert departures.due(RETRY_S) == [HERE]


def test_after_a_lost_link_all_are_told_again(departures):
    departures.request(HERE, 0.0, sent=True)
    departures.unreachable([THERE], 0.0)
    departures.connected(1.0)
    assert departures.due(1.0) == [HERE, THERE]


def test_one_that_was_gone_before_is_not_told_for_ever(departures):
    departures.request(HERE, 0.0, sent=True)
    assert departures.due(GIVE_UP_S) == []
    assert departures.next_s() is None


def test_one_that_is_cut_off_is_told_for_as_long_as_its_agent_may_come_back(departures):
    departures.unreachable([HERE], 0.0)
    assert departures.due(0.0) == []
    assert departures.due(RETRY_S) == [HERE]
    assert departures.due(UNREACHABLE_GIVE_UP_S - 1) == [HERE]
    assert departures.due(UNREACHABLE_GIVE_UP_S) == []
    assert departures.next_s() is None
