"""What `security apply`, `revoke` and `status` say about an agent that lacks the policy."""

import pytest

from mesos_py.cli.commands.security.applying import _describe


@pytest.mark.parametrize("state", ["connected", "disconnected", "unreachable", "expected"])
def test_security_directory_is_advised_only_for_a_connected_agent(state):
    [line] = _describe([{"hostname": "gpu1", "state": state, "policy": None}])
    assert line.startswith(f"agent gpu1 is {state}")
    assert ("give it --security-dir" in line) == (state == "connected")
