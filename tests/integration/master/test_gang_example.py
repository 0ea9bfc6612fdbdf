"""`examples/gang.py` on a real cluster: all-or-nothing transactions and precedence."""

import contextlib
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_py import TASK_RUNNING
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, environment

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def two_agents(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("gang"), revocation_grace="100ms") as made:
        made.start_agents("a", "b", resources="cpus:2;mem:1024")
        # Open the operator's connection before the tests' leak check begins.
        assert not made.used()
        yield made


@pytest.fixture
def cluster(two_agents):
    yield two_agents
    two_agents.wait_until(lambda: not two_agents.used())


@contextlib.contextmanager
def gang(cluster, *args):
    with subprocess.Popen(
        [sys.executable, "-m", "examples.gang", *args],
        cwd=ROOT,
        env=environment(cluster.address),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGINT)


def result(process):
    out, _ = process.communicate(timeout=LIMIT_S)
    return process.returncode, out


def running(cluster):
    return sum(task.state == TASK_RUNNING for task in cluster.operator.tasks())


def waiting_for(gate):
    return f"until [ -e {gate} ]; do sleep 0.05; done"


def test_gang_example_starts_no_copy_until_all_copies_fit(cluster, tmp_path):
    gate, script = tmp_path / "gate", "echo copy $MESOS_PY_INSTANCE; exit $MESOS_PY_INSTANCE"
    with gang(cluster, waiting_for(gate)) as first:
        cluster.wait_until(lambda: running(cluster) == 1)
        known = len(cluster.operator.tasks())
        with gang(cluster, "-n", "4", script) as second:
            # The master can explain the wait only after the scheduler has tried to place the gang.
            cluster.wait_until(lambda: b"the 4 tasks of" in cluster.cli("explain").out)
            assert len(cluster.operator.tasks()) == known
            gate.touch()
            code, out = result(second)
        assert result(first)[0] == 0
    assert (code, out.count("FINISHED"), out.count("FAILED")) == (1, 1, 3), out
    name = out.partition(".")[0]
    assert cluster.cli("logs", f"{name}.2").out == b"copy 2\n"


def test_gang_example_preempts_lower_precedence_only_where_nothing_is_free(cluster, tmp_path):
    gate = tmp_path / "gate"
    with gang(cluster, "-n", "3", waiting_for(gate)) as low:
        cluster.wait_until(lambda: running(cluster) == 3)
        with gang(cluster, "-n", "2", "--precedence", "5", "true") as urgent:
            code, out = result(urgent)
        assert (code, out.count("FINISHED")) == (0, 2), out
        gate.touch()
        code, out = result(low)
    assert code != 0
    assert (out.count("with precedence 5"), out.count("FINISHED")) == (1, 2), out


def test_gang_example_reports_a_precedence_above_the_limit(cluster):
    with gang(cluster, "--precedence", "1001", "true") as process:
        code, out = result(process)
    assert (code, "precedence: 1001" in out) == (1, True), out
