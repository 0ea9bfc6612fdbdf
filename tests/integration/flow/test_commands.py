"""`mesos-py flow` with a real master and agents."""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.kit.cluster import Cluster
from tests.kit.flow.service import Service
from tests.kit.local import LIMIT_S
from tests.kit.waiting import until

MANUAL = Path(__file__).parents[3] / "docs/reference/engines/flow.md"
# A sandbox is below its agent's work directory, which the test kit names after the agent.
WHERE = "echo $PWD | sed -E 's,.*/([^/]+)/agents/.*,\\1,'"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("flow")) as made:
        for name, rack, speed in (
            ("node1", "7", "1"),
            ("node2", "7", "900000"),
            ("node3", "b", "1"),
        ):
            own = {"attributes": f"rack:{rack}", "network_speed": speed}
            resources = f"cpus:2;mem:4096;ports:[31{name[-1]}00-31{name[-1]}09]"
            made.agent(name, resources, network_sample_interval="100ms", **own).launch()
        for agent in made.agents:
            agent.ready()
        # Open the operator's connection before the tests' leak check begins.
        assert not made.used()
        yield made


@pytest.fixture
def own_cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("flow-faults")) as made:
        made.start_agents("a", "b", resources="cpus:3;mem:1024")
        yield made


def hosts(ended):
    assert ended.code == 0, ended.err
    return sorted(line.split()[-1] for line in ended.out.decode().splitlines())


def gate(path, then="true"):
    return f"until [ -e {path} ]; do sleep 0.05; done; {then}"


def example(language):
    return re.search(rf"```{language}\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]


@pytest.mark.extended
def test_flow_run_command_places_tasks_according_to_each_scheduling_policy(cluster):
    def run(*args):
        cluster.wait_until(lambda: not cluster.used())
        return hosts(cluster.cli("flow", "run", *args, WHERE))

    assert run("--policy", "spread", "-n", "3", "--cpus", "0.1") == ["node1", "node2", "node3"]
    assert run("-n", "3", "--input", "node2:1GB") == ["node1", "node2", "node2"]
    assert run("--policy", "network", "-n", "2", "--bandwidth", "100") == ["node2", "node2"]


def test_flow_run_assigns_ports_retries_and_exits_with_the_failed_tasks_code(cluster):
    script = "echo $PORT $MESOS_PY_ATTEMPT; exit $((MESOS_PY_INSTANCE == 4 ? 7 : 0))"
    options = "-n 9 --ports 6 --host node3 --retry 1 --retry-delay 10ms --no-prefix -q"
    ended = cluster.cli("flow", "run", *options.split(), script)
    assert (ended.code, ended.err) == (7, "")
    assert sorted(ended.out.splitlines()) == [b"31300 0"] * 9 + [b"31300 1"]


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("run --policy x true", "--policy: 'x': is unknown; available: network, quincy, spread"),
        ("run --policy spread --input a:1 true", "--input: 'a': requires --policy quincy"),
        ("run --input a true", "--input: 'a': must be HOST[,HOST...]:SIZE"),
        ("run --policy network --bandwidth -1 true", "--bandwidth: -1.0: must be 0, or from"),
        ("run --retry-delay 1s true", "--retry-delay: 1.0: requires --retry"),
        ("run --retry=-1 true", "--retry: -1: must be an integer"),
        ("run --gpus a100:1 true", "--gpus: 'a100:1': no agent that the job may use has such GPUs"),
        ("run --upload-exclude x true", "--upload-exclude: 'x': requires --upload"),
        ("run", "give a COMMAND or --file"),
        ("serve --solver-timeout 0s", "--solver-timeout: 0.0: must be positive"),
        ("submit", "give a COMMAND or --file"),
    ],
)
def test_invalid_flow_command_option_exits_2_with_an_error_naming_the_option(
    cluster, args, message
):
    ended = cluster.cli("flow", *args.split())
    assert ended.code == 2
    assert message in ended.err


def test_example_flow_policy_from_the_manual_loads_by_entry_point(cluster, tmp_path):
    (tmp_path / "packing.py").write_text(example("python"))
    (info := tmp_path / "packing-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: packing\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[mesos_py.flow_policies]\npack = packing:Pack\n")
    args = "flow", "run", "--policy", "pack", "-n", "4", "--cpus", "0.5", WHERE
    cluster.wait_until(lambda: not cluster.used())
    assert len(set(hosts(cluster.cli(*args, env={"PYTHONPATH": str(tmp_path)})))) == 1


def test_missing_ortools_fails_with_an_install_hint():
    code = "import sys; sys.modules['ortools'] = None; from mesos_py.cli.main import main; main()"
    ended = subprocess.run([sys.executable, "-c", code, "flow", "serve"], capture_output=True)
    assert ended.returncode == 1
    assert b"needs ortools; run `pip install '.[flow]'`" in ended.stderr


def test_flow_scheduler_queue_preempts_explains_waiting_tasks_and_rejects_invalid_jobs(
    cluster, tmp_path
):
    cluster.wait_until(lambda: not cluster.used())
    with Service(cluster, tmp_path) as service:
        # This job comes first, because the scheduler sees freed resources only after a delay.
        (tmp_path / "job.toml").write_text(example("toml"))
        waited = service.cli("submit", "--wait", "-f", str(tmp_path / "job.toml"))
        assert (waited.code, waited.err) == (0, "")
        job = waited.out.decode().strip()
        assert [task["host"] for task in service.json("status", job)["tasks"]] == ["node1", "node3"]
        assert cluster.cli("logs", f"{job}.1").out == b"scanning part-1\n"

        low = service.submit("-n", "6", "--restartable", "--name", "low", "sleep 1000")
        service.wait_for(low, *["running"] * 6)

        (tmp_path / "bad.json").write_text(json.dumps({"command": "true", "tasks": [{"input": 1}]}))
        refused = service.cli("submit", "--file", str(tmp_path / "bad.json"))
        assert refused.code == 2
        assert "tasks[0].input: 1: is not a known field; did you mean 'inputs'?" in refused.err
        assert "--retry: -1: must be an integer" in service.cli("submit", "--retry=-1", "true").err
        assert "is in use by process" in service.cli("serve").err
        assert service.cli("kill", low, "nothing").code == 1

        options = "--cpus", "2", "--priority", "1", "--input", "node3:50GB"
        urgent = service.submit(*options, gate(tmp_path / "go"))
        assert service.wait_for(urgent, "running")[0]["host"] == "node3"
        service.wait_for(low, *["running"] * 4, "waiting", "waiting")
        text = service.cli("explain", low).out.decode()
        assert "none of 3 agents has cpus:1;mem:1024 free (3 lack cpus)" in text
        assert "last event: preempted on node3" in text
        assert service.json("explain", f"{urgent}.0")["costs"]["arc"] == 0
        assert re.search(r"low-2 +running +0 +2 +4 +0 +0", service.cli("status").out.decode())
        assert "preempted on node3" in service.cli("status", low).out.decode()

        (tmp_path / "go").touch()
        service.wait_for(low, *["running"] * 6)
        assert service.cli("kill", low).out == b"low-2: stopping\n"
        assert service.wait(low) == 128 + signal.SIGTERM
    assert not cluster.operator.frameworks().frameworks


def test_flow_jobs_survive_crashes_of_the_scheduler_solver_and_master(own_cluster, tmp_path):
    cluster, started = own_cluster, tmp_path / "started"

    def submit(name, count, then="true"):
        script = f"echo {name}.$MESOS_PY_INSTANCE >> {started}; {gate(tmp_path / name, then)}"
        return service.submit("--name", name, "-n", str(count), script)

    with Service(cluster, tmp_path, "--solver", "ortools") as service:
        first, second = submit("first", 2, "exit 7"), submit("second", 4)
        service.wait_for(first, "running", "running")
        service.wait_for(second, *["running"] * 4)
        third = submit("third", 5)
        (solver,) = psutil.Process(service.process.pid).children()
        service.kill()
        until(lambda: not solver.is_running() or solver.status() == psutil.STATUS_ZOMBIE, LIMIT_S)
        (tmp_path / "first").touch()
        cluster.restart_master()

        service.start()
        assert service.wait(first) == 7
        service.wait_for(third, "running", "running", *["waiting"] * 3)
        os.kill(psutil.Process(service.process.pid).children()[0].pid, signal.SIGKILL)
        cluster.restart_master()
        for name in ("second", "third"):
            (tmp_path / name).touch()
        assert (service.wait(second), service.wait(third)) == (0, 0)
    counts = {"first": 2, "second": 4, "third": 5}
    expected = [f"{name}.{index}" for name, count in counts.items() for index in range(count)]
    assert sorted(started.read_text().split()) == expected


@pytest.mark.extended
def test_flow_scheduler_queue_resumes_its_jobs_after_a_framework_teardown(cluster, tmp_path):
    with Service(cluster, tmp_path, "--solver", "ortools") as service:
        job = service.submit("--restartable", gate(tmp_path / "go"))
        service.wait_for(job, "running")
        framework_id = service.client.status()["framework_id"]
        assert service.stop() == 0
        cluster.operator.teardown(framework_id)
        cluster.wait_until(lambda: not cluster.used())
        (tmp_path / "go").touch()
        assert service.start().wait(job) == 0
