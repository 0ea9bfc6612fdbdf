"""Scoped handling of the signals that terminate a command."""

import asyncio
import os
import signal

import pytest

from mesos_py.base.signals import ENDING, on_ending_signals


@pytest.mark.parametrize("number", ENDING)
async def test_signal_handler_applies_only_inside_its_context_manager(number):
    reported = asyncio.get_running_loop().create_future()
    with on_ending_signals(reported.set_result):
        os.kill(os.getpid(), number)
        assert await reported == number
    assert asyncio.get_running_loop().remove_signal_handler(number) is False
    default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
    assert signal.getsignal(number) == default


async def test_hangup_stays_ignored_under_nohup():
    previous = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with on_ending_signals(print):
            assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
        assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, previous)
