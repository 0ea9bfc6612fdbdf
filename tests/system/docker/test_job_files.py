"""A job's files in the Docker container of a confined user."""

import pytest

from tests.kit.agent.dockerd import IMAGE, NEEDS
from tests.kit.cluster import ON, Cluster
from tests.kit.job_files import assert_files_reach_image
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)


def test_tenant_gets_files_at_absolute_paths_and_leaves_none_behind(tmp_path, dockerd):
    names = (each.removeprefix("--") for each in dockerd.flags[::2])
    flags = dict(zip(names, dockerd.flags[1::2], strict=True))
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent(isolate_users=ON, **flags)

        assert_files_reach_image(cluster, IMAGE, "nobody")

        until(lambda: not list(agent.work_dir.glob("tmp/[!.]*")))
