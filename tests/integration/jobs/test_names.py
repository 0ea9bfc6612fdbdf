"""The names of work in real commands, with two tenants on a secure cluster."""

import json

import pytest

from tests.kit.security import SecureCluster

pytestmark = pytest.mark.needs("root")

USERS = {"alice": "nobody", "bob": "daemon"}


@pytest.fixture
def cli(tmp_path):
    def run(principal, *words, code=0):
        ended = cluster.cli(*words, principal=principal)
        assert ended.code == code, ended
        return ended.err if code else ended.out.decode()

    with SecureCluster(tmp_path) as cluster:
        cluster.start_agent()
        yield run


def test_results_of_an_ended_sweep_are_found_by_number_and_name(cli):
    run = ("run", "-d", "--user=nobody", "--cpus=0.1")
    cli("alice", *run, "--name=sweep", "-n2", "echo $MESOS_PY_INSTANCE | tee score.txt")
    cli("alice", *run, "--name=report", "--after=sweep", "true")
    cli("alice", "job", "wait", "report")

    assert cli("alice", "cp", "1_1:score.txt", "-") == "1\n"
    assert cli("alice", "job", "logs", "sweep", "--no-prefix").split() == ["0", "1"]
    assert cli("alice", "logs", "sweep") == "1_0 | 0\n1_1 | 1\n"
    assert "sweep@alice" in cli("admin", "logs", "sweep", code=1)
    assert "sweep@alice" not in cli("bob", "logs", "sweep", code=1)
    task_id = json.loads(cli("alice", "tasks", "--all", "--json"))[0]["id"]
    assert "no task has this id" in cli("bob", "logs", task_id, code=1)
    assert cli("admin", "logs", "sweep@alice", "-i", "1") == "1\n"
    assert "has ended" in cli("alice", "job", "exec", "3", "true", code=1)
    assert "succeeded" in cli("alice", "explain", "sweep")
    assert "1_1 nobody" in " ".join(cli("alice", "tasks", "--all").split())


def test_two_tenants_each_use_their_own_job_of_one_name(cli, tmp_path):
    file = tmp_path / "notebook.toml"
    for tenant, user in USERS.items():
        file.write_text(
            f"name='notebook'\ntype='service'\nuser='{user}'\ncpus=0.1\ndrain='0s'\n"
            "command='id -un; exec sleep 600'\nupdate={stable_for='0s'}"
        )
        assert "created job" in cli(tenant, "job", "apply", str(file), "--wait")
    for tenant, user in USERS.items():
        assert cli(tenant, "job", "exec", "notebook", "id -un") == f"{user}\n"
        assert cli("admin", "logs", f"notebook@{tenant}") == f"{user}\n"
    assert "notebook@bob" in cli("bob", "explain", "notebook")
    assert "notebook@bob" in cli("admin", "job", "apply", str(file), "--owner=bob")

    cli("bob", "job", "delete", "notebook@alice", code=1)
    cli("bob", "job", "delete", "notebook", "--wait")
    assert cli("alice", "exec", "notebook", "id -un") == "nobody\n"
