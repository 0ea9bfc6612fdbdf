"""Prometheus with the shipped files, on a secure three-master cluster with real faults."""

import datetime
import json
import shutil
import socket
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from frameworks.jobs.client import JobClient
from mesos_py.resources import Resources
from mesos_py.security.authorization import grants
from mesos_py.v1 import operator_pb2 as op
from tests.kit.cluster import LOOPBACK, Daemon
from tests.kit.framework import Framework
from tests.kit.prometheus import dashboard_queries, prometheus
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until
from tests.kit.zookeeper import NEEDS, Ensemble

pytestmark = pytest.mark.needs("prometheus", "root", *NEEDS)

AGENTS_UP = 'up{job="mesos-py-agent"} == 1'


class ThreeMasters(SecureCluster):
    def __init__(self, directory, url):
        super().__init__(directory, zk=url, zk_session_timeout="6s")
        self.url = url
        self.authority.issue_certificate("prometheus")
        self.authority.grant("prometheus", grants.METRICS)
        for name in ("second", "third"):
            flags = self.master.flags | {"http_port_file": str(directory / f"{name}.http")}
            self.masters.append(Daemon("master", name, directory, flags))

    @property
    def address(self):
        return self.url

    def leader(self):
        self.operator.agents()  # Unlike GET_MASTER, this waits for the leader.
        info = self.operator.execute(op.Call(type=op.Call.GET_MASTER)).get_master.master_info
        return next(each for each in self.masters if each.port == info.grpc_port)

    def doctor(self, *args):
        """Return the checks that find a problem or cannot run."""
        rows = json.loads(self.cli("doctor", "--json", "--timeout", "60s", *args).out)
        assert len({row["subject"] for row in rows if row["subject"].startswith("master")}) == 3
        return {row["check"] for row in rows if row["status"] in ("problem", "skipped")}


@pytest.fixture
def zookeeper(tmp_path):
    with Ensemble(tmp_path / "zookeeper") as ensemble:
        yield ensemble


@pytest.fixture
def cluster(tmp_path, zookeeper):
    (tmp_path / "cluster").mkdir()
    tmp_path.chmod(0o755)
    with ThreeMasters(tmp_path / "cluster", zookeeper.url("/mesos")) as made:
        for each in made.masters:
            if not each.alive:
                each.start()
            port = Path(each.flags["http_port_file"]).read_text().strip()
            each.flags |= {"port": str(each.port), "http_port": port}
        made.start_agent("a")
        yield made


@pytest.fixture
def monitor(tmp_path, cluster):
    ports = [int(each.flags["http_port"]) for each in cluster.masters]
    with prometheus(tmp_path / "prometheus", cluster.identity_dir("prometheus"), ports) as server:
        until(lambda: len(server.query("count_over_time(mesos_py_agent_tasks[1h]) > 2")) == 1)
        server.wait_until_quiet()
        # Alerts such as NoLeader may have fired before the first scrape.
        server.forget_alerts()
        yield server


@contextmanager
def limited(daemon, kind, soft):
    process = psutil.Process(daemon.process.pid)
    before = process.rlimit(kind)
    process.rlimit(kind, (soft, before[1]))
    try:
        yield
    finally:
        process.rlimit(kind, before)


def start_on_small_disk(agent):
    """Start an agent on a private tmpfs, and return a path to it."""
    agent.work_dir.mkdir()
    script = 'mount -t tmpfs -o size=32m,mode=755 tmpfs "$0" && exec "$@"'
    argv = ["unshare", "--mount", "sh", "-c", script, str(agent.work_dir), *agent.argv()]
    agent.argv = lambda: argv
    return Path(f"/proc/{agent.start().process.pid}/root{agent.work_dir}")


def apply_job(cluster, name, **fields):
    job = {"name": name, "type": "service", "command": "false", "cpus": 0.1, **fields}
    with JobClient(cluster.address, identity=cluster.identity("admin")) as client:
        client.request("POST", "/jobs", body={"job": job})


@pytest.mark.extended
def test_master_faults_fire_alerts_and_discovery_survives_a_failover(cluster, monitor, zookeeper):
    assert cluster.doctor() == set()
    assert request(cluster.identity("prometheus"), cluster.http_port, "/flags")[0] == 403
    old = cluster.leader()
    old.kill()
    monitor.wait_for("MasterDown", instance=f"{LOOPBACK}:{old.flags['http_port']}")
    listed = ",".join(f"{LOOPBACK}:{each.port}" for each in cluster.masters)
    cluster.start_agent("b")
    until(lambda: sorted(each["hostname"] for each in monitor.query(AGENTS_UP)) == ["a", "b"])
    assert "reachability" in cluster.doctor("--master", listed)
    old.start()

    def fail_over():
        leader = cluster.leader()
        leader.stop()
        leader.start()
        return monitor.has_fired("FrequentFailovers")

    until(fail_over)
    until(lambda: not monitor.query('ALERTS{alertname="MesosPyNoLeader"}'))
    monitor.forget_alerts()
    zookeeper.pause()
    monitor.wait_for("NoLeader")
    until(lambda: len(monitor.query(AGENTS_UP)) == 2)
    zookeeper.cont()
    cluster.leader()
    assert cluster.cli("security", "apply", str(cluster.authority.directory)).code in (0, 5)
    until(lambda: len(monitor.query("mesos_py_master_security_policy_version == 1")) == 3)
    until(lambda: not cluster.doctor())
    monitor.wait_until_quiet()


@pytest.mark.extended
def test_agent_faults_fire_alerts_that_end_after_the_repair(cluster, monitor):
    a = cluster.agents[0]
    a.kill()
    monitor.wait_for("AgentDown", hostname="a")
    monitor.wait_for("NoActiveAgents")

    def restart():
        a.start()
        since = time.time()
        until(lambda: monitor.query(f"mesos_py_agent_time_seconds > {since}"))
        a.kill()
        return monitor.has_fired("DaemonRestarting", hostname="a")

    until(restart)
    a.start()
    with limited(a, psutil.RLIMIT_NOFILE, int(psutil.Process(a.process.pid).num_fds() * 1.2)):
        monitor.wait_for("DescriptorsLow", hostname="a")

    sick = cluster.agent("sick", health_script="/bin/false", health_interval="200ms")
    cluster.authority.issue_daemon("agent", "sick", ["sick"], datetime.timedelta(days=2))
    filler = start_on_small_disk(sick) / "filler"
    filler.write_bytes(bytes(shutil.disk_usage(filler.parent).free - (1 << 20)))
    (cluster.identity_dir("sick") / "cert.pem").write_text("damaged")
    for check in ("script", "disk_space"):
        monitor.wait_for("AgentUnhealthy", hostname="sick", check=check)
    for alert in ("DiskLow", "CertificateExpiring", "SecuritySettingsStale"):
        monitor.wait_for(alert, hostname="sick")
    assert cluster.doctor() == {"health", "disk", "certificate", "policy"}
    sick.stop()

    lax = cluster.start_agent("lax", acls='{"permissive": true}')
    monitor.forget_alerts()
    monitor.wait_for("PolicyOutdated")
    lax.stop()

    with socket.socket() as closed:
        closed.bind((LOOPBACK, 0))
        hidden = cluster.start_agent("hidden", advertise_http_port=str(closed.getsockname()[1]))
        monitor.wait_for("AgentScrapeFailing", hostname="hidden")
        hidden.stop()

    # Move the original, or the copy would find it on this host and never ask the master.
    a.kill()
    clone = Daemon("agent", "clone", cluster.directory, a.flags)
    cluster.agents.append(clone)
    subprocess.run(["cp", "-a", a.work_dir, clone.work_dir], check=True)
    a.work_dir = a.work_dir.rename(cluster.directory / "moved")
    a.start()
    assert clone.launch().wait() == 2
    monitor.wait_for("AgentCloned")
    monitor.wait_until_quiet()


@pytest.mark.extended
def test_workload_faults_fire_alerts_and_fill_the_dashboard(cluster, monitor):
    assert cluster.cli("run", "-n", "20", "true").code == 0
    monitor.wait_until_quiet()

    def run_until(alert, command):
        until(lambda: cluster.cli("run", "-n", "20", command) and monitor.has_fired(alert))

    run_until("TasksFailing", "false")
    with limited(cluster.leader(), psutil.RLIMIT_FSIZE, 1):
        run_until("AuditRecordsLost", "true")
    with Framework(cluster.address, driver={"identity": cluster.identity("admin")}) as framework:
        framework.run("exec sleep 600", cpus=4)
        framework.driver.request_resources([("big", Resources.of(cpus=4, mem=16), 2)])
        monitor.wait_for("CapacityLow", resource="cpus")
        monitor.wait_for("TasksWaiting", role="*")
        cluster.start_agent("sick", health_script="/bin/false")
        cluster.start_agent("dead").kill()
        apply_job(cluster, "web")
        apply_job(cluster, "batch", type="batch")
        for query in dashboard_queries():
            until(lambda query=query: monitor.query(query))


def test_services_are_discovered_and_job_faults_fire_alerts(cluster, monitor):
    def scraped():
        return sorted(each["index"] for each in monitor.query('served{service="shop/web"}'))

    assert not monitor.query("mesos_py_master_job_scheduler_up")
    cluster.start_agent("b", hostname=LOOPBACK)
    server = f"{sys.executable} -m http.server -b {LOOPBACK} $PORT"
    web = {
        "command": f"echo served 1 > metrics; exec {server}",
        "ports": [{"name": "metrics"}, {"name": "unused"}],
        "require": {"hostname": LOOPBACK},
        "health": {"tcp": True, "interval": "1s"},
        "update": {"stable_for": "0s", "failures": 1},
    }
    apply_job(cluster, "shop/web", **web, instances=2)
    until(lambda: scraped() == ["0", "1"])
    assert len(monitor.query('up{job="services"}')) == 2

    apply_job(cluster, "shop/web", **web | {"command": "false"}, instances=2)
    apply_job(cluster, "huge", cpus=64)
    apply_job(cluster, "often", type="batch", command="sleep 3; false", schedule={"every": "2s"})
    monitor.wait_for("JobUpdateFailed", name="shop/web", state="rolled_back")
    monitor.wait_for("JobDown", name="huge")
    monitor.wait_for("JobRunFailed", name="often")
    monitor.wait_for("JobRunsSkipped", name="often")

    children = psutil.Process(cluster.leader().process.pid).children()
    (scheduler,) = (each for each in children if each.cmdline()[-1] == "master.jobs")
    scheduler.suspend()
    try:
        monitor.wait_for("JobSchedulerDown")
        assert monitor.query('mesos_py_master_job_ready_instances{name="shop/web"} == 2')
    finally:
        scheduler.kill()
    until(lambda: monitor.query("mesos_py_master_job_scheduler_restarts_total == 1"))
    monitor.wait_for("JobRunsMissed", name="often")

    old = cluster.leader()
    old.stop()
    old.start()
    apply_job(cluster, "shop/web", **web, instances=1)
    until(lambda: scraped() == ["0"])
