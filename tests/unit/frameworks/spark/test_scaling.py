import pytest
from hypothesis import given
from hypothesis import strategies as st

from frameworks.spark.core.replies import Application, Request, Worker
from frameworks.spark.core.scaling import (
    SHARED_HOST_IDLE_S,
    UNFIT_AFTER_S,
    Limits,
    Scaler,
    Shortages,
)

APP = Application("app-1", "job", 0, 1024)


def scaler(*, grow=False, **limits):
    return Scaler(Limits(**{"max_workers": 10, **limits}), 2, 1024, grow=grow)


def worker(name, *, busy=False, host=None, memory_mb=1024):
    return Worker(name, host or name, memory_mb, busy)


@pytest.mark.parametrize(
    ("executors_left", "cores_left", "count"),
    [(0, None, 1), (3, None, 4), (None, None, 10), (None, 3, 3), (5, 2, 2), (99, 0, 1)],
)
def test_spark_worker_demand_is_busy_workers_plus_unmet_application_requests(
    executors_left, cores_left, count
):
    requests = {APP: Request(1, executors_left, cores_left)}
    decision = scaler().decide([worker("a", busy=True)], requests, 0)
    assert (decision.count, decision.needed, decision.retire) == (count, count, [])


@pytest.mark.parametrize("minimum", [0, 1])
def test_idle_spark_workers_retire_after_the_timeout(minimum):
    subject, workers = scaler(min_workers=minimum), [worker("a"), worker("b")]
    for now_s in (0, 9):
        decision = subject.decide(workers, {}, now_s)
        assert (decision.count, decision.needed, decision.retire) == (2, minimum, [])
    decision = subject.decide(workers, {}, 10)
    assert (decision.count, len(decision.retire)) == (minimum, 2 - minimum)


def test_busy_spark_worker_resets_its_idle_timeout():
    subject = scaler()
    for now_s, busy in ((0, False), (5, True), (10, False), (19, False)):
        assert subject.decide([worker("a", busy=busy)], {}, now_s).retire == []


def test_idle_spark_worker_is_kept_longer_if_its_host_may_hold_shuffle_output():
    subject = scaler()
    workers = [worker("a", host="h", busy=True), worker("b", host="h"), worker("c")]
    subject.decide(workers, {}, 0)
    decision = subject.decide(workers, {}, 10)
    assert (decision.count, decision.needed, decision.retire) == (2, 1, ["c"])
    assert subject.decide(workers[:2], {}, SHARED_HOST_IDLE_S).retire == ["b"]


def test_spark_heap_request_above_the_worker_heap_is_unschedulable_unless_workers_may_grow():
    requests = {Application("app-1", "job", 0, 4096): Request(0, 2, None)}
    fixed = scaler().decide([], requests, 0)
    assert (fixed.count, fixed.heap_mb) == (0, 1024)
    assert "need 4096 MB, but workers allow 1024 MB" in fixed.unfit["app-1"]
    grown = scaler(grow=True).decide([worker("small")], requests, 0)
    assert (grown.count, grown.heap_mb, grown.retire, grown.unfit) == (2, 4096, ["small"], {})


def test_spark_application_that_leaves_a_worker_unused_gets_no_more_workers():
    subject, requests = scaler(), {APP: Request(0, None, None)}
    assert subject.decide([worker("a")], requests, 0).count == 10
    decision = subject.decide([worker("a")], requests, UNFIT_AFTER_S)
    assert (decision.count, decision.retire) == (0, ["a"])
    assert "--executor-cores" in decision.unfit["app-1"]
    assert subject.decide([], requests, 1000).count == 0


def test_unusable_remainder_of_a_spark_core_request_adds_no_worker():
    subject, workers = scaler(), [worker("a", busy=True), worker("b")]
    subject.decide(workers, {APP: Request(1, None, 1)}, 0)
    decision = subject.decide(workers, {APP: Request(1, None, 1)}, UNFIT_AFTER_S)
    assert (decision.count, decision.unfit) == (1, {})
    assert subject.decide([], {APP: Request(0, None, 3)}, 20).count == 2


def test_spark_application_waiting_for_workers_is_not_reported_unschedulable():
    subject, requests = scaler(), {APP: Request(0, 1, None)}
    # The two pages are read at different times, so one poll can show a free worker.
    subject.decide([worker("a")], requests, 0)
    for now_s in (1, 1000):
        decision = subject.decide([], requests, now_s)
        assert (decision.count, decision.unfit) == (1, {})


@pytest.mark.parametrize(("cores_left", "count"), [(None, 3), (10, 6)])
def test_default_cores_limit_an_application_without_its_own_limit(cores_left, count):
    subject = Scaler(Limits(max_workers=10), 2, 1024, grow=False, default_cores=6)
    requests = {Application("app-1", "job", 2, 1024): Request(1, None, cores_left)}
    assert subject.decide([worker("a", busy=True)], requests, 0).count == count


def test_spark_worker_that_joins_between_the_two_page_reads_is_kept():
    subject, workers = scaler(), [worker("a", busy=True)]
    assert subject.decide(workers, {APP: Request(1, None, 2)}, 0).count == 2
    decision = subject.decide(workers, {APP: Request(2, None, 0)}, 1)
    assert (decision.count, decision.needed) == (2, 2)
    # If the next poll does not list the worker either, it is not one of ours.
    assert subject.decide(workers, {APP: Request(2, None, 0)}, 2).count == 1


def test_idle_spark_worker_that_gets_an_executor_between_the_two_page_reads_is_kept():
    subject, workers = scaler(), [worker("a")]
    subject.decide(workers, {}, 0)
    decision = subject.decide(workers, {APP: Request(1, 0, None)}, 10)
    assert (decision.count, decision.retire) == (1, [])


_LIMIT = st.none() | st.integers(0, 20)
_POLLS = st.tuples(
    st.lists(st.tuples(st.booleans(), st.sampled_from("hi")), max_size=6),
    st.lists(st.builds(Request, st.integers(0, 2), _LIMIT, _LIMIT), max_size=2),
)


@given(st.lists(_POLLS, max_size=8))
def test_spark_scaling_decisions_respect_the_limits_and_spare_busy_workers(polls):
    subject = scaler(min_workers=1, max_workers=6)
    for number, (shapes, requests) in enumerate(polls):
        workers = [worker(str(n), busy=busy, host=host) for n, (busy, host) in enumerate(shapes)]
        apps = {Application(str(n), "", 0, 1024): each for n, each in enumerate(requests)}
        decision = subject.decide(workers, apps, 7.0 * number)
        assert 1 <= decision.needed <= decision.count <= 6
        assert decision.count >= len(workers) - len(decision.retire)
        assert not {each.name for each in workers if each.busy} & set(decision.retire)


@pytest.mark.parametrize(
    ("executors_left", "cores_left", "reason", "expected"),
    [
        (None, 2, "full", ["app-1 (job) has 2 of 3 executors: full"]),
        (None, 2, "", []),
        (None, 1, "full", []),
        (None, None, "full", []),
        (1, 2, "full", []),
    ],
)
def test_lasting_shortage_of_a_fixed_executor_count_is_reported_once(
    executors_left, cores_left, reason, expected
):
    requests = {Application("app-1", "job", 4, 1024): Request(2, executors_left, cores_left)}
    shortages = Shortages(2)
    found = [shortages.warnings(requests, reason, now_s) for now_s in (0, 14, 15, 99)]
    assert found == [[], [], expected, []]
