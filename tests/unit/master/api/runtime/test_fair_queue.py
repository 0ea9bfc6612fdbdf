"""The fair queue, in a loop whose clock advances only when a step takes time."""

import asyncio
from typing import Any

import pytest

from master.api.runtime.fair_queue import HURRY_S, LATE_S, FairQueue


@pytest.fixture
async def seconds(monkeypatch):
    """Return the loop's clock as a one-element list that tests advance."""
    now = [100.0]
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now[0])
    return now


@pytest.fixture
async def turns(seconds):
    return FairQueue(budget_s=0.01)


def step(seconds, taken, name, takes=0.004, result=True):
    def run():
        seconds[0] += takes
        taken.append(name)
        return result

    return run


async def test_fair_queue_steps_run_immediately_until_the_round_budget_is_spent(turns, seconds):
    assert turns.can_run_now()
    seconds[0] += 0.009
    assert turns.can_run_now()
    seconds[0] += 0.002
    assert not turns.can_run_now()


async def test_fair_queue_budget_resets_on_each_loop_iteration(turns, seconds):
    for _ in range(3):
        assert turns.can_run_now()
        seconds[0] += 1.0
        assert not turns.can_run_now()
        await asyncio.sleep(0)


async def test_fair_queue_steps_run_in_order_within_each_rounds_budget(turns, seconds):
    taken: list[Any] = []
    assert turns.can_run_now()
    seconds[0] += 1.0
    waiting = [asyncio.ensure_future(turns.take(step(seconds, taken, n))) for n in range(7)]
    await asyncio.sleep(0)  # queued for the next round
    rounds = []
    while not all(each.done() for each in waiting):
        before = len(taken)
        await asyncio.sleep(0)
        rounds.append(len(taken) - before)
    assert taken == list(range(7))
    # A step that starts within the budget runs to completion.
    assert max(rounds) == 3
    assert all(each.result() for each in waiting)


async def test_new_fair_queue_steps_cannot_overtake_queued_ones(turns, seconds):
    assert turns.can_run_now()
    seconds[0] += 1.0
    waiting = asyncio.ensure_future(turns.take(step(seconds, [], "a")))
    await asyncio.sleep(0)
    assert not turns.can_run_now()
    assert await waiting
    assert turns.can_run_now()


async def test_fair_queue_take_returns_the_result_of_the_step(turns, seconds):
    assert turns.can_run_now()
    assert not await turns.take(step(seconds, [], "a", result=False))


async def test_fair_queue_skips_the_step_of_a_cancelled_waiter(turns, seconds):
    """Guard against registering a stream after it has ended."""
    taken: list[Any] = []
    assert turns.can_run_now()
    seconds[0] += 1.0
    waiting = [asyncio.ensure_future(turns.take(step(seconds, taken, n))) for n in range(3)]
    await asyncio.sleep(0)
    waiting[1].cancel()
    for _ in range(3):
        await asyncio.sleep(0)
    assert taken == [0, 2]
    assert turns.can_run_now()


async def test_shorten_iterations_reduces_the_fair_queue_budget_temporarily(turns, seconds):
    turns = FairQueue(budget_s=0.01, short_s=0.001)
    turns.shorten_iterations()
    assert turns.can_run_now()
    seconds[0] += 0.002
    assert not turns.can_run_now()
    await asyncio.sleep(0)
    seconds[0] += HURRY_S
    assert turns.can_run_now()
    seconds[0] += 0.002
    assert turns.can_run_now()


async def test_fire_and_forget_step_runs_in_fair_queue_order(turns, seconds):
    taken: list[Any] = []
    assert not turns.budget_spent()
    turns.queue(step(seconds, taken, "a"))
    assert turns.has_backlog
    assert not turns.can_run_now()
    waiting = asyncio.ensure_future(turns.take(step(seconds, taken, "b")))
    assert await waiting
    assert taken == ["a", "b"]
    assert not turns.has_backlog


async def test_fair_queue_reports_its_time_budget_spent_until_the_next_loop_iteration(
    turns, seconds
):
    assert turns.can_run_now()
    assert not turns.budget_spent()
    seconds[0] += 0.01
    assert turns.budget_spent()
    await asyncio.sleep(0)
    assert not turns.budget_spent()


async def test_fair_queue_runs_short_steps_first_for_at_most_half_a_round(turns, seconds):
    taken: list[Any] = []
    assert turns.can_run_now()
    seconds[0] += 1.0
    for number in range(3):
        turns.queue(step(seconds, taken, f"long {number}", takes=0.01))
    for number in range(5):
        turns.queue(step(seconds, taken, number, takes=0.003), short=True)
    await asyncio.sleep(0)
    assert taken == [0, 1, "long 0"]
    for _ in range(4):
        await asyncio.sleep(0)
    assert not turns.has_backlog
    assert taken == [0, 1, "long 0", 2, 3, "long 1", 4, "long 2"]


async def test_short_fair_queue_steps_use_the_whole_round_when_no_others_are_queued(turns, seconds):
    taken: list[Any] = []
    for number in range(4):
        turns.queue(step(seconds, taken, number, takes=0.003), short=True)
    await asyncio.sleep(0)
    assert taken == [0, 1, 2, 3]


async def test_fair_queue_is_overloaded_only_while_a_step_has_waited_too_long(turns, seconds):
    assert not turns.overloaded
    for _ in range(3):
        turns.queue(step(seconds, [], "a", takes=0.02))
    assert turns.has_backlog
    assert not turns.overloaded
    seconds[0] += LATE_S + 0.001
    assert turns.overloaded
    # One step runs per round, so the second and the third remain overdue for a while.
    for _ in range(3):
        assert turns.overloaded
        await asyncio.sleep(0)
    assert not turns.overloaded


@pytest.mark.parametrize("short", [False, True])
@pytest.mark.parametrize("burst_s", [0.0, 0.1])
async def test_fair_queue_is_overloaded_if_any_step_waits_beyond_the_burst_allowance(
    monkeypatch, short, burst_s
):
    now = [100.0]
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now[0])
    queue = FairQueue()
    queue.burst_s = burst_s
    queue.queue(lambda: None, short=short)
    now[0] += burst_s + 0.9 * LATE_S
    assert not queue.overloaded
    now[0] += 0.2 * LATE_S
    assert queue.overloaded
