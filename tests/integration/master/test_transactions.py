"""Shared-state scheduling with real daemons: `mesos-py run` and the SDK."""

import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kit import transports
from tests.kit.cluster import Cluster
from tests.kit.forkserver import MESOS_PY
from tests.kit.local import LIMIT_S, environment
from tests.kit.waiting import until

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("shared")
    port_file = str(directory / "http-port")
    with Cluster(directory, revocation_grace="100ms", http_port_file=port_file) as made:
        made.start_agents("a", "b", resources="cpus:2;mem:1024;ports:[21200-21209]")
        made.operator.agents()
        yield made


@pytest.fixture(autouse=True)
def idle(cluster):
    yield
    cluster.wait_until(lambda: not cluster.used())


@contextmanager
def background(cluster, log, *args):
    with log.open("wb") as out:
        process = subprocess.Popen(
            [*MESOS_PY, "run", *args], env=environment(cluster.address), stdout=out, stderr=out
        )
    try:
        yield process
    finally:
        process.terminate()
        process.wait(LIMIT_S)


def waiting_for(gate):
    return f"echo started; until [ -e {gate} ]; do sleep 0.1; done"


def test_run_launches_all_instances_without_offers(cluster):
    offers = cluster.metrics().get("master/offers_sent", 0)
    args = "-n", "6", "--ports", "1", "--host", "b", "--no-prefix"
    ended = cluster.cli("run", *args, "echo $MESOS_PY_INSTANCE")
    assert (ended.code, sorted(ended.out.split())) == (0, [b"%d" % n for n in range(6)]), ended
    assert cluster.metrics().get("master/offers_sent", 0) == offers


def test_gang_waits_until_all_its_instances_fit(cluster, tmp_path):
    first, gang, gate = tmp_path / "first", tmp_path / "gang", tmp_path / "gate"
    with background(cluster, first, waiting_for(gate)):
        until(lambda: "started" in first.read_text())
        with background(cluster, gang, "--gang", "-n", "4", "echo ran") as process:
            until(lambda: "waiting for 4 more: the 4 tasks of" in gang.read_text())
            assert "ran" not in gang.read_text()
            gate.touch()
            assert process.wait(LIMIT_S) == 0
    assert gang.read_text().count("ran") == 4


def test_task_preempted_by_a_higher_priority_task_is_rerun(cluster, tmp_path):
    low, gate = tmp_path / "low", tmp_path / "gate"
    with background(cluster, low, "-n", "4", waiting_for(gate)) as process:
        until(lambda: low.read_text().count("started") == 4)
        ended = cluster.cli("run", "--priority", "5", "echo urgent")
        assert (ended.code, ended.out) == (0, b"urgent\n"), ended
        until(lambda: low.read_text().count("started") == 5)
        gate.touch()
        assert process.wait(LIMIT_S) == 0
    assert "the same user" in low.read_text()


def test_task_priority_above_the_limit_is_a_usage_error(cluster):
    ended = cluster.cli("run", "--priority", "1001", "true")
    assert ended.code == 2
    assert "--priority: 1001" in ended.err


@pytest.mark.parametrize("transport", transports.TRANSPORTS)
def test_best_fit_example_places_all_its_tasks_on_one_agent(cluster, transport):
    port = Path(cluster.master.flags["http_port_file"]).read_text().strip()
    master = cluster.address if transport == "grpc" else f"http://127.0.0.1:{port}"
    argv = [sys.executable, "-m", "examples.best_fit"]
    done = subprocess.run(
        argv, cwd=ROOT, env=environment(master), capture_output=True, text=True, timeout=LIMIT_S
    )
    lines = [line.split() for line in done.stdout.splitlines()]
    assert [line[1] for line in lines] == ["FINISHED"] * 10, done.stderr
    assert len({line[-1] for line in lines}) == 1
