"""pymesos on a secure cluster. It has Basic authentication, but no TLS and no executor token."""

from __future__ import annotations

import json
import pwd
import subprocess
import sys

import pytest

from tests.kit.agent.secure import reachable_directory
from tests.kit.cluster import LOOPBACK, ON
from tests.kit.pymesos_programs import EXECUTOR, Program, need_pymesos
from tests.kit.security import SecureCluster

pytestmark = pytest.mark.needs("root")

HEARTBEAT = """
import http.client, sys
connection = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]))
connection.request("POST", "/api/v1/executor", sys.argv[2], {"Content-Type": "application/json"})
print(connection.getresponse().status)
"""


def heartbeat_as(user: str, port: int, framework_id: str) -> int:
    ids = {"framework_id": {"value": framework_id}, "executor_id": {"value": "echo"}}
    call = json.dumps({"type": "HEARTBEAT", **ids})
    argv = [sys.executable, "-I", "-c", HEARTBEAT, str(port), call]
    return int(subprocess.check_output(argv, user=pwd.getpwnam(user).pw_uid, cwd="/"))


def test_pymesos_runs_a_task_with_basic_auth_and_a_tokenless_executor(lacking):
    need_pymesos(lacking)
    plaintext = {"tls_allow_plaintext": "loopback"}
    with reachable_directory() as directory, SecureCluster(directory, **plaintext) as cluster:
        secret = cluster.token("alice")
        cluster.start_agent(allow_tokenless_executors=ON, **plaintext)
        asked = {
            "master": f"{LOOPBACK}:{cluster.http_port}",
            "id": "",
            "executor": EXECUTOR,
            "user": "nobody",
            "login": {"principal": "alice", "secret": secret},
        }
        with Program(directory / "programs", "scheduler", json.dumps(asked)) as scheduler:
            framework_id = scheduler.wait("registered")
            scheduler.tell({"launch": ["task", "hold"]})
            scheduler.wait("TASK_RUNNING", "task")
            port = cluster.agent_row("a").agent_info.http_port
            statuses = [heartbeat_as(user, port, framework_id) for user in ("nobody", "daemon")]
            assert statuses == [202, 401]
            scheduler.tell({"kill": "task"})
            scheduler.wait("TASK_KILLED", "task")
            scheduler.tell({"stop": None})
            assert scheduler.leave() == 0
