"""`mesos-py queue` and its controls, with two tenants on a secure cluster."""

import json

import pytest

from mesos_py.model.task_states import TASK_RUNNING
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster
from tests.kit.waiting import until


@pytest.mark.needs("root")
def test_tenants_see_a_public_queue_and_control_only_their_own_work(tmp_path):
    def cli(principal, *words, code=0):
        ended = cluster.cli(*words, principal=principal)
        assert ended.code == code, ended
        return ended.out.decode() + ended.err

    def entries(principal):
        return json.loads(cli(principal, "queue", "--json"))["entries"]

    with SecureCluster(tmp_path) as cluster:
        cluster.start_agent()
        cli("admin", "roles", "set", "*", "--default-time-limit=1h", "--max-time-limit=2h")
        run = ("run", "--user", "nobody", "--name", "train")
        assert "maximum" in cli("alice", *run, "--time-limit=3h", "true", code=2)
        cli("alice", *run, "--detach", "--hold", "--env", "KEY=private", "sleep 600 # private")
        assert entries("bob") == []

        acls = cluster.authority.directory / "policy" / "acls.json"
        acls.write_text(json.dumps(json.loads(acls.read_text()) | {"public_queue": True}))
        cli("admin", "security", "apply", str(cluster.authority.directory))
        row = " ".join(cli("bob", "queue").splitlines()[-1].split())
        assert row == "1 alice train held 1 1 CPU, 512 MB 1 h on hold"
        assert cli("bob", "explain", "1") == "1 (train) of alice: on hold\n"

        cli("bob", "job", "release", "1", code=1)
        cli("alice", "job", "release", "1")
        until(lambda: any(each.state == TASK_RUNNING for each in cluster.operator.tasks()), LIMIT_S)
        [before] = entries("bob")
        cli("bob", "job", "extend", "1", "1h", code=1)
        cli("alice", "job", "extend", "1", "1h")
        assert "maximum" in cli("alice", "job", "extend", "1", "1h", code=2)
        cli("admin", "job", "extend", "1", "1h", "--force")

        [after] = entries("bob")
        assert after["end_time"] - before["end_time"] == pytest.approx(7200, abs=60)
        assert "private" not in json.dumps(after)
