"""Events wake the job scheduler at once on a quiet cluster, and in batches on a busy one."""

import asyncio
from unittest.mock import Mock

import pytest

from master.jobs.pacing import BURST, INTERVAL_S, PacedWake


def test_events_beyond_the_burst_share_one_delayed_round(monkeypatch):
    loop, wake = Mock(**{"time.return_value": 100.0}), asyncio.Event()
    monkeypatch.setattr(asyncio, "get_running_loop", lambda: loop)
    on_event = PacedWake(wake)

    prompt = 0
    while not loop.call_at.called:
        wake.clear()
        on_event()
        prompt += wake.is_set()
    on_event()

    assert prompt in (BURST, BURST + 1)
    ((due_s, fire),) = (each.args for each in loop.call_at.call_args_list)
    assert (due_s, wake.is_set()) == (pytest.approx(100, abs=1.01 * INTERVAL_S), False)
    fire()
    assert wake.is_set()

    wake.clear()
    loop.time.return_value = 101.0
    on_event()
    assert wake.is_set()
