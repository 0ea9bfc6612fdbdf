"""Operator calls that allow for a newly elected master whose agents have not re-registered."""

from __future__ import annotations

import time
from typing import Final

from mesos_py.errors import NotFound
from mesos_py.operator import OperatorClient
from mesos_py.wait_reasons import awaits_agents

# An agent that takes longer probably died during the failover.
REREGISTER_S: Final = 30.0
POLL_S: Final = 0.5


def teardown(client: OperatorClient, framework_id: str) -> None:
    """Tear down a framework that the master may yet have to learn of from its agents.

    Raises NotFound and MasterUnreachable.
    """
    recovering = awaits_agents(client.agents())
    deadline_s = time.monotonic() + REREGISTER_S
    while True:
        try:
            client.teardown(framework_id)
            return
        except NotFound:
            if not recovering or time.monotonic() >= deadline_s:
                raise
        time.sleep(POLL_S)
        recovering = awaits_agents(client.agents())
