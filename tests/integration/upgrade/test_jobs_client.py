"""The jobs client against older masters."""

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


@pytest.mark.extended
@pytest.mark.parametrize("version", ["0.3.0"])
def test_master_without_submissions_serves_jobs_and_detached_runs(tmp_path, release):
    cluster = Cluster(tmp_path)
    live.use_python(cluster.master, release.python)
    with cluster, JobClient(cluster.address, timeout_s=LIMIT_S) as client:
        for call in (client.submissions, lambda: client.submit({"command": "true"})):
            with pytest.raises(UnsupportedProtocol, match="too old for submissions"):
                call()
        name = cluster.cli("run", "--detach", "true").out.decode().strip()
        assert client.status(name).last_run.run == 1
        assert client.start(name).run == 2
        assert client.apply({"name": "web", "type": "service", "command": "true"}).created
        assert len(client.jobs()) == 2
