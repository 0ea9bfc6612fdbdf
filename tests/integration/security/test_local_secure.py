"""`mesos-py local --secure`, and what `local` does with inherited credentials."""

import json
import re
import subprocess
import sys

import pytest

from mesos_py.errors import MesosPyError
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from tests.kit.forkserver import LIMIT_S, MESOS_PY
from tests.kit.local import Local, environment
from tests.kit.security import request

INHERITED = {
    "MESOS_PY_IDENTITY": "/missing",
    "MESOS_PY_TOKEN": "of-another-cluster",
    "MESOS_PY_CA_FILE": "/missing/ca.pem",
    "LIBPROCESS_SSL_ENABLED": "true",
}
# Runs a task on the cluster, reads its output, and prints the environment.
COMMAND = """
import json, os, subprocess, sys
subprocess.run([*sys.argv[1:], "run", "echo hello"], check=True)
print(json.dumps(dict(os.environ)))
"""


def local(directory, *words):
    return subprocess.run(
        [*MESOS_PY, "local", "--work-dir", str(directory / "work"), *words],
        env=environment() | INHERITED,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )


def environment_of_command(directory, *options):
    ended = local(directory, *options, "--", sys.executable, "-c", COMMAND, *MESOS_PY)
    assert ended.returncode == 0, ended.stderr
    assert "warning" not in ended.stderr
    hello, variables = ended.stdout.splitlines()
    assert hello == "hello"
    return json.loads(variables)


def test_secure_local_cluster_requires_its_admin_identity_across_restarts(tmp_path):
    admin = tmp_path / "work" / "security" / "admin"
    variables = environment_of_command(tmp_path, "--secure")
    assert variables["MESOS_PY_IDENTITY"] == str(admin)
    assert variables.keys() & INHERITED == {"MESOS_PY_IDENTITY"}
    assert '"admin"' in (tmp_path / "work" / "master" / "audit.log").read_text()
    assert (tmp_path / "work" / "agent-1" / "audit.log").exists()

    identity, anonymous = Identity.from_directory(admin), Identity(ca_file=admin / "ca.pem")
    with Local(tmp_path, "--secure", "--agents", "2") as cluster:
        with OperatorClient(cluster.master, identity=identity) as client:
            hosts = {each.agent_info.hostname for each in client.agents() if each.active}
        assert hosts == {"127.50.0.1", "127.50.0.2"}
        assert Identity.from_directory(admin).defaults.master == cluster.master
        with (
            OperatorClient(cluster.master, identity=Identity()) as client,
            pytest.raises(MesosPyError),
        ):
            client.agents()
        assert cluster.process.stderr is not None
        output = b"".join(cluster.process.stderr.readline() for _ in range(4)).decode()
        assert f"export MESOS_PY_MASTER={cluster.master} MESOS_PY_IDENTITY={admin}\n" in output
        port, console_port = re.findall(r"https://127\.0\.0\.1:(\d+)", output)
        assert f"web console: https://127.0.0.1:{port}/ui/\n" in output
        assert console_port == port
        assert request(identity, int(port), "/state")[0] == 200
        assert request(anonymous, int(port), "/state")[0] == 401


def test_unsecured_local_cluster_hides_inherited_credentials_from_its_command(tmp_path):
    assert not environment_of_command(tmp_path).keys() & INHERITED


def test_secure_flag_rejects_a_custom_security_directory(tmp_path):
    ended = local(tmp_path, "--secure", "--agent-flag", "security-dir=/x")
    assert ended.returncode == 2
    assert "is set by `mesos-py local`" in ended.stderr
