"""Test a real master whose registry is deleted under a running service."""

import pytest
from click.testing import CliRunner

from master.backup.accept import accept
from mesos_py.errors import Conflict
from mesos_py.model.job_requests import content_of, make_request
from mesos_py.v1.types_pb2 import TASK_RUNNING
from tests.kit.cluster import Cluster
from tests.kit.waiting import until

WEB = {"name": "web", "type": "service", "command": "exec sleep 1000", "cpus": 0.1}


def test_lost_registry_is_reported_and_the_service_is_adopted_after_accept(tmp_path):
    with Cluster(tmp_path, agent_reregister_timeout="5s") as cluster:

        def ask(method, path, body=None):
            return content_of(cluster.operator.call_jobs(make_request(method, path, None, body)))

        def running():
            return [t.task_id.value for t in cluster.operator.tasks() if t.state == TASK_RUNNING]

        def run_accept():
            return CliRunner().invoke(accept, ["--master", cluster.address]).output

        cluster.start_agent()
        assert "nothing changed" in run_accept()
        ask("POST", "/jobs", {"job": WEB})
        until(running)
        before = running()
        cluster.master.stop()
        for each in cluster.master.work_dir.glob("registry.sqlite*"):
            each.unlink()
        cluster.master.start()
        cluster.wait_until(lambda: running() == before)

        until(lambda: "it was empty, but master" in cluster.master.log)
        assert cluster.metrics()["master/registry_suspect"] == 1
        assert "the registry is suspect" in ask("GET", "/jobs")["warning"]
        assert "the registry is suspect" in cluster.operator.explain()[0].findings[0]
        with pytest.raises(Conflict, match="registry accept"):
            ask("POST", "/jobs", {"job": WEB})
        with pytest.raises(Conflict, match="registry accept"):
            cluster.operator.mark_agent_gone(cluster.agent_id("a"))

        assert "accepted the registry" in run_accept()
        assert [each["task_id"] for each in ask("GET", "/jobs")["orphans"]] == before
        ask("POST", "/jobs", {"job": WEB})
        until(lambda: ask("GET", "/jobs/web")["ready"])
        assert [each["task_id"] for each in ask("GET", "/jobs/web")["tasks"]] == before
        assert cluster.metrics()["master/registry_suspect"] == 0
