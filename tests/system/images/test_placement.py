"""Agents advertise their image runtimes."""

import pytest

from tests.kit.cluster import Cluster
from tests.kit.images import FLAGS, NEEDS

pytestmark = pytest.mark.needs(*NEEDS)


def test_agent_that_enables_images_keeps_its_id_and_advertises_runc(tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent(tasks_on_exit="keep")
        agent_id = cluster.agent_id("a")
        refused = cluster.cli("run", "-q", "--gang", "-n", "2", "--image", "localhost/app", "true")
        assert (refused.code, "--image-providers docker" in refused.err) == (4, True)

        agent.stop()
        agent.flags.update(FLAGS)
        agent.start()
        assert cluster.agent_id("a") == agent_id
        assert "runc" in cluster.cli("agents").out.decode()
