"""Ordering, replacement and cancellation of keyed deadlines."""

from mesos_py.base.timers import Timers

A, B, C = ("retry", "a"), ("retry", "b"), ("timeout", "c")


def timers_with(deadlines: dict[tuple[str, str], float]) -> Timers[tuple[str, str]]:
    timers: Timers[tuple[str, str]] = Timers()
    for key, at_s in deadlines.items():
        timers.set(key, at_s)
    return timers


def test_timers_expire_by_deadline_then_by_key() -> None:
    timers = timers_with({B: 2, A: 2, C: 1})
    assert list(timers.due(0.9)) == []
    assert timers.next_s() == 1
    assert list(timers.due(2)) == [C, A, B]
    assert timers.next_s() is None


def test_setting_a_timer_again_replaces_its_deadline() -> None:
    timers = timers_with({A: 1, B: 5})
    timers.set(A, 4)
    timers.set(B, 2)
    timers.set(B, 2)
    assert timers.items() == [(A, 4), (B, 2)]
    assert timers.at_s(A) == 4
    assert list(timers.due(9)) == [B, A]


def test_timer_cancel_is_idempotent() -> None:
    timers = timers_with({A: 0, C: 2})
    timers.cancel(A)
    timers.cancel(A)
    assert A not in timers
    assert C in timers
    assert timers.at_s(A) is None
    assert not timers.any_of(["retry"])
    assert timers.next_s() == 2


def test_interrupted_iteration_over_due_timers_keeps_the_remaining_ones() -> None:
    timers = timers_with({A: 1, B: 2})
    assert next(timers.due(9)) == A
    assert list(timers.due(9)) == [B]


def test_timers_set_or_cancelled_while_iterating_due_timers_take_effect() -> None:
    timers = timers_with({A: 1, B: 2})
    due = timers.due(9)
    assert next(due) == A
    timers.cancel(B)
    timers.set(C, 3)
    assert list(due) == [C]


def test_rescheduled_timer_is_not_reported_as_pending_after_it_expires() -> None:
    timers = timers_with({A: 1, C: 5})
    timers.set(A, 2)
    assert timers.any_of(["other", "retry"])
    assert list(timers.due(2)) == [A]
    assert not timers.any_of(["other", "retry"])
    assert timers.any_of(["timeout"])


def test_replaced_timer_deadlines_do_not_accumulate() -> None:
    timers = timers_with({B: 0})
    for at_s in range(1, 5000):
        timers.set(A, at_s)
    assert len(timers._heap) <= 64
    assert list(timers.due(5000)) == [B, A]
