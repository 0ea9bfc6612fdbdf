"""Policy and credential changes on a running master, and startup with Mesos's settings."""

import json

import pytest

from mesos_py import Identity, Refused, Unauthenticated
from mesos_py.security.authorization import grants
from tests.kit import local
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until


@pytest.mark.parametrize("front", ["grpc", "lean"])
def test_acl_grants_and_credential_revocations_apply_without_a_master_restart(tmp_path, front):
    with SecureCluster(tmp_path, front=front) as cluster:
        agent, authority = cluster.start_agent(), cluster.authority
        guest = {"identity": cluster.identity("guest")}
        with pytest.raises(
            Refused, match=r"'guest' is not authorized .*\(rule: permissive=false\)"
        ):
            Framework(cluster.address, driver=guest).driver.run()
        reloads = len(cluster.audit(action="reload"))
        authority.grant("guest", grants.user_grants("guest", ["*"], ["nobody"]))
        until(lambda: len(cluster.audit(action="reload")) > reloads)
        with Framework(cluster.address, driver=guest) as framework:
            authority.revoke("guest")
            authority.revoke("a")
            assert isinstance(framework.failure(), Unauthenticated)
        cluster.wait_for_agent("a", "disconnected")
        until(lambda: "was revoked" in agent.log)
        authority.issue_certificate("a", ["a"])
        cluster.wait_for_agent("a", "connected")
        assert len(cluster.operator.agents()) == 1
        assert "was revoked" in cluster.cli("agents", principal="guest").err


def test_mesos_environment_variables_enable_tls_logins_acls_and_rate_limits(tmp_path, monkeypatch):
    keys = SecureCluster(tmp_path).identity_dir("master")
    variables = {"CA_FILE": "ca.pem", "CERT_FILE": "cert.pem", "KEY_FILE": "key.pem"}
    credentials = tmp_path / "credentials"
    rows = [{"principal": name, "secret": "s"} for name in ("marathon", "ops")]
    credentials.write_text(json.dumps({"credentials": rows}))
    rule = {"principals": {"values": ["marathon"]}, "flags": {"type": "NONE"}}
    env = {
        **local.environment(),
        **{f"LIBPROCESS_SSL_{name}": str(keys / file) for name, file in variables.items()},
        "LIBPROCESS_SSL_ENABLED": "true",
        "LIBPROCESS_SSL_SUPPORT_DOWNGRADE": "true",
        "MESOS_CREDENTIALS": f"file://{credentials}",
        "MESOS_AUTHENTICATE": "true",
        "MESOS_AUTHENTICATE_HTTP_READONLY": "true",
        "MESOS_ACLS": json.dumps({"permissive": True, "view_flags": [rule]}),
        "MESOS_RATE_LIMITS": '{"limits": [{"principal": "marathon", "qps": 0.1, "capacity": 2}]}',
    }
    monkeypatch.setattr("tests.kit.cluster.environment", lambda: env)
    with Cluster(tmp_path, http_port_file=str(tmp_path / "http")) as cluster:
        port, ca_file = int((tmp_path / "http").read_text()), keys / "ca.pem"
        marathon = Identity(ca_file=ca_file, credential=("marathon", "s"))
        callers = [Identity(ca_file=ca_file), marathon, Identity(credential=("ops", "s"))]
        assert [request(each, port, "/flags")[0] for each in callers] == [401, 403, 200]
        with pytest.raises(Unauthenticated):
            Framework(cluster.address, driver={"identity": callers[0]}).driver.run()
        for master in (cluster.address, f"https://127.0.0.1:{port}"):
            with Framework(master, driver={"identity": marathon}) as framework:
                for number in range(5):
                    framework.driver.kill_task(f"task-{number}")
                assert "exceeded the rate limit" in framework.failure().message
