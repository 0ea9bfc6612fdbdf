"""Background file system I/O with retries."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest

from frameworks.mapreduce.core.views import Trouble
from frameworks.mapreduce.tracker import io_pool as module
from frameworks.mapreduce.tracker.io_pool import THREADS, IoPool
from mesos_py.errors import NotFound


@pytest.fixture
def labour(monkeypatch: pytest.MonkeyPatch) -> Iterator[IoPool]:
    monkeypatch.setattr(module, "PAUSES", (0.0,))
    made = IoPool()
    yield made
    made.close()


class Work:
    """An operation that fails a given number of times, then succeeds, and records its callbacks."""

    def __init__(self, failures: int, error: Exception | None = None) -> None:
        self.left = failures
        self.tries = 0
        self.error = error or OSError(28, "No space left on device")
        self.notified = threading.Event()
        self.failed = ""
        self.given_up: Trouble | None = None

    def __call__(self) -> None:
        self.tries += 1
        if self.left:
            self.left -= 1
            raise self.error

    def fail(self, why: str, given_up: Trouble | None) -> None:
        self.failed = why
        self.given_up = given_up
        self.notified.set()


def test_mandatory_io_operation_is_retried_until_it_succeeds(labour):
    work = Work(5)
    labour.begin("x", work, work.notified.set)
    assert work.notified.wait(30)
    assert work.tries == 6


def test_io_operation_is_retried_within_its_timeout_and_reports_each_error(labour):
    work = Work(5)
    troubles: list[Trouble] = []
    labour.attempt("x", work, work.notified.set, work.fail, timeout_s=3600, trouble=troubles.append)
    assert work.notified.wait(30)
    assert (work.tries, work.failed) == (6, "")
    assert [each.tries for each in troubles] == [1, 2, 3, 4, 5]
    first, last = troubles[0], troubles[-1]
    assert (last.what, last.why) == ("x", "OSError: [Errno 28] No space left on device")
    assert last.since_s == first.since_s == first.next_s
    assert last.until_s == first.since_s + 3600


def test_failing_io_operation_is_given_up_after_its_timeout(labour):
    work = Work(5)
    labour.attempt("x", work, work.notified.set, work.fail, timeout_s=0)
    assert work.notified.wait(30)
    assert (work.tries, work.failed) == (1, "OSError: [Errno 28] No space left on device")
    assert work.given_up is not None
    assert (work.given_up.what, work.given_up.tries) == ("x", 1)


def test_permanent_io_error_is_not_retried(labour):
    work = Work(5, NotFound("file", "/x", "does not exist"))
    labour.attempt("x", work, work.notified.set, work.fail, timeout_s=3600)
    assert work.notified.wait(30)
    assert (work.tries, work.failed) == (1, "file '/x': does not exist")
    assert work.given_up is None


def test_io_pool_close_does_not_wait_for_a_failing_operation():
    labour = IoPool()
    begun = threading.Event()

    def work() -> None:
        begun.set()
        raise OSError

    labour.begin("x", work)
    assert begun.wait(30)
    labour.close()
    late = Work(0)
    labour.begin("x", late, late.notified.set)
    assert late.tries == 0


def test_failing_io_operations_do_not_block_other_work(labour, monkeypatch):
    """Simulate more job outputs on an unavailable file system than the pool has threads."""
    monkeypatch.setattr(module, "PAUSES", (3600.0,))
    for _ in range(2 * THREADS):
        labour.begin("away", Work(1))
    done = threading.Event()
    labour.begin("it", lambda: None, done.set)
    assert done.wait(30)
