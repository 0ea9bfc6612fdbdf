import pytest

from tests.kit.cluster import Cluster


@pytest.fixture
def cluster(tmp_path):
    """Return a cluster without security or isolators."""
    with Cluster(tmp_path) as made:
        made.start_agent(resources="cpus:8;mem:8192;ports:[21000-21009]")
        yield made
