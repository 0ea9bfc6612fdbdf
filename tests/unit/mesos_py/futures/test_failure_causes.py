"""How the executor's scheduler explains a killed call and a removed framework."""

from unittest.mock import Mock

import pytest

from mesos_py.errors import FrameworkRemoved, Refused
from mesos_py.futures.scheduler import CallScheduler
from mesos_py.futures.wire import Kind


@pytest.mark.parametrize(
    ("report", "ending"),
    [
        ("peak 128 MB", "ran out of memory; raise mem, now 128 MB (peak 128 MB)"),
        ("", "out of memory? If so, raise mem, now 128 MB"),
    ],
)
def test_killed_call_names_its_memory_limit_with_or_without_the_agents_report(report, ending):
    scheduler, frame = Mock(**{"_pool.shape.mem_mb": 128}), Mock(kind=Kind.CRASHED, data=b"-9")
    error = CallScheduler._error(scheduler, Mock(memory_report=report), frame, [])
    assert str(error).endswith(ending)


@pytest.mark.parametrize(
    ("error", "expired"),
    [(FrameworkRemoved("gone"), True), (Refused("it has been removed"), False)],
)
def test_expiry_follows_from_the_class_of_the_error_and_not_its_text(error, expired):
    scheduler = Mock(expired=False)
    CallScheduler._on_error(scheduler, error.message, error)
    assert scheduler.expired is expired
