"""PyTorch with loader workers, in an image and behind a shell script, loses no step to a stop."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.cluster import Cluster
from tests.kit.images import FLAGS, NEEDS
from tests.kit.local import MESOS_PY, environment
from tests.kit.registry import Registry

pytestmark = pytest.mark.needs(*NEEDS)

VENV = Path(os.environ["TRAINING_VENV"])
DDP = Path(__file__).parents[2] / "examples" / "training" / "ddp.py"
SCRIPT = f"""#!/bin/sh
set -e
{VENV}/bin/python /ddp.py /shared/model.pt --steps 100000000
echo training is complete
"""
# The image borrows Python and PyTorch from the host, because they have hundreds of megabytes.
BORROWED = {"/usr", "/lib", "/lib64", str(VENV), str((VENV / "bin/python").resolve().parents[1])}


def steps_until(process, pattern, count=2):
    """Read the output until `count` ranks have printed a step, and return those steps."""
    found = []
    for line in process.stdout:
        sys.stdout.write(line)
        found += map(int, re.findall(pattern, line))
        if len(found) == count:
            return found
    raise AssertionError(f"run exited with {process.wait()}")


def test_ddp_resumes_from_its_last_step_after_a_preemption_and_after_its_time_limit(tmp_path):
    (tmp_path / "shared").mkdir()
    volumes = [f"{Path(each).resolve()}:{each}:ro" for each in BORROWED if Path(each).exists()]
    with Registry() as registry, Cluster(tmp_path) as cluster:
        image = registry.push("train", files={"train.sh": SCRIPT, "ddp.py": DDP.read_text()})
        resources = "cpus:2;mem:8192;ports:[26000-26009]"
        cluster.start_agent("a", resources, hostname="127.0.0.1", image_host_paths="/", **FLAGS)
        argv = [*MESOS_PY, "run", "--torch", "-n", "2", "--mem", "2GB", "--image", image]
        argv += [f"--volume={each}" for each in (*volumes, f"{tmp_path}/shared:/shared")]
        argv += ["-e", "GLOO_SOCKET_IFNAME=lo", "--retry", "1", "--time-limit", "90s", "/train.sh"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with subprocess.Popen(argv, env=environment(cluster.address), **pipes) as process:
            try:
                steps_until(process, r"step (100):", 1)
                assert cluster.cli("run", "--priority", "5", "--cpus", "2", "true").code == 0
                preempted = steps_until(process, r"stops after step (\d+)")
                assert steps_until(process, r"starts after step (\d+)") == preempted
                overdue = steps_until(process, r"stops after step (\d+)")
                assert steps_until(process, r"starts after step (\d+)") == overdue
                assert 100 <= preempted[0] == preempted[1] < overdue[0] == overdue[1]
            finally:
                process.terminate()
                process.communicate()
