"""/logging/toggle: its parameters and their effect."""

import pytest
from aiohttp.test_utils import make_mocked_request

from mesos_py.errors import InvalidValue
from mesos_py.http.log_toggle import PATH, LoggingToggle
from mesos_py.telemetry import logs
from mesos_py.telemetry.log_level import Verbosity


@pytest.fixture
async def toggle():
    usual = logs.level()
    logs.set_level("error")
    made = LoggingToggle()
    yield made
    await asked(made, "?level=0&duration=1secs")
    logs.set_level(usual)


async def asked(toggle, query="", method="GET"):
    answer = await toggle.answer(make_mocked_request(method, PATH + query))
    assert answer.status == 200
    return answer.text


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_logging_toggle_raises_the_log_level_and_level_0_restores_it(toggle, method):
    assert await asked(toggle, method=method) == "0\n"
    assert await asked(toggle, "?level=2&duration=1.5hrs", method) is None
    assert (await asked(toggle), logs.level()) == ("2\n", "debug")
    assert await asked(toggle, "?level=0&duration=1secs", method) is None
    assert (await asked(toggle), logs.level()) == ("0\n", "error")


async def test_latest_verbosity_change_wins_regardless_of_its_source(toggle):
    await asked(toggle, "?level=2&duration=1hrs")
    other = Verbosity()
    other.set(1, 3600.0)
    assert await asked(toggle) == "1\n"
    # The end restores the level from the flags, not one that another caller set.
    other.end()
    assert (await asked(toggle), logs.level()) == ("0\n", "error")


@pytest.mark.parametrize(
    "query",
    [
        *("?level=1", "?duration=1secs", "?level=x&duration=1secs", "?level=-1&duration=1secs"),
        *("?level=1.5&duration=1secs", "?level=&duration=1secs", "?level=1&duration=1"),
        *("?level=1&duration=1s", "?level=1&duration=-1secs", "?level=1&duration="),
        *("?level=1&duration=53weeks", "?level=1&duration=99999999999999weeks"),
    ],
)
async def test_invalid_logging_toggle_query_is_rejected_and_keeps_the_log_level(toggle, query):
    with pytest.raises(InvalidValue):
        await asked(toggle, query)
    assert (await asked(toggle), logs.level()) == ("0\n", "error")
