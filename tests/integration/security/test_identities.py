"""Identity defaults, CA rotation and outside CAs on a running cluster."""

import asyncio
import contextlib
import datetime
import shutil
import subprocess

import pytest

from mesos_py import Identity, Unauthenticated
from mesos_py.cli.main import run
from mesos_py.operator import OperatorClient
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.security.defaults import Defaults
from mesos_py.security.directory import ca
from mesos_py.security.tls import certificates
from mesos_py.v1.types_pb2 import FrameworkInfo
from tests.kit import local, pki
from tests.kit.cluster import Cluster
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until


def security(cluster, command, *args):
    assert run(["security", command, str(cluster.authority.directory), *args]) == 0


def add_tenant(cluster, *options):
    """Issue `ann`, and return an environment that has her identity but no master."""
    args = ["--run-as", "nobody", "--role", "eng", "--master", cluster.address, *options]
    security(cluster, "issue", "user", "ann", *args)
    cluster.start_agent(resources="cpus:2;mem:1024;disk:100")
    return {**local.environment(), **cluster.env("ann")}


def accepts(identity, port):
    with contextlib.suppress(OSError):
        return request(identity, port, "/health")[0] == 200
    return False


@pytest.mark.needs("root")
def test_tenant_task_and_its_output_survive_a_ca_rotation(tmp_path):
    with SecureCluster(tmp_path) as cluster:
        env, files = add_tenant(cluster), cluster.authority.ca
        ports = (cluster.http_port, cluster.agent_row("a").agent_info.http_port)
        old = shutil.copytree(cluster.identity_dir("admin"), tmp_path / "old")
        script = "id -un; until [ -e go ]; do sleep 0.1; done; echo done"
        argv = [*local.END_WITH_THE_TESTS, *local.MESOS_PY, "run", script]
        with (
            subprocess.Popen(argv, env=env, stdout=subprocess.PIPE, text=True) as job,
            OperatorClient(cluster.address, identity=Identity.from_directory(old)) as stale,
            contextlib.ExitStack() as cleanup,
        ):
            cleanup.callback(job.kill)
            assert job.stdout.readline() == "nobody\n"
            (task,) = cluster.operator.tasks()
            (framework,) = cluster.operator.frameworks().frameworks
            assert (task.allocation_role, framework.framework_info.user) == ("eng", "nobody")
            agent_id = stale.agents()[0].agent_info.id.value

            security(cluster, "rotate-ca", "trust")
            new = files.pair(ca.NEW_FILE)
            probe = pki.Pair(*certificates.issue(new, "probe", (), ca.now(), datetime.timedelta(1)))
            both = Identity.from_directory(
                pki.write_identity(tmp_path / "both", files.trusted(), probe)
            )
            until(lambda: all(accepts(both, port) for port in ports))

            security(cluster, "rotate-ca", "reissue")
            only_new = Identity.from_directory(pki.write_identity(tmp_path / "new", [new], probe))
            until(lambda: all(accepts(only_new, port) for port in ports))
            assert stale.agents()

            security(cluster, "rotate-ca", "finish")
            until(lambda: len(cluster.audit("master", action="register_agent")) > 1)
            with pytest.raises(Unauthenticated):
                stale.agents()
            assert cluster.wait_for_agent("a", "connected").agent_info.id.value == agent_id
            (stdout,) = {each.resolve() for each in (tmp_path / "a").rglob("stdout")}
            (stdout.parent / "go").touch()
            assert (job.wait(local.LIMIT_S), job.stdout.read()) == (0, "done\n")


async def test_scheduler_gets_its_default_master_address_role_and_user_from_its_identity(
    tmp_path, monkeypatch
):
    monkeypatch.delenv("MESOS_PY_MASTER", raising=False)
    with SecureCluster(tmp_path) as cluster:
        cluster.authority.set_defaults("admin", Defaults(cluster.address, "eng", "nobody"))
        client = SchedulerClient(FrameworkInfo(name="f"), identity=cluster.identity("admin"))
        async with asyncio.timeout(local.LIMIT_S), client:
            await anext(aiter(client))
            info = cluster.operator.frameworks().frameworks[0].framework_info
        assert (info.role, info.user) == ("eng", "nobody")


def test_tenant_manages_reservations_and_volumes_only_in_its_role(tmp_path):
    with SecureCluster(tmp_path) as cluster:
        add_tenant(cluster, "--reserve")
        for command in (
            "reserve a disk:10 --role eng",
            "volume create a --id data --path data --role eng --disk 10",
            "volume destroy a data --yes",
            "unreserve a disk:10 --role eng",
        ):
            ended = cluster.cli(*command.split(), principal="ann")
            assert ended.code == 0, (command, ended)
        refused = cluster.cli("reserve", "a", "cpus:1", "--role", "ops", principal="ann")
        assert "not authorized for reserve_resources" in refused.err
        cluster.authority.issue_token("web")
        assert "client certificate" in cluster.cli("agents", principal="web").err


@pytest.mark.parametrize("front", ["lean", "grpc"])
def test_master_refuses_clients_of_a_revoked_intermediate_ca(tmp_path, front):
    root = pki.issue("root", ca=True)
    issuers = {name: pki.issue(f"{name}-ca", root, ca=True) for name in ("master", "ann", "bob")}
    for name, issuer in issuers.items():
        pki.write_identity(tmp_path / f"id-{name}", [root], pki.issue(name, issuer), issuer)
    (tmp_path / "id-master/crl.pem").write_bytes(pki.crl(root, issuers["bob"]))
    flags = {f"tls_{each}_file": f"id-master/{each}.pem" for each in ("ca", "cert", "key", "crl")}
    with Cluster(tmp_path, front=front, **flags) as cluster:
        ann, bob = (cluster.cli("--identity", f"id-{name}", "agents") for name in ("ann", "bob"))
        assert ann.code == 0, ann
        assert "CN=bob-ca was revoked" in bob.err
