"""Every future ends when workers, agents, masters or the client are killed."""

import os
import signal
import subprocess
import sys
from concurrent.futures.process import BrokenProcessPool

import psutil
import pytest

from mesos_py.futures import BrokenClusterExecutor, CallCancelled, CallCrashed, WorkerLost
from tests.kit.agent import cgroup_host
from tests.kit.cluster import Cluster
from tests.kit.futures import executor
from tests.kit.local import environment
from tests.kit.masters import Masters
from tests.kit.proxy import Proxy
from tests.kit.waiting import LIMIT_S, gone, until
from tests.kit.zookeeper import NEEDS


def test_killed_worker_fails_its_call_and_is_replaced(mesos, gate):
    with executor(mesos) as pool:
        running, queued = pool.submit(gate.call()), pool.submit(abs, -1)
        psutil.Process(gate.pids()[0]).parent().kill()
        with pytest.raises(CallCrashed, match=r"on a ended .*SIGKILL"):
            running.result(LIMIT_S)
        assert queued.result(LIMIT_S) == 1


@pytest.fixture(autouse=True)
def _wait_for_status_updates(monkeypatch):
    """Keep a slow machine from turning every cause into a lost connection."""
    monkeypatch.setattr("mesos_py.futures.core.dispatcher.STATUS_WAIT_S", LIMIT_S)


def test_calls_of_a_killed_agent_run_again_unless_rerun_is_off(tmp_path, gate, monkeypatch):
    monkeypatch.setattr("mesos_py.futures.core.dispatcher.STATUS_WAIT_S", 0.1)
    with Cluster(tmp_path) as mesos, executor(mesos, 2) as pool:
        agent = mesos.start_agent("a")
        again, once = pool.submit(gate.call()), pool.options(rerun=False).submit(gate.call())
        pids = gate.pids(2)
        agent.kill()
        mesos.start_agent("b")
        with pytest.raises(WorkerLost, match=r"on a .*rerun=False"):
            once.result(LIMIT_S)
        gate.pids(3)
        gate.open()
        assert again.result(LIMIT_S) not in pids


@pytest.mark.parametrize(
    "kind",
    [Cluster, pytest.param(Masters, marks=[pytest.mark.extended, pytest.mark.needs(*NEEDS)])],
)
def test_calls_run_once_while_the_leader_is_replaced(tmp_path, gate, kind):
    with kind(tmp_path) as mesos, executor(mesos, 2) as pool:
        mesos.start_agent("a")
        running = pool.submit(gate.call())
        gate.pids()
        assert pool.submit(abs, -1).result(LIMIT_S) == 1
        (mesos.master if kind is Cluster else mesos.wait_for_leader()).kill()
        assert pool.submit(abs, -2).result(LIMIT_S) == 2
        other_size = pool.options(cpus=0.5).submit(abs, -3)
        if kind is Cluster:
            mesos.restart_master()
        assert other_size.result(LIMIT_S) == 3
        until(lambda: sum(f.connected for f in mesos.operator.frameworks().frameworks) == 2)
        gate.open()
        assert [running.result(LIMIT_S)] == gate.pids()


def test_preempted_calls_run_again_unless_rerun_is_off(tmp_path, gate, monkeypatch, caplog):
    monkeypatch.setattr("mesos_py.futures.scheduler._WARN_LOST_S", 0)
    quick = dict.fromkeys(
        ("revocation_patience", "revocation_interval", "revocation_grace"), "200ms"
    )
    with Cluster(tmp_path, **quick) as mesos, executor(mesos, 2, cpus=2) as pool:
        mesos.start_agent("a")
        again, once = pool.submit(gate.call()), pool.options(rerun=False).submit(gate.call())
        pids = gate.pids(2)
        assert mesos.cli("run", "--cpus=4", "--priority=10", "true").code == 0
        with pytest.raises(WorkerLost, match=r"was preempted .*rerun=False"):
            once.result(LIMIT_S)
        gate.open()
        assert again.result(LIMIT_S) not in pids
    assert any(r.levelname == "WARNING" and "worker ended" in r.message for r in caplog.records)


@pytest.mark.parametrize(
    ("arguments", "is_cheap"),
    [({}, True), ({"preemptible": False}, False), ({"rerun": False}, False)],
)
def test_only_preemptible_workers_declare_a_revocation_cost(mesos, arguments, is_cheap):
    name = "-".join(["cost", *arguments])
    with executor(mesos, name=name, **arguments) as pool:
        pool.submit(abs, 1).result(LIMIT_S)
        own = framework(mesos, name).id
        (task,) = [each for each in mesos.operator.tasks() if each.framework_id == own]
        assert task.HasField("revocation_cost") == is_cheap


def test_worker_that_crashes_in_its_initializer_is_replaced(mesos, tmp_path):
    def crash_once(marker):
        if not marker.exists():
            marker.touch()
            os._exit(1)

    with executor(mesos, initializer=crash_once, initargs=[tmp_path / "crashed"]) as pool:
        assert pool.submit(abs, -1).result(LIMIT_S) == 1


def test_passing_initializer_error_costs_only_its_worker(mesos, tmp_path, gate, caplog):
    def connect():
        if outage.exists():
            outage.unlink()
            raise ConnectionError("restarting")

    (outage := tmp_path / "outage").touch()
    with executor(mesos, 2, initializer=connect, rerun=False) as pool:
        long = pool.submit(gate.call())
        gate.pids()
        # The error hits a new worker first, and then a worker that restarts its crashed process.
        for _ in range(2):
            outage.touch()
            with pytest.raises(BrokenProcessPool, match="exit code 3"):
                pool.submit(os._exit, 3).result(LIMIT_S)
        gate.open()
        assert [long.result(LIMIT_S)] == gate.pids()
    assert sum("restarting" in each.message for each in caplog.records) == 3


def test_lasting_initializer_error_is_the_cause_of_the_broken_executor(mesos):
    with executor(mesos, initializer=divmod, initargs=(1, 0)) as pool:
        error = pool.submit(abs, 1).exception(LIMIT_S)
    assert (type(error), type(error.__cause__)) == (BrokenClusterExecutor, ZeroDivisionError)


def test_cancel_kills_one_running_call_and_no_other(mesos, gate):
    with executor(mesos, 2) as pool:
        doomed = pool.submit(gate.call())
        (pid,) = gate.pids()
        other = pool.submit(gate.call())
        gate.pids(2)
        waiting, last = pool.submit(abs, -1), pool.submit(abs, -2)
        assert not doomed.cancel()
        pool.cancel(waiting)
        assert waiting.cancelled()
        pool.cancel(doomed)
        assert type(doomed.exception(LIMIT_S)) is CallCancelled
        assert last.result(LIMIT_S) == 2
        assert gone(pid)
        pool.cancel(last)
        gate.open()
        assert {pid, other.result(LIMIT_S)} == set(gate.pids())


def framework(mesos, name):
    infos = [each.framework_info for each in mesos.operator.frameworks().frameworks]
    return next((each for each in infos if each.name == name), None)


def test_teardown_fails_running_and_waiting_calls(mesos, gate):
    with executor(mesos, name="doomed") as pool:
        futures = [pool.submit(gate.call()) for _ in range(2)]
        gate.pids()
        mesos.operator.teardown(framework(mesos, "doomed").id.value)
        assert futures[0].exception(LIMIT_S)
        assert isinstance(futures[1].exception(LIMIT_S), BrokenClusterExecutor)
        with pytest.raises(BrokenClusterExecutor):
            pool.submit(abs, 1)


def test_failover_timeout_is_a_day_only_while_a_long_call_runs(mesos, gate, monkeypatch):
    monkeypatch.setattr("mesos_py.futures.core.pool.LONG_CALL_S", 0)
    with executor(mesos, name="long") as pool:
        future = pool.submit(gate.call())
        until(lambda: framework(mesos, "long").failover_timeout == 86400)
        gate.open()
        until(lambda: framework(mesos, "long").failover_timeout == 600)
        assert [future.result(LIMIT_S)] == gate.pids()


def test_executor_accepts_calls_again_after_its_failover_timeout(mesos, monkeypatch):
    monkeypatch.setattr("mesos_py.futures.core.pool.FAILOVER_S", 0.01)
    with Proxy(mesos.address) as proxy, executor(mesos, name="away", master=proxy.address) as pool:
        pool.submit(abs, 0).result(LIMIT_S)
        proxy.cut()
        until(lambda: framework(mesos, "away") is None)
        until(lambda: not mesos.used())
        waiting = pool.submit(abs, -1)
        proxy.restore()
        with pytest.raises(BrokenClusterExecutor, match="suspended or cut off"):
            waiting.result(LIMIT_S)
        assert pool.submit(abs, -2).result(LIMIT_S) == 2


CLIENT = """
import os, signal, sys
from concurrent.futures import wait
from mesos_py.futures import ClusterExecutor

signal.signal(signal.SIGINT, signal.default_int_handler)
with ClusterExecutor(1) as pool:
    pool.submit(abs, 1).result()
    if not os.fork():
        sys.stdin.read()
        os._exit(0)
    future = pool.submit(lambda: print(os.getpid(), os.getppid()) or sum(range(10**15)))
    # A signal that arrives just before an unlimited wait would not interrupt it.
    while not wait([future], 0.1).done:
        pass
"""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_busy_worker_ends_with_its_client_although_a_fork_survives(mesos, tmp_path, number):
    with subprocess.Popen(
        [sys.executable, "-c", CLIENT],
        cwd=tmp_path,
        env=environment(mesos.address),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as client:
        try:
            runner, supervisor = map(int, client.stdout.readline().split())
            (fork,) = psutil.Process(client.pid).children()
            client.send_signal(number)
            assert client.wait(LIMIT_S) == -number
            until(lambda: gone(runner) and gone(supervisor))
        finally:
            client.kill()
    until(lambda: gone(fork.pid))


@pytest.mark.extended
def test_gigabyte_fits_a_limited_worker_and_a_memory_kill_names_the_limit(tmp_path, lacking):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    try:
        with Cluster(tmp_path) as mesos:
            mesos.start_agent("a", isolation="cgroups", **cgroup_host.FLAGS)
            with executor(mesos, mem=1200) as pool:
                assert len(pool.submit(lambda x: x, bytes(2**30)).result(4 * LIMIT_S)) == 2**30
                small = pool.options(mem=128)
                for _ in range(2):
                    with pytest.raises(CallCrashed, match="raise mem, now 128 MB"):
                        small.submit(lambda size: len(b"x" * size), 2**30).result(LIMIT_S)
                with pytest.raises(CallCrashed, match=r"(?i)memory"):
                    small.submit(len, bytes(2**28)).result(LIMIT_S)
                assert small.submit(abs, -1).result(LIMIT_S) == 1
            until(lambda: not mesos.used())
    finally:
        cgroup_host.remove_all()
