"""The stack of examples/shop, deployed by a tenant of a secure cluster."""

import contextlib
import http.client
import re
import shutil
import threading
from pathlib import Path

import pytest

from frameworks.jobs.client import JobClient
from mesos_py.security.authorization import grants
from mesos_py.security.defaults import DEFAULTS_FILE, Defaults
from tests.kit.agent.secure import reachable_directory
from tests.kit.security import SecureCluster
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "psql", "haproxy")

EXAMPLE = Path(__file__).parents[3] / "examples/shop"
# Only the first agent has the disk for the database.
AGENTS = {
    "127.0.64.1": "disk:4096;ports:[24640-24659]",
    "127.0.64.2": "disk:100;ports:[24600-24619]",
    "127.0.64.3": "disk:100;ports:[24620-24639]",
}
FIRST = next(iter(AGENTS))
PASSWORD = "it's a secret"
LIMIT_S = 400


def ask(port, method):
    with contextlib.closing(http.client.HTTPConnection(FIRST, port, timeout=120)) as connection:
        connection.request(method, "/")
        reply = connection.getresponse()
        return reply.status, reply.getheader("X-Release"), reply.read()


@contextlib.contextmanager
def customers(port):
    """Place orders from two threads, and yield the list of each order's status and release."""
    outcomes, done = [], threading.Event()

    def order():
        while not done.wait(0.02):
            try:
                outcomes.append(ask(port, "POST")[:2])
            except (OSError, http.client.HTTPException) as error:
                outcomes.append((repr(error), None))

    threads = [threading.Thread(target=order) for _ in range(2)]
    for each in threads:
        each.start()
    try:
        yield outcomes
    finally:
        done.set()
        for each in threads:
            each.join()


def edit(path, old, new):
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new))


@pytest.fixture
def directory():
    with reachable_directory() as made:
        yield made


@pytest.fixture
def cluster(directory):
    made = SecureCluster(directory)
    made.authority.grant("alice", grants.user_grants("alice", ["alice"], ["nobody"]))
    made.authority.grant("alice", grants.volume_grants("alice", ["alice"]))
    (made.identity_dir("alice") / DEFAULTS_FILE).write_bytes(
        Defaults("", "alice", "nobody").encode()
    )
    with made:
        for number, (host, resources) in enumerate(AGENTS.items()):
            made.start_agent(f"a{number}", f"cpus:4;mem:4096;{resources}", hostname=host, ip=host)
        yield made


@pytest.mark.extended
def test_shop_loses_no_order_in_an_update_or_a_drain_and_keeps_its_data(cluster):
    shop = shutil.copytree(EXAMPLE, cluster.directory / "shop")
    edit(shop / "lb.toml", "cpus =", f'require.hostname = "{FIRST}"\ncpus =')
    # Retries and checks would hide a stale endpoint.
    edit(shop / "haproxy.cfg.j2", "retries 3", "retries 0")
    edit(shop / "haproxy.cfg.j2", "default-server check", "default-server")

    def job(*args):
        ended = cluster.cli("job", *args, principal="alice", env={"PGPASSWORD": PASSWORD})
        assert ended.code == 0, ended
        return ended.out.decode() + ended.err

    def status(name):
        with JobClient(cluster.address, identity=cluster.identity("alice")) as client:
            return client.request("GET", f"/jobs/shop/{name}")

    job("apply", "shop")
    until(lambda: status("lb")["ready"], LIMIT_S)
    port = status("lb")["tasks"][0]["ports"]["http"]

    with customers(port) as outcomes:
        until(lambda: outcomes)
        edit(shop / "app/server.py", 'RELEASE = "1"', 'RELEASE = "2"')
        # This release fails unless its migration has run first.
        edit(shop / "app/server.py", "default values", "(release) values (2)")
        (shop / "migrations/002.sql").write_text(
            "alter table orders add if not exists release int;"
        )
        assert '+RELEASE = "2"' in job("apply", "shop")
        until(lambda: status("web")["update"]["state"] == "complete", LIMIT_S)

        drained = max(each["host"] for each in status("web")["tasks"])
        assert cluster.cli("drain", drained).code == 0
        until(lambda: all(each["host"] != drained for each in status("web")["tasks"]), LIMIT_S)
        placed = len(outcomes)
        until(lambda: len(outcomes) > placed + 10)

    assert set(outcomes) == {(200, "1"), (200, "2")}
    assert int(ask(port, "GET")[2]) == len(outcomes)
    assert status("lb")["ended"] == status("db")["ended"] == []
    assert "POST / HTTP/1.1" in job("logs", "shop/web")
    assert cluster.cli("job", "status", "shop/db", principal="bob").code != 0

    job("delete", "shop/db", "--wait")
    job("apply", "shop")
    job("start", "shop/backup")
    until(lambda: status("backup")["last_result"] and ask(port, "GET")[0] == 200, LIMIT_S)

    assert int(ask(port, "GET")[2]) == len(outcomes)
    [dump] = (cluster.agents[0].work_dir / "volumes").rglob("*.sql")
    assert len(re.findall(r"^\d+\t", dump.read_text(), re.MULTILINE)) == len(outcomes)
