"""A grid on GPUs, its record and a rerun, from a laptop whose files the agent cannot see."""

import csv
import json

import pytest

from tests.kit.lab import NEEDS
from tests.kit.local import MESOS_PY
from tests.kit.projects import PYPROJECT, make_project, write
from tests.kit.repositories import commit, git

pytestmark = pytest.mark.needs(*NEEDS)

TRAIN = """
import os, sys, pathlib, study
pathlib.Path("out").mkdir()
gpus = len(os.environ["CUDA_VISIBLE_DEVICES"].split(","))
words = *sys.argv[1:], open("tuned.json").read(), open("data/rows").read(), study.label(), gpus
pathlib.Path("out/score").write_text(" ".join(map(str, words)))
"""


@pytest.fixture
def project(lab):
    data = write(lab.cluster.directory / "sets", {"rows": "rows"})
    table = f"[tool.mesos-py]\ngpus = 1\noutputs = ['out']\nmounts = ['{data}:data']\n"
    root = make_project(lab.ann.files / "study")
    files = {"train.py": TRAIN, "tuned.json": "tuned", ".gitignore": "*.json\nresults/\n"}
    return commit(write(root, files | {"pyproject.toml": PYPROJECT + table}))


def cli(laptop, line):
    return laptop.output("env", "-C", "study", *MESOS_PY, *line.split())


def test_three_commands_train_a_grid_fetch_it_and_repeat_one_index(lab, project):
    ann, results = lab.ann, project / "results"
    grid = "--grid lr=0.10,0.01 --grid seed=1,2,3"
    job = cli(ann, f"run -d --name lr {grid} -- python train.py --lr {{lr}} --seed {{seed}}")
    cli(ann, "job wait lr")
    cli(ann, "cp lr results")
    rows = list(csv.DictReader((results / "indices.csv").read_text().splitlines()))
    assert [(results / row["folder"] / "out/score").read_text() for row in rows] == [
        f"--lr {lr} --seed {seed} tuned rows first 1 1" for lr in ("0.10", "0.01") for seed in "123"
    ]
    assert rows[4] == {"index": "4", "lr": "0.01", "seed": "2", "state": "succeeded", "folder": "4"}
    assert b"\r" not in (results / "indices.csv").read_bytes()
    record = json.loads((results / "mesos-py-record.json").read_text())
    assert record["git"] == {"commit": git(project, "rev-parse", "HEAD"), "changed": False}
    assert record["packages"] == ["dep==1"]

    cli(ann, f"job delete {job} --wait")
    lab.cluster.restart_master()
    write(project, {"train.py": "raise SystemExit('edited')"})
    again = cli(ann, f"job rerun {record['number']}_4 --wait")
    assert cli(ann, f"cp {again}:out/score -") == (results / "4/out/score").read_text()
    assert lab.ben.run(*MESOS_PY, "job", "rerun", again).code != 0

    before = {each: each.read_bytes() for each in results.rglob("*") if each.is_file()}
    cli(ann, "cp lr results")
    assert {each: each.read_bytes() for each in results.rglob("*") if each.is_file()} == before


def test_run_sends_a_secret_only_as_a_secret_and_need_not_write_the_default_outputs(lab, project):
    write(project, {"token": "s3cret"})
    assert cli(lab.ann, "run --secret-file key=token -- sh -c cat<key;cat<token;true") == "s3cret"


def test_ssh_and_rsync_of_a_projects_shell_start_in_the_project(lab, project):
    ann = lab.ann
    with ann.terminal("shell", "--name", "dev", program=("env", "-C", "study", *MESOS_PY)) as shell:
        assert shell.value("$(cat data/rows)") == "rows"
    write(ann.files, {"edit.py": "import study; print(study.label())"})
    ann.output("rsync", "edit.py", "dev.mesos:")
    assert ann.output("ssh", "dev.mesos", "cat tuned.json; python edit.py") == "tunedfirst 1"
    assert "dep==1" in ann.output("ssh", "dev.mesos", "pip freeze")
    ann.run(*MESOS_PY, "cp", "dev", "edits")
    assert (ann.files / "edits/edit.py").exists()
