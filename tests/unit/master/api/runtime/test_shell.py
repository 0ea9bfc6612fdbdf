"""The shell's timer: it wakes the core at each deadline, even after exceptions."""

import asyncio
from typing import Any, cast

import pytest

from master.api.runtime.leader_lease import LeaderLease
from master.api.runtime.links import Links
from master.api.runtime.shell import BATCH_S_PER_STREAM, Shell
from mesos_py.base.clock import Now
from mesos_py.v1 import agent_pb2


class Core:
    """A minimal core for the shell; its deadlines are in loop time."""

    def __init__(self):
        self.deadlines = []
        self.ticks = []
        self.woken = asyncio.Event()
        self.error = None
        self.deadline_error = None

    def next_deadline_s(self):
        if self.deadline_error is not None:
            raise self.deadline_error
        return min(self.deadlines, default=None)

    def tick(self, now, seconds_of, behind=False):
        self.ticks.append(now.monotonic_s)
        self.woken.set()
        assert seconds_of() <= seconds_of()
        self.deadlines = [at for at in self.deadlines if at > now.monotonic_s]
        if self.error is not None:
            raise self.error


class LoopClock:
    def now(self):
        return Now(asyncio.get_running_loop().time(), 0.0)


@pytest.fixture
async def shell():
    made = Shell(cast("Any", Core()), LoopClock())
    yield made
    made.stop()


def armed_s(shell):
    """Return when the shell will wake the core, or None for never."""
    return shell._timer.when() if shell._timer is not None else None


async def woken(shell):
    """Run the loop until the core is woken."""
    async with asyncio.timeout(5):
        await shell.core.woken.wait()


async def rounds_until(done):
    """Run loop iterations without sleeping until `done` returns true."""
    async with asyncio.timeout(5):
        while not done():  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_master_timer_is_not_armed_without_deadlines(shell):
    shell.rearm()
    assert armed_s(shell) is None


async def test_master_timer_fires_at_a_deadline_and_is_armed_for_the_next(shell):
    now_s = shell.now().monotonic_s
    shell.core.deadlines = [now_s, now_s + 50]
    shell.rearm()
    await woken(shell)
    assert armed_s(shell) == now_s + 50


async def test_an_earlier_deadline_moves_the_master_timer_and_a_later_one_does_not(shell):
    now_s = shell.now().monotonic_s
    for deadline_s, expected in [(50, 50), (70, 50), (30, 30)]:
        shell.core.deadlines = [now_s + deadline_s]
        shell.rearm()
        assert armed_s(shell) == now_s + expected


async def test_exception_in_a_master_tick_is_counted_and_the_timer_is_rearmed(shell):
    now_s = shell.now().monotonic_s
    shell.core.deadlines = [now_s, now_s + 50]
    shell.core.error = RuntimeError("a bad record")
    shell.rearm()
    await woken(shell)
    assert shell.failures == 1
    assert armed_s(shell) == now_s + 50


async def test_master_retries_a_failed_next_deadline_lookup_after_a_second(shell):
    shell.core.deadline_error = RuntimeError("an allocator's fault")
    before_s = shell.now().monotonic_s
    shell.rearm()
    assert shell.failures == 1
    assert before_s + 1 <= armed_s(shell) <= shell.now().monotonic_s + 1


async def test_exception_in_a_master_handler_is_caught_and_counted(shell):
    def step(number, *, name):
        assert (number, name) == (1, "a")
        raise RuntimeError("one bad message")

    assert not shell.guarded("step", step, 1, name="a")
    assert shell.failures == 1
    assert shell.guarded("step", lambda: None)
    assert shell.failures == 1


async def test_master_handler_cancellation_propagates_and_is_not_counted_as_a_failure(shell):
    def step():
        raise asyncio.CancelledError

    with pytest.raises(asyncio.CancelledError):
        shell.guarded("step", step)
    assert shell.failures == 0


async def test_stopped_master_runtime_cancels_its_timer(shell):
    shell.core.deadlines = [shell.now().monotonic_s + 50]
    shell.rearm()
    shell.stop()
    shell.stop()
    assert armed_s(shell) is None
    assert shell.core.ticks == []


async def test_master_tick_is_deferred_while_the_leader_lease_is_suspended():
    certainty = LeaderLease()
    shell: Any = Shell(cast("Any", Core()), LoopClock(), certainty)
    due_s = shell.now().monotonic_s
    certainty.suspend()
    shell.core.deadlines = [due_s]
    shell.rearm()
    await rounds_until(lambda: armed_s(shell) > due_s)  # the timer fired and was rearmed
    assert shell.core.ticks == []
    certainty.resume()
    await woken(shell)
    assert shell.core.ticks[0] >= due_s
    shell.stop()


async def test_master_never_ticks_after_the_leader_lease_ends():
    certainty = LeaderLease()
    shell: Any = Shell(cast("Any", Core()), LoopClock(), certainty)
    certainty.end()
    shell.core.deadlines = [shell.now().monotonic_s]
    shell.rearm()
    await rounds_until(lambda: armed_s(shell) is None)  # the timer fired and was not rearmed
    assert shell.core.ticks == []


async def test_master_timer_rearm_requests_in_one_loop_iteration_are_coalesced(shell):
    asked = []
    shell.core.next_deadline_s = lambda: asked.append(1)
    for _ in range(5):
        shell.rearm_soon()
    assert asked == []
    await asyncio.sleep(0)
    assert asked == [1]
    shell.rearm_soon()
    shell.stop()
    await asyncio.sleep(0)
    assert asked == [1]


async def batching(shell, streams, max_interval_s=60.0):
    """Open streams and tick once, so that the shell sees their number. Return the last link."""
    links = Links(100, 10_000)
    link = [links.open("peer", lambda: None) for _ in range(streams)][-1]
    shell.batch_events(links, max_interval_s)
    shell.core.deadlines = [shell.now().monotonic_s]
    shell.rearm()
    await woken(shell)
    links.to_agent(link.number, agent_pb2.Event(type=agent_pb2.Event.PING))
    return link


@pytest.mark.parametrize(("streams", "max_interval_s"), [(999, 60.0), (2000, 0.0)])
async def test_events_are_not_batched_in_a_small_cluster_or_with_a_zero_interval(
    shell, streams, max_interval_s
):
    link = await batching(shell, streams, max_interval_s)
    assert len(link.queue) == 1


@pytest.mark.parametrize("max_interval_s", [60.0, 0.003])
async def test_large_cluster_batches_ticks_and_events_once_per_interval(shell, max_interval_s):
    link = await batching(shell, 2000, max_interval_s)
    assert len(link.queue) == 0
    shell.core.deadlines = [shell.now().monotonic_s]
    shell.rearm()
    interval_s = min(max_interval_s, 2000 * BATCH_S_PER_STREAM)
    assert armed_s(shell) == shell.core.ticks[0] + interval_s
    await rounds_until(lambda: len(link.queue) == 1)


async def test_batched_event_is_flushed_even_if_the_master_has_no_deadlines(shell):
    link = await batching(shell, 2000)
    await rounds_until(lambda: len(link.queue) == 1)
    assert len(shell.core.ticks) == 2
