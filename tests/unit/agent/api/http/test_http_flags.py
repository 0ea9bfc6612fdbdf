"""The address at which executors reach the agent's HTTP API."""

import pytest

from agent.api.http.flags import executor_ip


@pytest.mark.parametrize(
    ("ip", "advertised", "expected"),
    [
        ("10.0.0.2", None, "10.0.0.2"),
        # Remote clients go through NAT; local executors do not need to.
        ("10.0.0.2", "192.0.2.1", "10.0.0.2"),
        ("0.0.0.0", "192.0.2.1", "192.0.2.1"),
        ("0.0.0.0", None, "127.0.0.1"),
        ("::", None, "::1"),
    ],
)
def test_agent_ip_given_to_executors_prefers_bound_then_advertised_then_loopback(
    ip, advertised, expected
):
    assert executor_ip(ip, advertised) == expected
