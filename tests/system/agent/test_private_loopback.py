"""A server that a task binds to a loopback address accepts only the task's user and root."""

import contextlib
import itertools
import json
import os
import pwd
import shutil
import socket
import subprocess
import sys

import pytest

from mesos_py import health_tcp
from mesos_py.model.task_states import TASK_FINISHED
from tests.kit.accounts import DAEMON, NOBODY, sockets_of
from tests.kit.agent.secure import framework_of, reachable_directory
from tests.kit.cluster import LOOPBACK, ON
from tests.kit.local import LIMIT_S, environment
from tests.kit.security import SecureCluster
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "nft")

OUTSIDER = pwd.getpwnam("bin").pw_uid
# Listens, and then writes its port to a file. With a third argument, it first leaves its session,
# its parent and its environment behind.
SERVER = """
import os, socket, sys, time
ip, report, *detach = sys.argv[1:]
if detach:
    os.setsid() if os.fork() == 0 else time.sleep(600)
    os._exit(0) if os.fork() else None
    os.execve(sys.executable, [sys.executable, "-I", __file__, ip, report], {})
family = socket.AF_INET6 if ":" in ip else socket.AF_INET
server = socket.create_server((ip, 0), family=family, dualstack_ipv6=ip.startswith("::f"))
with open(report, "w") as file:
    print(server.getsockname()[1], file=file)
while True:
    server.accept()[0].close()
"""
CLIENT = """
import os
from mesos_py.futures import ClusterExecutor
with ClusterExecutor(user="daemon", cpus=0.1, mem=128) as pool:
    print(pool.submit(os.getuid).result())
"""
HOST = "127.50.0.1"
NUMBERS = itertools.count()


@contextlib.contextmanager
def started(**flags):
    with reachable_directory() as directory, SecureCluster(directory) as cluster:
        (directory / "server.py").write_text(SERVER)
        (directory / "ports").mkdir()
        (directory / "ports").chmod(0o777)
        cluster.start_agent(hostname=HOST, **flags)
        yield cluster


@pytest.fixture(scope="module")
def cluster():
    with started() as cluster:
        yield cluster


@pytest.fixture
def alice(cluster):
    with framework_of(cluster, "alice", "nobody") as framework:
        yield framework


def serve(cluster, framework, ip=LOOPBACK, detach="", **options):
    """Start a server in a task, and return its port."""
    report = cluster.directory / "ports" / str(next(NUMBERS))
    framework.run(
        f"{sys.executable} -I {cluster.directory}/server.py {ip} {report} {detach}", **options
    )
    framework.suppress()  # Leave the offers to the next framework.
    until(lambda: report.exists() and report.read_text().endswith("\n"), LIMIT_S)
    return int(report.read_text())


def connects(uid, port, ip=LOOPBACK):
    """Return whether an account's connection is accepted, and not refused."""
    with sockets_of(uid), contextlib.suppress(ConnectionRefusedError):
        socket.create_connection((ip, port), 4 * LIMIT_S).close()
        return True
    return False


def tables():
    listed = json.loads(subprocess.check_output(["nft", "-j", "list", "tables"]))["nftables"]
    names = (each["table"]["name"] for each in listed if "table" in each)
    return {name for name in names if name.startswith("mesos-py-loopback/")}


@pytest.mark.parametrize("ip", [LOOPBACK, "127.3.2.1", "::1", "::ffff:127.0.0.1"])
def test_loopback_server_of_a_task_accepts_only_its_user_and_root(cluster, alice, ip):
    port = serve(cluster, alice, ip)
    assert [connects(uid, port, ip) for uid in (OUTSIDER, NOBODY, 0)] == [False, True, True]


def test_server_that_detaches_from_its_task_stays_private(cluster, alice):
    port = serve(cluster, alice, detach="yes")
    assert [connects(uid, port) for uid in (OUTSIDER, NOBODY)] == [False, True]


def test_colleagues_task_is_refused(cluster, alice):
    port = serve(cluster, alice)
    connect = f"import socket; exit(socket.socket().connect_ex(('{LOOPBACK}', {port})) != 111)"
    with framework_of(cluster, "bob", "daemon") as bob:
        bob.status(bob.launch(f'{sys.executable} -I -c "{connect}"'), TASK_FINISHED)


@pytest.mark.parametrize(
    ("principal", "user", "passes"), [("alice", "nobody", True), ("bob", "daemon", False)]
)
def test_health_check_reaches_only_the_servers_of_its_own_user(
    cluster, alice, principal, user, passes
):
    port = serve(cluster, alice)
    health = health_tcp(port, delay_s=0, interval_s=0.1, timeout_s=4 * LIMIT_S, grace_s=0)
    with framework_of(cluster, principal, user) as framework:
        task_id = framework.launch("sleep 600", health=health)

        def verdicts():
            return [e.healthy for e in framework.statuses(task_id) if e.HasField("healthy")]

        until(verdicts, LIMIT_S)
        assert verdicts()[0] == passes


@pytest.mark.parametrize(
    ("ip", "env"), [("0.0.0.0", {}), (HOST, {}), (LOOPBACK, {"MESOS_PY_OPEN_LOOPBACK": "1"})]
)
def test_server_that_a_task_offers_to_others_accepts_everyone(cluster, alice, ip, env):
    port = serve(cluster, alice, ip, env=env)
    assert connects(OUTSIDER, port, LOOPBACK if ip == "0.0.0.0" else ip)


def test_workers_of_another_account_serve_their_client(cluster):
    # Bob's tasks run as `daemon`, but his client has another account.
    identity = cluster.directory / "outsider"
    shutil.copytree(cluster.identity_dir("bob"), identity)
    subprocess.run(["chown", "-R", str(OUTSIDER), identity], check=True)
    env = {**environment(cluster.address), "MESOS_PY_IDENTITY": str(identity), "LOGNAME": "bin"}
    argv = [sys.executable, "-c", CLIENT]
    printed = subprocess.check_output(
        argv, user=OUTSIDER, env=env, cwd=identity, timeout=4 * LIMIT_S
    )
    assert int(printed) == DAEMON


@pytest.mark.parametrize("owner", [0, DAEMON, NOBODY])
def test_server_outside_the_tasks_accepts_everyone_even_if_its_user_has_a_task(
    cluster, alice, owner
):
    private = serve(cluster, alice)
    with sockets_of(owner):
        server = socket.create_server((LOOPBACK, 0))
    with server:
        assert connects(OUTSIDER, server.getsockname()[1])
        assert not connects(OUTSIDER, private)


def test_server_outside_the_tasks_does_not_open_a_tasks_server_on_the_same_port(cluster, alice):
    port = serve(cluster, alice)
    with sockets_of(OUTSIDER):
        decoy = socket.create_server(("127.0.0.2", port))
    with decoy:
        assert connects(DAEMON, port, "127.0.0.2")
        assert not connects(OUTSIDER, port)


def test_server_of_a_root_task_becomes_private(cluster):
    with framework_of(cluster, "admin", "root") as admin:
        port = serve(cluster, admin)
        until(lambda: not connects(OUTSIDER, port), LIMIT_S)
        assert connects(os.geteuid(), port)


def test_table_survives_a_restart_of_the_agent_and_a_firewall_reload_and_ends_with_the_tasks():
    others = tables()
    with started(tasks_on_exit="keep") as cluster:
        [agent] = cluster.agents
        with framework_of(cluster, "alice", "nobody") as alice:
            port = serve(cluster, alice)
            assert not connects(OUTSIDER, port)
            agent.stop()
            assert [connects(uid, port) for uid in (OUTSIDER, NOBODY)] == [False, True]
            agent.start()
            [table] = tables() - others
            subprocess.run(["nft", "delete", "table", "inet", table], check=True)
            until(lambda: table in tables(), LIMIT_S)
            assert [connects(uid, port) for uid in (OUTSIDER, NOBODY)] == [False, True]
        cluster.wait_until(lambda: not cluster.used())
    assert tables() == others


def test_flag_leaves_loopback_servers_open():
    # Another user than in the other tests, whose agent may still be running.
    with started(no_private_loopback=ON) as cluster, framework_of(cluster, "admin", "sys") as admin:
        assert connects(OUTSIDER, serve(cluster, admin))
