"""The job scheduler as a child of real masters."""

import getpass
import json
import signal
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest

from frameworks.jobs.client import JobClient
from mesos_py import TASK_RUNNING
from mesos_py.errors import Forbidden, NotFound, Unauthenticated
from mesos_py.model.task_states import is_terminal
from mesos_py.security.identity import Identity
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, Local
from tests.kit.masters import Masters
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import gone, until
from tests.kit.zookeeper import NEEDS

PLAN = """
schema = 1
consumer = [{{ path = "{}" }}]
plan = {{ name = "company", timezone = "UTC", unplanned = "refuse" }}
group = [{{ name = "compute", slot = "cpus:1" }}]
"""


def connect(cluster, identity=None):
    return JobClient(cluster.address, identity, timeout_s=LIMIT_S)


def service(name="web", **fields):
    job = {"name": name, "type": "service", "command": "exec sleep 600", "instances": 2}
    job |= {"cpus": 0.1, "mem": "32MB", "user": getpass.getuser(), "drain": "0s"}
    return {"job": job | fields}


def ready(client, count=2, name="web"):
    """Wait for `count` ready instances, and return their task IDs."""
    until(lambda: client.request("GET", f"/jobs/{name}")["ready"] == count)
    return {each["task_id"] for each in client.request("GET", f"/jobs/{name}")["tasks"]}


def live_tasks(cluster):
    return [each for each in cluster.operator.tasks() if not is_terminal(each.state)]


def scheduler_of(master):
    (child,) = psutil.Process(master.process.pid).children()
    return child


def delete(cluster, client, name="web"):
    client.request("DELETE", f"/jobs/{name}")
    until(lambda: not client.request("GET", "/jobs")["jobs"])
    assert not live_tasks(cluster)
    cluster.assert_no_internal_error()


def assert_launches_nothing(cluster, admin, reason):
    """Kill one of the two instances, and check that its replacement waits for `reason`."""
    until(lambda: [each.state for each in live_tasks(cluster)] == [TASK_RUNNING] * 2)
    victim = live_tasks(cluster)[0]
    cluster.operator.kill_task(victim.framework_id.value, victim.task_id.value)
    until(lambda: all(each.task_id != victim.task_id for each in live_tasks(cluster)))
    until(lambda: reason in str(admin.request("GET", "/jobs/web")["waits"]))
    assert len(live_tasks(cluster)) == 1


def test_service_keeps_its_tasks_when_the_scheduler_or_the_master_is_killed(tmp_path):
    with Cluster(tmp_path) as cluster, connect(cluster) as client:
        cluster.start_agent()
        assert not client.request("POST", "/jobs", body=service())["warnings"]
        tasks = ready(client)
        scheduler_of(cluster.master).kill()
        client.request("POST", "/jobs/web:scale", body={"instances": 3})
        assert tasks < (tasks := ready(client, 3))
        # Even a child that cannot read its socket must end with the master.
        (child := scheduler_of(cluster.master)).suspend()
        cluster.restart_master()
        until(lambda: gone(child.pid))
        client.request("POST", "/jobs/web:scale", body={"instances": 4})
        assert tasks < ready(client, 4)
        delete(cluster, client)


@pytest.mark.needs(*NEEDS)
def test_service_and_long_poll_survive_a_zookeeper_failover(tmp_path):
    with (
        Masters(tmp_path, count=2) as cluster,
        connect(cluster) as client,
        connect(cluster) as watcher,
        ThreadPoolExecutor() as pool,
    ):
        cluster.start_agent(resources="cpus:2;mem:512;ports:[31000-31009]")
        client.request("POST", "/jobs", body=service(ports=[{"name": "http"}]))
        tasks, query = ready(client), {"after": watcher.request("GET", "/endpoints")["revision"]}
        poll = pool.submit(watcher.request, "GET", "/endpoints", query)
        cluster.leader().kill()
        client.request("POST", "/jobs/web:scale", body={"instances": 3})
        assert tasks < ready(client, 3)
        assert tasks <= {each["task_id"] for each in poll.result()["endpoints"]}
        delete(cluster, client)


@pytest.mark.needs("root")
def test_tenants_are_isolated_and_a_revoked_owners_job_can_still_be_deleted(tmp_path):
    with (
        SecureCluster(tmp_path) as cluster,
        connect(cluster, cluster.identity("alice")) as alice,
        connect(cluster, cluster.identity("bob")) as bob,
        connect(cluster, cluster.identity("admin")) as admin,
    ):
        cluster.start_agent()
        alice.request("POST", "/jobs", body=service(user="nobody"))
        ready(alice)
        assert cluster.audit(principal="alice", login="certificate", job="web")
        assert cluster.audit(principal="alice", login="job", action="subscribe")
        assert bob.request("GET", "/jobs")["jobs"] == []
        with pytest.raises(NotFound):
            bob.request("DELETE", "/jobs/web")
        with pytest.raises(Forbidden, match="run_tasks"):
            bob.request("POST", "/jobs", body=service("other", user="nobody"))
        directory = str(cluster.authority.directory)
        assert cluster.cli("security", "revoke", directory, "alice", "--apply").code == 0
        cluster.restart_master()
        assert_launches_nothing(cluster, admin, "not authorized")
        delete(cluster, admin)


def test_anonymous_job_launches_nothing_once_frameworks_need_a_login(tmp_path):
    credentials = tmp_path / "credentials.json"
    credentials.write_text(json.dumps({"credentials": [{"principal": "a", "secret": "b"}]}))
    identity, port_file = Identity().with_authorization("Basic YTpi"), tmp_path / "http"
    with (
        Cluster(tmp_path, http_port_file=str(port_file)) as cluster,
        connect(cluster) as anonymous,
        connect(cluster, identity) as admin,
    ):
        cluster.start_agent()
        anonymous.request("POST", "/jobs", body=service())
        ready(anonymous)
        cluster.master.flags["credentials"] = str(credentials)
        cluster.restart_master()
        with pytest.raises(Unauthenticated):
            anonymous.request("POST", "/jobs/web:stop")
        port, body = int(port_file.read_text()), service("new", instances=0)
        statuses = [
            request(each, port, "/jobs/v1/jobs", body)[0] for each in (Identity(), identity)
        ]
        assert statuses == [401, 200]
        admin.request("DELETE", "/jobs/new")
        assert_launches_nothing(cluster, admin, "need a login")
        delete(cluster, admin)


def test_job_launches_nothing_while_the_plan_refuses_its_role(tmp_path):
    with Cluster(tmp_path, allocator="plan") as cluster, connect(cluster) as client:
        cluster.start_agent()
        client.request("POST", "/jobs", body=service(role="eng"))
        ready(client)
        cluster.operator.apply_plan(PLAN.format("ads"))
        scheduler_of(cluster.master).kill()
        assert_launches_nothing(cluster, client, "not a consumer")
        cluster.operator.apply_plan(PLAN.format("eng"))
        ready(client)
        delete(cluster, client)


def test_local_cluster_stores_jobs_and_leaves_no_process_after_ctrl_c(tmp_path):
    with Local(tmp_path) as local, JobClient(local.master, timeout_s=LIMIT_S) as client:
        assert not client.request("POST", "/jobs", body=service())["warnings"]
        ready(client)
        descendants = psutil.Process(local.process.pid).children(recursive=True)
        local.process.send_signal(signal.SIGINT)
        local.process.wait(LIMIT_S)
        assert all(gone(each.pid) for each in descendants)
