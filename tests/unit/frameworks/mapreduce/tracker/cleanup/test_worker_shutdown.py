"""Worker shutdown requests, tracked until the worker is known to have exited."""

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


def test_shutdown_is_resent_until_the_worker_exits(departures):
    departures.request(HERE, 0.0, sent=True)
    assert departures.next_s() == RETRY_S
    assert departures.due(RETRY_S - 1) == []
    assert departures.due(RETRY_S) == [HERE]
    assert departures.due(RETRY_S) == []
    departures.ended(HERE)
    departures.ended(HERE)
    assert departures.due(10 * RETRY_S) == []
    assert departures.next_s() is None


def test_unsent_worker_shutdown_is_due_immediately(departures):
    departures.request(HERE, 0.0, sent=False)
    assert departures.due(0.0) == [HERE]


def test_shutdown_of_a_reappearing_worker_is_rate_limited(departures):
    departures.seen(HERE, 0.0)
    assert departures.due(0.0) == [HERE]
    departures.seen(HERE, 1.0)
    assert departures.due(1.0) == []
    assert departures.due(RETRY_S) == [HERE]


def test_all_worker_shutdowns_are_resent_after_reconnecting(departures):
    departures.request(HERE, 0.0, sent=True)
    departures.unreachable([THERE], 0.0)
    departures.connected(1.0)
    assert departures.due(1.0) == [HERE, THERE]


def test_worker_shutdown_retries_stop_at_the_give_up_timeout(departures):
    departures.request(HERE, 0.0, sent=True)
    assert departures.due(GIVE_UP_S) == []
    assert departures.next_s() is None


def test_shutdown_of_an_unreachable_worker_is_retried_until_its_own_timeout(departures):
    departures.unreachable([HERE], 0.0)
    assert departures.due(0.0) == []
    assert departures.due(RETRY_S) == [HERE]
    assert departures.due(UNREACHABLE_GIVE_UP_S - 1) == [HERE]
    assert departures.due(UNREACHABLE_GIVE_UP_S) == []
    assert departures.next_s() is None
