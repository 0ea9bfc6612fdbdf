"""A real master and two agents, with the installed commands."""

import subprocess
import sys

import pytest

from frameworks.jobs.client import JobClient
from tests.kit.cluster import Cluster
from tests.kit.waiting import LIMIT_S

PRELUDE = 'set -e; await() { until eval "$1" >/dev/null 2>&1; do sleep 0.05; done; }\n'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("slurm")) as cluster:
        cluster.start_agents(
            "127.0.0.2", "127.0.0.3", resources="cpus:2;mem:2048;ports:[29600-29699]"
        )
        assert cluster.cli("slurm", "install", str(cluster.directory / "bin")).code == 0
        # The first job starts processes that last, which would count as a test's leftovers.
        with JobClient(cluster.address) as client:
            client.run({"command": "true", "instances": 2, "gang": {"per_agent": 1}})
        yield cluster


@pytest.fixture
def env(cluster):
    path = f"{cluster.directory}/bin:{sys.prefix}/bin:/usr/bin:/bin"
    return {"PATH": path, "MESOS_PY_MASTER": cluster.address, "PYTHON": sys.executable}


@pytest.fixture
def shell(env, tmp_path):
    """Return a function that runs Bash code beside a batch script, and returns the output lines."""

    def run(code, script="", **variables):
        (tmp_path / "job.sh").write_text(f"#!/bin/bash\n{script}\n")
        ended = subprocess.run(
            ["bash", "-c", PRELUDE + code],
            cwd=tmp_path,
            env=env | variables,
            input="",
            text=True,
            capture_output=True,
            timeout=3 * LIMIT_S,
        )
        assert ended.returncode == 0, ended
        return ended.stdout.splitlines()

    return run
