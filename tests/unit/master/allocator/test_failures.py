from master.allocator.failures import RETRY_S, Failures
from master.allocator.roles import Contender
from mesos_py.allocation import Failure


class Mute(Exception):
    def __str__(self):
        raise RuntimeError("no text either")


def test_allocator_failures_are_counted_and_keep_the_last_reason():
    failures = Failures()
    failures.record("f", ValueError("first"))
    failures.record("f", KeyError("second"))
    assert failures.all() == {"f": Failure(2, """KeyError: "'second'\"""")}
    failures.forget("f")
    assert failures.of("f") is None


def test_allocator_exception_with_a_broken_str_is_still_counted():
    failures = Failures()
    failures.record("f", Mute())
    assert failures.all()["f"].count == 1


def test_long_allocator_failure_reasons_are_truncated():
    failures = Failures()
    failures.record("f", ValueError("x" * 10_000))
    assert len(failures.all()["f"].reason) < 300


def test_frameworks_are_retried_once_after_a_delay_when_allocation_fails():
    failures = Failures()
    contender, other = Contender("f", "r"), Contender("g", "r")
    failures.retry_later([contender], 100.0)
    failures.retry_later([other], 102.0)
    assert failures.retry_s() == 100.0 + RETRY_S
    assert failures.due(100.0) == []
    assert failures.due(100.0 + RETRY_S) == [contender, other]
    assert failures.retry_s() is None
    assert failures.due(1000.0) == []
