"""Teardown on a master whose agents are still re-registering."""

from types import SimpleNamespace
from typing import Any

import pytest

from frameworks.runtime import failover
from mesos_py.errors import NotFound


class NewLeader:
    """A master whose only agent re-registers at the third query, bringing the framework `known`."""

    def __init__(self):
        self.queries = 0
        self.removed = []

    def agents(self):
        self.queries += 1
        return [SimpleNamespace(state="expected" if self.queries < 3 else "connected")]

    def teardown(self, framework_id):
        if self.queries < 3 or framework_id != "known":
            raise NotFound("framework", framework_id, "unknown")
        self.removed.append(framework_id)


def test_teardown_retries_only_while_agents_are_expected_to_reregister(monkeypatch):
    monkeypatch.setattr(failover, "POLL_S", 0)
    master: Any = NewLeader()
    failover.teardown(master, "known")
    with pytest.raises(NotFound):
        failover.teardown(master, "other")
    assert (master.removed, master.queries) == (["known"], 4)
