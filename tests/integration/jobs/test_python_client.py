"""JobClient against real masters."""

import getpass
import socket
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from frameworks.jobs.client import JobClient
from mesos_py.errors import NotFound, Unavailable
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster
from tests.kit.waiting import until

SMALL = {"cpus": 0.1, "mem": "256MB", "user": getpass.getuser()}
OWN_STATE = """
from frameworks.jobs.client import JobClient
with JobClient.for_own_submission() as client:
    print(client.submission(client.own_number).name)
"""


@pytest.fixture
def cluster(tmp_path):
    with SecureCluster(tmp_path) as made:
        made.start_agent()
        yield made


@pytest.fixture
def client(cluster):
    with JobClient(cluster.address, cluster.identity("admin"), timeout_s=LIMIT_S) as made:
        yield made


def has_output(client, number):
    try:
        return bool(client.output(number))
    except NotFound:
        return False


def test_submission_gets_its_files_and_its_output_outlives_its_job(
    cluster, client, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").write_text("data ")
    job = SMALL | {
        "command": "cat data; echo $KEY $MESOS_PY_INSTANCE",
        "instances": 2,
        "files": ["data"],
    }
    first, second = (client.submit(job, secret_env={"KEY": "k"}, request_id="r") for _ in range(2))
    assert first.number == second.number
    assert client.wait(first.number, timeout_s=LIMIT_S).state == "succeeded"
    assert client.output(first.job) == "data k 0\n"
    assert client.wait_for(client.delete(first.job), timeout_s=LIMIT_S).succeeded
    # The task history is written in the background.
    until(lambda: has_output(client, first.number + 1))
    assert cluster.cli("job", "logs", f"{first.number}_1", "--stdout").out == b"data k 1\n"


def test_agents_and_roles_show_what_a_system_job_holds(client):
    job = SMALL | {"name": "exporter", "type": "system", "command": "exec sleep 600", "drain": "0s"}
    client.apply(job | {"ports": [{"name": "http"}]})
    until(client.endpoints)
    (agent,) = client.agents()
    assert agent.system == {"cpus": 0.1, "mem": 256}
    assert client.roles()[0].used == agent.used
    assert client.status("exporter").tasks[0].ports == {"http": client.endpoints()[0].port}
    assert client.wait_for(client.delete("exporter"), timeout_s=LIMIT_S).succeeded


def test_task_reads_its_own_submission_over_tls(client):
    job = SMALL | {"name": "mine", "command": [sys.executable, "-c", OWN_STATE]}
    number = client.submit(job, credential=True).number
    client.wait(number, timeout_s=LIMIT_S)
    assert client.output(number) == "mine\n", client.output(number, file="stderr")


@pytest.mark.parametrize("form", ["127.0.0.1:{}", "zk://127.0.0.1:{}/mesos"])
def test_deadline_ends_a_call_to_a_hung_server(form):
    with socket.create_server(("127.0.0.1", 0)) as server:
        where = form.format(server.getsockname()[1])
        with JobClient(where, timeout_s=1e6, election_timeout_s=1e6, deadline_s=0.2) as client:
            with pytest.raises(Unavailable):
                client.submissions()


@pytest.mark.extended
def test_watch_continues_after_a_restart_of_the_master(cluster, client, tmp_path):
    job = SMALL | {"command": f"until test -e {tmp_path}/go; do sleep 0.1; done"}
    changes = client.watch([client.submit(job).number], timeout_s=3 * LIMIT_S)
    assert "running" in (each.state for each in changes)
    with ThreadPoolExecutor(1) as pool:
        rest = pool.submit(list, changes)
        cluster.restart_master()
        (tmp_path / "go").touch()
        assert rest.result()[-1].state == "succeeded"
