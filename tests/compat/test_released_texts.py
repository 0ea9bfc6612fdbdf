"""Texts that released programs match, or that are stored as markers, keep their wording."""

import pytest

from agent.containers.warden.protocol import AGENT_EXITED
from agent.os_level.spawn import NO_NAMESPACE
from frameworks.jobs.core.state.records import Attempt
from frameworks.jobs.core.state.rewind import UNKNOWN_RESULT
from mesos_py.model.task_states import MACHINE_DOWN, NOT_ON_AGENT


@pytest.mark.parametrize(
    ("current", "released"),
    [
        # Released schedulers and agents match these in the master's messages.
        (MACHINE_DOWN, "shut down: its machine is down for maintenance"),
        (NOT_ON_AGENT, "its agent does not have it"),
        # A released warden can outlive its agent, and report these to an upgraded agent.
        (AGENT_EXITED, "the agent exited before the container was started"),
        (NO_NAMESPACE, "cannot enter the namespace"),
        # These are part of the format of job records.
        (Attempt.REQUEUED, "requeued"),
        (Attempt.REVOKED, "Preempted: "),
        (UNKNOWN_RESULT, "the result is unknown, because the registry was restored or accepted"),
    ],
)
def test_text_that_released_programs_or_data_depend_on_is_unchanged(current, released):
    assert current == released
