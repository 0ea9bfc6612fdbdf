import pytest

from tests.kit.cluster import Cluster
from tests.kit.futures import Gate


@pytest.fixture(scope="module")
def mesos(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("futures")) as cluster:
        cluster.start_agent("a")
        # Connect now, or the socket would count as a leak of the first test that asks.
        cluster.operator.agents()
        yield cluster


@pytest.fixture
def gate(tmp_path):
    with Gate(tmp_path / "gate") as found:
        yield found
