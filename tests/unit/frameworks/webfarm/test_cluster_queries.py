"""Agent address lookup when the master is unreachable."""

import pytest

from frameworks.webfarm.cluster_queries import ClusterQueries
from mesos_py.errors import Unavailable

NOBODY = "127.0.0.1:1"


async def test_agent_address_falls_back_to_resolving_the_hostname():
    assert await ClusterQueries(NOBODY).address("agent-1", "localhost") in ("127.0.0.1", "::1")
    assert await ClusterQueries(NOBODY).address("agent-1", "10.0.0.7") == "10.0.0.7"


async def test_unresolvable_hostname_raises_unavailable():
    with pytest.raises(Unavailable, match=r"cannot resolve 'no such host\.invalid'"):
        await ClusterQueries(NOBODY).address("agent-1", "no such host.invalid")


async def test_web_farm_wait_reasons_are_empty_when_the_master_is_unreachable():
    assert await ClusterQueries(NOBODY).reasons("framework-1") == []
