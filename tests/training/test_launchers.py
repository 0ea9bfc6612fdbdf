"""`run --torch` with the real torchrun, accelerate and Lightning.

The agents' GPUs are only numbers, so every program computes on the CPU.
"""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.kit.cluster import Cluster
from tests.kit.local import MESOS_PY, environment

PLACEMENTS = pytest.mark.parametrize("per_agent", [2, 1], ids=["one host", "two hosts"])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("launchers")) as made:
        for n in (2, 3):
            resources = f"cpus:4;mem:8192;gpus:4;ports:[2{n}000-2{n}099]"
            made.start_agent(f"a{n}", resources, hostname=f"127.0.0.{n}")
        yield made


def run(cluster, options, command):
    path = f"PATH={os.environ['TRAINING_VENV']}/bin:/usr/bin:/bin"
    common = f"--torch -n 2 -e {path} -e GLOO_SOCKET_IFNAME=lo --cpus 2 --mem 3GB --timeout 5m"
    return subprocess.run(
        [*MESOS_PY, "run", *f"{common} {options} --upload world.py".split(), command],
        cwd=Path(__file__).parent,
        env=environment(cluster.address),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )


@PLACEMENTS
@pytest.mark.parametrize(
    ("gpus", "command", "size"),
    [
        (0, "python world.py plain", 2),
        (0, "torchrun world.py plain", 2),
        (2, "torchrun world.py plain", 4),
        (0, "torchrun --rdzv-backend c10d world.py plain", 2),
        (0, "python world.py accelerate", 2),
        (0, "accelerate launch --cpu world.py accelerate", 2),
        (0, "torchrun world.py accelerate", 2),
        # With two real GPUs, `accelerate launch` chooses these options itself.
        (2, "accelerate launch --multi_gpu --num_processes 2 world.py accelerate cpu=1", 4),
        (0, "python world.py trainer", 2),
        (0, "python world.py trainer num_nodes=2 devices=1", 2),
        (2, "torchrun world.py trainer devices=2", 4),
        (0, "python world.py cli run=1", 2),
        (0, "python world.py cli run=0", 2),
        (0, "python world.py fabric", 2),
        (0, "fabric run --num-nodes $WORLD_SIZE --node-rank $RANK world.py fabric", 2),
    ],
)
def test_all_ranks_end_with_the_same_weights(cluster, per_agent, gpus, command, size):
    done = run(cluster, f"--per-agent {per_agent} --gpus {gpus}", command)
    assert done.returncode == 0, done.stdout
    found = re.findall(r"rank (\d+ of \d+) has the weights (.*)", done.stdout)
    assert sorted(rank for rank, _ in found) == [f"{rank} of {size}" for rank in range(size)]
    assert len({weights for _, weights in found}) == 1


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("python world.py trainer num_nodes=1", "does not match the world size (2)"),
        ("python world.py trainer devices=2", "does not match the world size (2)"),
        ("python world.py fabric devices=2", "does not match the world size (2)"),
        # The variable hides the launcher from the check of the command, as a script would.
        ("T=torch; ${T}run --standalone --nnodes 1 world.py plain", "RendezvousConnectionError"),
        ("T=torch; ${T}run --nnodes 1 world.py plain", "_assign_worker_ranks"),
    ],
)
def test_program_that_contradicts_the_gang_fails(cluster, command, message):
    done = run(cluster, "--per-agent 1", command)
    assert done.returncode == 1, done.stdout
    assert message in done.stdout
