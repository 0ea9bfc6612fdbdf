"""`mesos-py run --together` on real daemons."""

import contextlib
import subprocess
import tempfile
from pathlib import Path

import psutil
import pytest

from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.proxy import Proxy
from tests.kit.security import SecureCluster

SMALL = "cpus:1;mem:512;ports:[21000-21009]"
# Prints the attempt, host and pid. Only the first attempt keeps running.
MEMBER = "echo $MESOS_PY_ATTEMPT $MESOS_PY_HOST $$; [ $MESOS_PY_ATTEMPT != 0 ] || exec sleep 600"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("together"), revocation_grace="100ms") as made:
        made.start_agents("a", "b", resources=SMALL)
        yield made


@contextlib.contextmanager
def gang(cluster, *arguments):
    argv = [*MESOS_PY, "run", "--together", "-n", "2", "--no-prefix", "--timeout", "3m", *arguments]
    env = environment(cluster.address)
    with subprocess.Popen(argv, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def started(process, attempt, count=2):
    """Wait for members of an attempt, and return their pids by host."""
    rows = [process.stdout.readline().split() for _ in range(count)]
    assert [row[:1] for row in rows] == [[str(attempt)]] * count
    return {host: int(pid) for _, host, pid in rows}


def test_failed_member_restarts_the_gang_and_finally_sets_the_exit_code(cluster):
    command = "[ $RANK = 1 ] || exec sleep 600; echo $MESOS_PY_ATTEMPT $MASTER_PORT; exit 9"
    options = "--torch", "-n", "2", "--no-prefix", "--retry", "1", "--retry-delay", "10ms"
    ended = cluster.cli("run", *options, command)
    attempts, ports = zip(*map(bytes.split, ended.out.splitlines()), strict=True)
    assert (ended.code, attempts) == (9, (b"0", b"1")), ended
    assert len(set(ports)) == 2
    assert all(21000 <= int(port) <= 21009 for port in ports)
    assert ended.err.count("stopping the rest of the gang") == 2


def test_until_leader_exits_kills_the_workers_and_succeeds(cluster):
    command = "[ $MESOS_PY_INSTANCE = 0 ] || exec sleep 600"
    ended = cluster.cli("run", "--until-leader-exits", "-n", "2", command)
    assert (ended.code, "KILLED" in ended.err) == (0, False), ended


def test_preempted_gang_stops_whole_waits_as_a_need_and_restarts(cluster):
    with gang(cluster, "--name", "victim", "--per-agent", "1", MEMBER) as process:
        pids = started(process, 0).values()
        with gang(cluster, "-n", "1", "--priority", "1", MEMBER) as urgent:
            started(urgent, 0, count=1)
            cluster.wait_until(lambda: not any(map(psutil.pid_exists, pids)))
            reason = b"at most 1 per agent, and there is room for 1 now"
            cluster.wait_until(
                lambda: reason in b" ".join(cluster.cli("explain", "victim").out.split())
            )
        started(process, 1)
        assert process.wait(LIMIT_S) == 0


def test_gang_is_relaunched_if_a_failover_started_only_part_of_it(tmp_path):
    with Cluster(tmp_path) as cluster, Proxy(cluster.address) as proxy:
        cluster.start_agent("a", SMALL)
        cluster.start_agent("b", SMALL, master=proxy.address)
        proxy.block()
        with gang(cluster, MEMBER) as process:
            assert set(started(process, 0, count=1)) == {"a"}
            cluster.restart_master()
            proxy.restore()
            assert set(started(process, 1)) == {"a", "b"}
            assert process.wait(LIMIT_S) == 0


@pytest.mark.extended
def test_old_member_of_a_preemptible_gang_is_killed_when_its_agent_returns(tmp_path):
    with (
        Cluster(tmp_path, agent_reregister_timeout="1s") as cluster,
        Proxy(cluster.address) as link,
    ):
        cluster.start_agent("a", SMALL)
        cluster.start_agent("b", SMALL, master=link.address)
        with gang(cluster, "--preemptible", f"{MEMBER}; exec sleep 600") as process:
            old = started(process, 0)
            link.cut()
            cluster.start_agent("c", SMALL)
            new = started(process, 1)
            assert (psutil.pid_exists(old["a"]), psutil.pid_exists(old["b"])) == (False, True)
            link.restore()
            cluster.wait_until(lambda: not psutil.pid_exists(old["b"]))
            assert all(map(psutil.pid_exists, new.values()))


@pytest.mark.extended
@pytest.mark.needs("root")
def test_large_gang_of_a_tenant_reads_its_peers_file():
    # Other users cannot enter pytest's directories.
    with tempfile.TemporaryDirectory() as directory, SecureCluster(Path(directory)) as cluster:
        cluster.start_agent("a", hostname="127.0.0.1", resources="cpus:4;mem:16384")
        options = "--together", "-n", "257", "--cpus", "0.01", "--mem", "32MB", "--no-prefix"
        command = 'cat "$MESOS_SANDBOX/$MESOS_PY_PEERS_FILE"'
        ended = cluster.cli("run", *options, "--user", "nobody", command, principal="alice")
        assert (ended.code, ended.out) == (0, b"127.0.0.1 257\n" * 257), ended.err[:1000]
