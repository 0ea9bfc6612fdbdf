"""Smoke tests of the benchmarks. Their measurements on a busy machine are not checked."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from bench import failover, scale
from bench.cli import BENCHES
from bench.flow import versions
from tests.kit import zookeeper
from tests.kit.local import LIMIT_S

APART = (
    "console",
    "dask",
    "flow",
    "flow_figures",
    "flow_latency",
    "http",
    "image_rebuild",
    "images",
    "isolation",
    "jobs",
    "mapreduce",
    "marathon",
    "mpi",
    "rdd",
    "sharing",
    "slurm",
    "spark",
    "torque",
    "webfarm",
)


@pytest.mark.extended
def test_two_benchmarks_in_one_command_save_both_results(tmp_path):
    run_and_check(tmp_path, ["launch", "offer_latency"])


@pytest.mark.parametrize("front", ["lean", pytest.param("grpc", marks=pytest.mark.extended)])
@pytest.mark.extended
def test_scale_benchmark_runs_tasks_on_1100_agents(front):
    load = replace(scale.QUICK, agents=1100, slots=1, task_s=3.0, fill_within_s=2)
    results = scale.measure(load, front)
    assert results["steady"]["launched"] > load.probes
    assert [sorted(each) for each in results["steady"]["probes"]] == load.probes * [
        ["finished", "offered", "running"]
    ]


@pytest.mark.extended
def test_secure_failover_benchmark_loses_no_agent_with_or_without_idle_connections():
    rounds = failover.run(quick=True, tls=True).details["20"]["rounds"]
    assert [each["lost_agents"] for each in rounds] == [0, 0]


@pytest.mark.extended
def test_cold_failover_round_is_compared_with_another_installation():
    other = Path(sys.executable).with_name("mesos-py")
    result = failover.run(quick=True, tls=True, masters=[other], only_cold=True)
    counts = {label: len(each["rounds"]) for label, each in result.details.items()}
    assert counts == {"20": 1, f"20 agents, {other}": 1}
    assert result.rows[-1].unit == "x"


@pytest.mark.parametrize("name", [name for name in BENCHES if name not in APART])
@pytest.mark.extended
def test_each_core_benchmark_runs_and_saves_its_result(tmp_path, name):
    run_and_check(tmp_path, [name])


@pytest.mark.parametrize("name", ["dask", "flow", "flow_figures", "mapreduce", "rdd", "spark"])
@pytest.mark.extended
def test_each_framework_benchmark_runs_and_saves_its_result(tmp_path, name):
    run_and_check(tmp_path, [name])


@pytest.mark.extended
def test_flow_latency_benchmark_compares_another_installation():
    result = versions.run(True, programs=[Path(sys.executable).with_name("mesos-py")])
    assert [row.floor for row in result.rows] == [False, True]


@pytest.mark.extended
def test_http_api_benchmark_runs_and_saves_its_result(tmp_path):
    run_and_check(tmp_path, ["http"])


@pytest.mark.needs("apache2", "httperf", "runc", "root")
@pytest.mark.extended
def test_isolation_benchmark_runs_and_saves_its_result(tmp_path):
    run_and_check(tmp_path, ["isolation"])


@pytest.mark.needs("root", "docker", "dockerd", "skopeo", "umoci", "tini-static", "docker-registry")
@pytest.mark.extended
@pytest.mark.parametrize("name", ["images", "image_rebuild"])
def test_images_benchmark_runs_and_saves_its_result(tmp_path, name):
    run_and_check(tmp_path, [name])


@pytest.mark.needs("apache2", "haproxy")
@pytest.mark.extended
def test_webfarm_benchmark_runs_and_saves_its_result(tmp_path):
    run_and_check(tmp_path, ["webfarm"])


@pytest.mark.needs("slurmctld", "slurmd", "munged", "qsub", "unshare", "root")
@pytest.mark.extended
def test_torque_benchmark_runs_and_saves_its_result(tmp_path):
    run_and_check(tmp_path, ["torque"])


@pytest.mark.needs("slurmctld", "slurmd", "munged", "qsub", "mpicc.openmpi", "unshare", "root")
@pytest.mark.extended
def test_sharing_benchmark_runs_and_saves_its_plots(tmp_path):
    run_and_check(tmp_path, ["sharing"])
    for part in ("real", "simulated"):
        assert (tmp_path / f"sharing-{part}.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.needs("haproxy", *zookeeper.NEEDS)
@pytest.mark.extended
def test_jobs_benchmark_loses_no_request_and_restarts_no_instance(tmp_path):
    run_and_check(tmp_path, ["jobs"])
    details = json.loads((tmp_path / "jobs.json").read_text())["details"]
    assert details == {"failed_requests": 0, "restarted": 0}


@pytest.mark.needs(*zookeeper.NEEDS)
@pytest.mark.extended
def test_marathon_benchmark_lists_every_task(tmp_path):
    run_and_check(tmp_path, ["marathon"])
    assert json.loads((tmp_path / "marathon.json").read_text())["parameters"]["tasks"] == 50


@pytest.mark.needs("chromium")
@pytest.mark.extended
def test_console_benchmark_runs_and_saves_its_result(tmp_path):
    run_and_check(tmp_path, ["console"])


@pytest.mark.needs("hpcc", "mpirun.openmpi")
@pytest.mark.extended
def test_mpi_benchmark_runs_and_saves_its_result(tmp_path):
    run_and_check(tmp_path, ["mpi"])


def run_and_check(tmp_path: Path, names: list[str]) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "bench", "--quick", "--results", str(tmp_path), *names],
        capture_output=True,
        text=True,
        timeout=18 * LIMIT_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    for name in names:
        found = json.loads((tmp_path / f"{name}.json").read_text())
        assert found["name"] == name
        assert found["machine"]["quick"] is True
        assert any(row["floor"] for row in found["rows"])
        assert (tmp_path / f"{name}.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.extended
def test_scale_benchmark_compares_other_installations_and_reports_broken_ones():
    working, broken = Path(sys.executable).with_name("mesos-py"), Path("/bin/false")
    result = scale.run(True, scale.Options(masters=[broken, working]))
    assert result.details[f"200 agents, {working}"]["steady"]["launched"] > 0
    assert result.errors[0].startswith(f"200 agents, {broken}: master did not become ready")
