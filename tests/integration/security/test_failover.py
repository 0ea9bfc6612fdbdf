"""Leader failover on a secure cluster whose ZooKeeper uses TLS and a password."""

import contextlib
import datetime
import getpass
import http.client
import os
import re
import shutil

import psutil
import pytest

from frameworks.jobs.client import JobClient
from mesos_py.errors import Forbidden
from mesos_py.model.task_states import TASK_FINISHED
from mesos_py.operator import OperatorClient
from mesos_py.security.authorization import grants
from mesos_py.security.tls import certificates
from mesos_py.uploads import Upload
from mesos_py.v1.transfer_pb2 import PutUploadRequest
from tests.kit.cluster import LOOPBACK, Daemon
from tests.kit.framework import Framework, pid_of
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster
from tests.kit.waiting import gone, until
from tests.kit.zookeeper import NEEDS, Ensemble

pytestmark = pytest.mark.needs(*NEEDS)


class TwoMasters(SecureCluster):
    """A cluster whose standby has a certificate for the name `localhost` only."""

    def __init__(self, directory, leader_front, standby_front):
        super().__init__(directory, front=leader_front, zk_session_timeout="4s")
        identity = self.authority.issue_certificate("zookeeper", [LOOPBACK])
        self.zookeeper = Ensemble(directory / "zookeeper", identity=identity)
        flags = {"front": standby_front, "hostname": "localhost", "first_offer_timeout": "0s"}
        flags |= {"security_dir": str(self._name_only_identity()), "zk_session_timeout": "4s"}
        flags["http_port_file"] = str(directory / "standby.http")
        self.standby = Daemon("master", "standby", directory, flags)
        self.masters.append(self.standby)

    def _name_only_identity(self):
        # `Authority` always adds the loopback addresses.
        directory = shutil.copytree(
            self.identity_dir("master"), self.identity_dir("standby"), symlinks=True
        )
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        pair = certificates.issue(
            self.authority.ca.signer(), "master", ["localhost"], now, 90 * day
        )
        (directory / "cert.pem").write_bytes(certificates.pem_of(pair.certificate))
        (directory / "key.pem").write_bytes(pair.key_pem)
        return directory

    @property
    def address(self):
        # Only masters have the password.
        return self.zookeeper.tls_url("/mesos")

    def others(self):
        return {server.pid for server in self.zookeeper.servers if server.alive}

    def framework(self, principal, **options):
        return Framework(self.address, driver={"identity": self.identity(principal)}, **options)


@pytest.fixture(
    params=[("grpc", "lean"), pytest.param(("lean", "grpc"), marks=pytest.mark.extended)]
)
def cluster(request, tmp_path):
    made = TwoMasters(tmp_path, *request.param)
    # Two principals with the same permissions.
    for name in ("carol", "dave"):
        made.authority.issue_certificate(name)
        made.authority.grant(name, grants.user_grants(name, ["*"], [getpass.getuser()]))
    with made.zookeeper:
        (tmp_path / "zk-url").write_text(made.zookeeper.tls_url("/mesos", "masters:secret"))
        for master in made.masters:
            master.flags["zk"] = f"file://{tmp_path}/zk-url"
        with made:
            made.operator.version()
            made.standby.start()
            yield made


def test_tasks_and_framework_owners_survive_a_failover(cluster):
    agent = cluster.start_agent("a", registration_backoff="100ms")
    with cluster.framework("carol") as absent:
        running = [absent.run("exec sleep 600")]
        absent.end(failover=True)
    with cluster.framework("carol") as present:
        running.append(present.run("exec sleep 600"))

        agent.pause()
        cluster.master.kill()
        assert present.wait_for("reregistered").grpc_host == "localhost"

        # No agent has reported the absent framework, so only the registry knows its owner.
        assert not cluster.operator.tasks()
        intruder = cluster.framework("dave", framework_id=absent.id)
        intruder.driver.start()
        assert "another principal owns this ID" in intruder.failure().message

        agent.resume()
        until(lambda: len(cluster.operator.tasks()) == 2)
        present.status(present.launch("echo after"), TASK_FINISHED)
        assert cluster.cli("logs", "t2").out == b"after\n"
        with cluster.framework("carol", framework_id=absent.id):
            assert not any(gone(pid_of(each)) for each in running)
            assert present.states("t1")[-1] == "RUNNING"
    assert "check the configuration" not in cluster.standby.log


def client_ports(pid, master):
    connections = psutil.Process(pid).net_connections()
    return {
        each.laddr.port for each in connections if each.raddr and each.raddr.port == master.port
    }


@pytest.mark.extended
def test_failover_reuses_idle_connections_but_rejects_a_revoked_agent(cluster):
    good, revoked = (cluster.start_agent(name) for name in "ab")
    standby = cluster.standby
    with cluster.framework("carol") as framework:
        running = framework.run("exec sleep 600", host="a")
        pids = good.process.pid, os.getpid()
        until(lambda: all(client_ports(pid, standby) for pid in (*pids, revoked.process.pid)))
        before = [client_ports(pid, standby) for pid in pids]

        revoked.pause()
        cluster.authority.revoke("b")
        until(lambda: "closing sessions" in cluster.master.log)
        cluster.master.kill()
        framework.wait_for("reregistered")
        revoked.resume()

        framework.status(framework.launch("true", host="a"), TASK_FINISHED)
        assert [client_ports(pid, standby) for pid in pids] == before
        until(lambda: re.search(rf"login.*localhost:{standby.port}.*revoked", revoked.log))
        assert not gone(pid_of(running))


@pytest.mark.extended
def test_standby_stores_a_durable_upload_only_for_a_permitted_user(cluster):
    carol = cluster.identity("carol")

    def copies():
        with Upload([__file__], cluster.address, identity=carol, durable=True) as upload:
            return upload.copies

    until(lambda: copies() == 2)
    with (
        OperatorClient(f"localhost:{cluster.standby.port}", identity=carol) as standby,
        pytest.raises(Forbidden, match="run_tasks"),
    ):
        standby.put_upload(PutUploadRequest(user="daemon", digest="0" * 64, size=1, durable=True))


def test_secure_master_warns_when_the_zookeeper_url_has_no_password(tmp_path):
    cluster = SecureCluster(tmp_path)
    with Ensemble(tmp_path / "zookeeper") as zookeeper:
        cluster.master.flags["zk"] = zookeeper.url("/mesos")
        try:
            assert "can pose as the leader" in cluster.master.start().log
        finally:
            cluster.master.stop()


@pytest.mark.extended
def test_job_token_is_redirected_by_a_standby_and_survives_a_failover(cluster, tmp_path):
    cluster.start_agent("a", registration_backoff="100ms")
    command = f"cd {tmp_path}; env -0 > new; mv new env; exec sleep 600"
    with JobClient(cluster.address, cluster.identity("carol")) as owner:
        number = owner.submit(
            {"command": command, "user": getpass.getuser()}, credential=True
        ).number
    until((tmp_path / "env").exists, LIMIT_S)
    env = dict(each.split("=", 1) for each in (tmp_path / "env").read_text().split("\0")[:-1])
    header = f"Bearer {env['MESOS_PY_JOB_TOKEN']}"
    holder = cluster.identity("guest").with_authorization(header)

    port, context = int((tmp_path / "standby.http").read_text()), cluster.anonymous().ssl_context()
    with contextlib.closing(http.client.HTTPSConnection("localhost", port, context=context)) as web:
        web.request("GET", "/jobs/v1/credential", headers=holder.headers())
        assert web.getresponse().status == 307
    standby = f"localhost:{cluster.standby.port}"
    with JobClient(standby, holder, election_timeout_s=LIMIT_S) as job:
        assert job.request("GET", "/credential") == {"number": number}

    cluster.master.kill()

    with JobClient.for_own_submission(env, election_timeout_s=LIMIT_S) as job:
        assert job.request("POST", f"/submissions/{number}:cancel") == {"count": 1}
