"""Periodic per-key work in threads: in due order, never concurrent per key, never after removal."""

import threading

import pytest

from agent.isolation.disk.periodic import PeriodicWorkers
from tests.kit.waiting import until

LIMIT_S = 60.0


def test_periodic_work_is_rescheduled_until_it_returns_none():
    calls: list[str] = []
    done = threading.Event()

    def work(key):
        calls.append(key)
        if len(calls) == 3:
            done.set()
            return None
        return 0

    rounds = PeriodicWorkers(work, "test", 2)
    rounds.add("a", 0)
    assert done.wait(LIMIT_S)
    until(lambda: len(rounds) == 0)
    assert calls == ["a"] * 3


def test_periodic_jobs_run_in_order_of_their_due_time():
    order: list[str] = []
    busy, go_on = threading.Event(), threading.Event()

    def work(key):
        order.append(key)
        if key == "first":
            busy.set()
            assert go_on.wait(LIMIT_S)

    rounds = PeriodicWorkers(work, "test", 1)
    rounds.add("first", 0)
    assert busy.wait(LIMIT_S)
    # The only worker stays busy until both keys are added, however slow the test thread is.
    rounds.add("late", 0)
    rounds.add("early", -60)
    go_on.set()
    until(lambda: len(rounds) == 0)
    assert order == ["first", "early", "late"]


def test_removed_periodic_jobs_are_not_run_and_idle_threads_exit():
    rounds = PeriodicWorkers(pytest.fail, "test-removed", 2)
    rounds.add("a", 3600)
    rounds.add("b", 3600)
    rounds.remove("a")
    rounds.remove("b")
    rounds.remove("never there")
    until(lambda: not any(t.name == "test-removed" for t in threading.enumerate()))


def test_periodic_work_for_one_key_never_runs_concurrently():
    entered, leave = threading.Semaphore(0), threading.Semaphore(0)
    inside = []
    most = []

    def work(key):
        inside.append(key)
        most.append(len(inside))
        entered.release()
        leave.acquire(timeout=LIMIT_S)
        inside.remove(key)

    rounds = PeriodicWorkers(work, "test", 4)
    rounds.add("a", 0)
    assert entered.acquire(timeout=LIMIT_S)
    rounds.add("a", 0)
    rounds.add("a", 0)
    leave.release()
    # A key added while it runs is run once more afterwards.
    assert entered.acquire(timeout=LIMIT_S)
    leave.release()
    until(lambda: len(rounds) == 0)
    assert most == [1, 1]


def test_periodic_job_removed_while_running_is_not_rescheduled():
    entered, leave = threading.Event(), threading.Event()
    calls: list[str] = []

    def work(key):
        calls.append(key)
        entered.set()
        leave.wait(LIMIT_S)
        return 0

    rounds = PeriodicWorkers(work, "test-gone", 1)
    rounds.add("a", 0)
    assert entered.wait(LIMIT_S)
    rounds.remove("a")
    leave.set()
    until(lambda: not any(t.name == "test-gone" for t in threading.enumerate()))
    assert calls == ["a"]


def test_different_periodic_jobs_run_in_parallel_up_to_the_thread_limit():
    entered, leave = threading.Semaphore(0), threading.Event()

    def work(key):
        entered.release()
        leave.wait(LIMIT_S)

    rounds = PeriodicWorkers(work, "test-beside", 2)
    for key in "abc":
        rounds.add(key, 0)
    assert entered.acquire(timeout=LIMIT_S)
    assert entered.acquire(timeout=LIMIT_S)
    assert sum(t.name == "test-beside" for t in threading.enumerate()) == 2
    leave.set()
    until(lambda: len(rounds) == 0)


def test_exception_in_one_periodic_job_does_not_stop_the_others(capsys):
    done = threading.Event()

    def work(key):
        if key == "bad":
            raise RuntimeError("no")
        done.set()

    rounds = PeriodicWorkers(work, "test", 1)
    rounds.add("bad", 0)
    rounds.add("good", 0)
    assert done.wait(LIMIT_S)
    rounds.remove("bad")
