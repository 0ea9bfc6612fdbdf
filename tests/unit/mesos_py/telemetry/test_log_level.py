"""Temporary increases of the log verbosity."""

import asyncio

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs
from mesos_py.telemetry.log_level import Verbosity


@pytest.fixture
def verbosity():
    usual = logs.level()
    logs.set_level("error")
    made = Verbosity()
    yield made
    made.end()
    logs.set_level(usual)


async def test_log_level_is_restored_when_the_duration_expires(verbosity):
    verbosity.set(2, 0.0)
    assert (verbosity.level, logs.level()) == (2, "debug")
    later = asyncio.Event()
    asyncio.get_running_loop().call_later(0.0, later.set)
    await later.wait()
    assert logs.level() == "error"


async def test_latest_verbosity_setting_wins(verbosity):
    verbosity.set(1, 3600.0)
    verbosity.set(3, 3600.0)
    assert (verbosity.level, logs.level()) == (3, "debug")
    verbosity.set(0, 0.0)
    assert (verbosity.level, logs.level()) == (0, "error")
    verbosity.end()
    assert logs.level() == "error"


@pytest.mark.parametrize("duration_s", [-1.0, 366 * 86400.0, float("nan")])
async def test_invalid_duration_is_rejected_and_keeps_the_log_level(verbosity, duration_s):
    with pytest.raises(InvalidValue, match="duration"):
        verbosity.set(1, duration_s)
    assert (verbosity.level, logs.level()) == (0, "error")
