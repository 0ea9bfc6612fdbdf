"""Time slicing of long work, in proportion to the time that other tasks use."""

import asyncio
from typing import Any

import pytest

from mesos_py.base.time_slicing import LEAST_S, SHARE, SLICE_S, Pace, sliced

STEP_S = LEAST_S / 4


class Clock:
    """Event loop clock that advances only with simulated work."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.now_s = loop.time()

    def work(self, seconds: float) -> None:
        self.now_s += seconds


@pytest.fixture
async def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    loop = asyncio.get_running_loop()
    made = Clock(loop)
    monkeypatch.setattr(loop, "time", lambda: made.now_s)
    return made


class Others:
    """Competing task that works for a fixed duration in each turn."""

    def __init__(self, clock: Clock, each_s: float) -> None:
        self._clock = clock
        self._each_s = each_s
        # Start time of each turn.
        self.turns_s: list[float] = []
        self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        while True:
            self.turns_s.append(self._clock.now_s)
            self._clock.work(self._each_s)
            await asyncio.sleep(0)

    def waits_s(self) -> list[float]:
        """Return the waits between turns."""
        ends = [begun_s + self._each_s for begun_s in self.turns_s]
        return [begun_s - end_s for end_s, begun_s in zip(ends, self.turns_s[1:], strict=False)]

    async def end(self) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)


async def waits_s(clock: Clock, others_s: float, steps: int = 800) -> list[float]:
    """Return the competing task's waits, once the pace has measured it."""
    others, pace = Others(clock, others_s), Pace()
    for _ in range(steps):
        clock.work(STEP_S)
        await pace.step()
    await others.end()
    return others.waits_s()[1:]


@pytest.mark.parametrize(
    ("others_s", "slice_s"),
    [
        (0.0, LEAST_S),
        (LEAST_S, LEAST_S),
        (0.003 / SHARE, 0.003),
        (SLICE_S / SHARE, SLICE_S),
        (1.0, SLICE_S),
    ],
)
async def test_time_slice_scales_within_bounds_with_the_time_other_coroutines_use(
    clock: Clock, others_s: float, slice_s: float
) -> None:
    waits = await waits_s(clock, others_s)
    assert len(waits) > 10
    assert all(slice_s - STEP_S <= each <= slice_s + STEP_S for each in waits)


async def test_many_short_calls_sharing_a_time_slice_still_yield_to_the_event_loop(
    clock: Clock,
) -> None:
    others, pace = Others(clock, 0.0), Pace()

    def convert(item: int) -> int | None:
        clock.work(STEP_S)
        return item if item % 2 else None

    found: list[Any] = []
    for _ in range(100):
        found += await sliced(convert, range(2), pace)
    await others.end()
    assert found == [1] * 100
    assert max(others.waits_s()) <= LEAST_S + STEP_S


async def test_explicit_time_slice_length_may_be_below_the_default_minimum(clock: Clock) -> None:
    others = Others(clock, 0.0)
    await sliced(lambda _: clock.work(STEP_S), range(10), 0.0)
    await others.end()
    assert len(others.turns_s) >= 10
