"""Unmodified Marathon clients against the standby of a secure cluster."""

from dataclasses import replace
from pathlib import Path

import psutil
import pytest

from mesos_py.operator import MasterUnreachable, OperatorClient
from mesos_py.security.identity import Identity
from tests.kit.cluster import LOOPBACK, Daemon
from tests.kit.marathon import clients
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until
from tests.kit.zookeeper import NEEDS, Ensemble

pytestmark = [pytest.mark.extended, pytest.mark.needs("root", "busybox", *NEEDS)]


class WithStandby(SecureCluster):
    @property
    def address(self):
        return self.master.flags["zk"]


@pytest.fixture
def cluster(tmp_path):
    tmp_path.chmod(0o755)
    (directory := tmp_path / "cluster").mkdir()
    with (
        Ensemble(tmp_path / "zookeeper") as zookeeper,
        WithStandby(directory, zk=zookeeper.url("/mesos"), zk_session_timeout="6s") as made,
    ):
        made.start_agent("a", "cpus:2;mem:1024;ports:[31000-31099]", hostname=LOOPBACK)
        for options in (
            "alice --token --run-as nobody --role eng",
            "discovery --metrics",
            "discovery --token --apply",
        ):
            ended = made.cli("security", "issue", f"{directory}/security", "user", *options.split())
            assert ended.code == 0, ended
        own = {"port": "0", "http_port_file": str(directory / "standby.http")}
        made.masters.append(Daemon("master", "standby", directory, made.master.flags | own).start())
        yield made


@pytest.fixture
def site(cluster):
    port = int(Path(cluster.masters[1].flags["http_port_file"]).read_text())
    tenant = cluster.identity("alice")
    until(lambda: request(tenant, port, "/v2/apps")[0] == 200)
    return clients.Site([port], tenant, cluster.authority.directory)


@pytest.fixture(params=["certificate", "token"])
def token_file(request, cluster):
    return cluster.identity_dir("discovery") / "token" if request.param == "token" else None


def test_all_python_client_methods_work_as_the_tenant(cluster, site, lacking):
    clients.run_python_client(site, "all_methods", lacking)
    assert cluster.audit(principal="alice", login="token", job="python/web")


@pytest.mark.needs("prometheus")
def test_prometheus_scrapes_a_tenants_tasks(site, tmp_path, token_file):
    with clients.prometheus(site, tmp_path, token_file) as server:
        site.deploy("web", "text")
        until(lambda: len(server.query('up{app="/web"} == 1')) == 2)


def test_discovery_identity_cannot_read_commands_or_change_apps(cluster, site):
    site.deploy("web", "private")
    discovery, port = cluster.identity("discovery"), site.ports[0]
    _, listing = request(discovery, port, "/v2/apps")
    assert (b'"/web"' in listing, b"private" in listing) == (True, False)
    assert request(discovery, port, "/v2/apps/web", method="DELETE")[0] in (403, 404)
    assert replace(site, tenant=cluster.identity("bob")).call("GET", "/v2/apps") == {"apps": []}


@clients.needs_traefik
def test_traefik_fails_no_request_during_a_tenants_update(site, tmp_path, token_file):
    with clients.traefik(site, tmp_path, token_file) as proxy:
        clients.assert_update_fails_no_request(site, proxy, "web")


def fail_over(cluster, site):
    cluster.master.kill()
    until(lambda: request(site.tenant, site.ports[0], "/v2/apps")[0] == 200)


@clients.needs_traefik
def test_traefik_fails_no_request_during_a_failover(cluster, site, tmp_path):
    with clients.traefik(replace(site, ports=[cluster.http_port, *site.ports]), tmp_path) as proxy:
        site.deploy("web", "old")
        until(lambda: proxy.get("web") == (200, b"old"))
        with proxy.load("web") as replies:
            fail_over(cluster, site)
            site.deploy("added", "new")
            until(lambda: proxy.get("added") == (200, b"new"))
        assert replies.keys() == {(200, b"old")}, replies


@clients.needs_traefik
def test_traefik_catches_up_with_changes_that_it_missed_in_a_failover(cluster, site, tmp_path):
    with clients.traefik(site, tmp_path) as proxy:
        site.deploy("web", "old")
        until(lambda: proxy.get("web") == (200, b"old"))
        proxy.process.suspend()
        fail_over(cluster, site)
        site.deploy("added", "new")
        proxy.process.resume()
        until(lambda: proxy.get("added") == (200, b"new"))


@clients.needs_traefik
@pytest.mark.needs("haproxy")
@pytest.mark.parametrize("step", [1, -1])
def test_traefik_behind_haproxy_follows_an_update_after_the_leader_hangs(
    cluster, site, tmp_path, step
):
    masters = replace(site, ports=[cluster.http_port, *site.ports][::step])
    leader = psutil.Process(cluster.master.process.pid)
    with (
        clients.behind_haproxy(masters, tmp_path) as front,
        clients.traefik(front, tmp_path) as proxy,
    ):
        site.deploy("web", "old")
        until(lambda: proxy.get("web") == (200, b"old"))
        with proxy.load("web") as replies:
            leader.suspend()
            try:
                until(lambda: request(site.tenant, site.ports[0], "/v2/apps")[0] == 200)
                site.deploy("web", "new")
                until(lambda: replies[200, b"new"] > 10)
            finally:
                cluster.master.kill()
        assert replies.keys() == {(200, b"old"), (200, b"new")}, replies


def test_token_without_a_certificate_is_not_mistaken_for_an_election(cluster):
    token = (cluster.identity_dir("alice") / "token").read_text().strip()
    identity = Identity(ca_file=cluster.identity_dir("alice") / "ca.pem", token=token)
    client = OperatorClient(cluster.address, identity=identity, timeout_s=2, election_timeout_s=1e6)
    with client, pytest.raises(MasterUnreachable, match="a token is not enough"):
        client.agents()
