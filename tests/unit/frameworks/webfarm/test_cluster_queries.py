"""Where agents are, without a master that answers."""

import pytest

from frameworks.webfarm.cluster_queries import ClusterQueries
from mesos_py.errors import Unavailable

NOBODY = "127.0.0.1:1"


async def test_a_name_that_means_something_will_do():
    assert await ClusterQueries(NOBODY).address("agent-1", "localhost") in ("127.0.0.1", "::1")
    assert await ClusterQueries(NOBODY).address("agent-1", "10.0.0.7") == "10.0.0.7"


async def test_a_name_that_means_nothing_is_said():
    with pytest.raises(Unavailable, match=r"cannot resolve 'no such host\.invalid'"):
        await ClusterQueries(NOBODY).address("agent-1", "no such host.invalid")


async def test_without_a_master_there_are_no_reasons():
    assert await ClusterQueries(NOBODY).reasons("framework-1") == []
