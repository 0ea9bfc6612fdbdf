"""The training of the checkpoint guide ends with the same weights, however it was interrupted."""

import os
import re
import subprocess
import time
from pathlib import Path

import pytest

from tests.kit.manual import blocks
from tests.kit.projects import write
from tests.kit.separate_hosts import HOSTS, NEEDS, open_hosts
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)

BIN = Path(os.environ["TRAINING_VENV"]) / "bin"
STEPS = "30000"
# The tests have no package index, so the agents' Python has the packages of requirements.txt.
PROJECT = "--project", "--cpus", "2", "-e", f"PATH={BIN}:/usr/bin:/bin", "-e", "OMP_NUM_THREADS=1"
COMPARE = """import sys, torch
first, second = (torch.load(each)["model"] for each in sys.argv[1:])
sys.exit(not all(torch.equal(first[name], second[name]) for name in first))
"""


def python(directory, *words):
    env = os.environ | {"OMP_NUM_THREADS": "1"}
    return subprocess.check_output([BIN / "python", *words], cwd=directory, env=env, text=True)


def test_preempted_overdue_and_moved_training_ends_with_the_same_weights(tmp_path):
    train, evaluate = blocks("python", "docs/guides/checkpoints.md")
    files = {"train.py": train, "evaluate.py": evaluate}
    began_s = time.monotonic()
    python(plain := write(tmp_path / "plain", files), "train.py", STEPS)
    # The second attempt must reach its limit, however fast this machine is.
    limit = f"--time-limit={(time.monotonic() - began_s) / 2:.0f}s"

    with open_hosts(tmp_path) as hosts:

        def steps(word):
            logs = hosts.run("logs", "--all", "train").out.decode()
            return [int(each) for each in re.findall(rf"{word} at step (\d+)", logs)]

        write(hosts.files, files)
        hosts.start("a")
        options = "--name", "train", "--output", "out", limit, "--retry=1", "--kill-grace=30s"
        hosts.cli("run", "-d", *PROJECT, *options, "--", "python", "train.py", STEPS)
        until(lambda: steps("starting"))
        hosts.cli("run", "-d", "--name", "urgent", "--priority", "1", "--cpus", "2", "sleep 1000")
        until(lambda: steps("stopping"))
        hosts.start("b")
        until(lambda: len(steps("starting")) == 3, 600)
        hosts.cli("job", "extend", "train", "1h")
        loss = hosts.cli("run", *PROJECT, "--from", "train", "python evaluate.py", limit_s=600)
        hosts.cli("job", "cancel", "urgent")

        starts, stops = steps("starting"), steps("stopping")
        assert (starts, stops[2]) == ([0, *stops[:2]], int(STEPS))
        assert 0 < stops[0] < stops[1] < stops[2]
        assert HOSTS["b"] in hosts.cli("job", "submissions", "train")
        assert loss == python(plain, "evaluate.py").strip()
        hosts.cli("cp", "train", "results")
        python(plain, "-c", COMPARE, "out/checkpoint.pt", hosts.files / "results/out/checkpoint.pt")
