"""The jobs client against masters that have no job scheduler."""

import pytest

from frameworks.jobs.client import JobClient
from mesos_py.errors import UnsupportedProtocol
from tests.compat import live
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S


@pytest.mark.extended
@pytest.mark.parametrize("version", ["0.1.0", "0.2.0"])
def test_old_master_is_reported_as_too_old_for_jobs(tmp_path, release):
    cluster = Cluster(tmp_path)
    live.use_python(cluster.master, release.python)
    with cluster, JobClient(cluster.address, timeout_s=LIMIT_S) as client:
        with pytest.raises(UnsupportedProtocol, match="too old for jobs"):
            client.request("GET", "/jobs")
