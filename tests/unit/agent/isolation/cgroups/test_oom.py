"""The thread that waits for OOM notifications, driven by test descriptors."""

from __future__ import annotations

import os
import queue
import select

import pytest

from agent.isolation.cgroups.files import EventSource
from agent.isolation.cgroups.oom import OomWatch

WITHIN_S = 10


class Looks:
    """A check callback that records its calls and returns scripted results."""

    def __init__(self) -> None:
        self.seen: queue.Queue[tuple[str, bool]] = queue.Queue()
        self.answers: list[float | Exception | None] = []

    def __call__(self, container_id: str, woken: bool) -> float | None:
        self.seen.put((container_id, woken))
        answer = self.answers.pop(0) if self.answers else None
        if isinstance(answer, Exception):
            raise answer
        return answer

    def next(self) -> tuple[str, bool]:
        return self.seen.get(timeout=WITHIN_S)


@pytest.fixture
def looks() -> Looks:
    return Looks()


@pytest.fixture
def watch(looks):
    made = OomWatch(looks)
    yield made
    made.close()


def notice() -> tuple[EventSource, int]:
    fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
    return EventSource(fd, select.EPOLLIN, counter=True), fd


def test_each_kernel_oom_notification_triggers_one_check(watch, looks):
    one, fd = notice()
    other, _ = notice()
    watch.add("c1", one)
    watch.add("c2", other)
    os.eventfd_write(fd, 1)
    assert looks.next() == ("c1", True)
    os.eventfd_write(fd, 1)
    assert looks.next() == ("c1", True)
    assert looks.seen.empty()


def test_oom_check_that_returns_a_delay_is_run_again(watch, looks):
    one, fd = notice()
    watch.add("c1", one)
    looks.answers = [0.001, 0.001, None]
    os.eventfd_write(fd, 1)
    assert [looks.next() for _ in range(3)] == [("c1", True), ("c1", False), ("c1", False)]


def test_check_soon_triggers_an_oom_check_without_a_notification(watch, looks):
    watch.add("c1", notice()[0])
    watch.check_soon("c1")
    assert looks.next() == ("c1", True)


def test_exception_in_an_oom_check_does_not_stop_later_checks(watch, looks):
    one, fd = notice()
    watch.add("c1", one)
    looks.answers = [RuntimeError("odd")]
    os.eventfd_write(fd, 1)
    looks.next()
    os.eventfd_write(fd, 1)
    assert looks.next() == ("c1", True)


def test_removing_an_oom_watch_closes_the_descriptor_and_is_idempotent(watch, looks):
    one, fd = notice()
    watch.add("c1", one)
    watch.remove("c1")
    watch.remove("c1")
    with pytest.raises(OSError, match="Bad file"):
        os.fstat(fd)


def test_unreadable_oom_event_source_is_dropped_and_closed(watch, looks):
    # A pipe whose other end is closed stays ready forever. It is not a counter, so reading it
    # fails.
    reading, writing = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
    watch.add("c1", EventSource(reading, select.EPOLLIN, counter=False))
    os.write(writing, b"x")
    assert looks.next() == ("c1", True)
    os.close(writing)
    with pytest.raises(OSError, match="Bad file"):
        os.fstat(reading)


def test_closing_an_unstarted_oom_watch_is_a_no_op(looks):
    OomWatch(looks).close()
