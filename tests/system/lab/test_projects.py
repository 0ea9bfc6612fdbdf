"""Projects and their results, from laptops whose files the agent cannot see."""

import os

import pytest

from tests.kit.lab import NEEDS, UIDS
from tests.kit.local import MESOS_PY
from tests.kit.projects import make_project, write
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS)


def project_of(laptop, word):
    root = make_project(laptop.files / "study", word)
    write(root, {".gitignore": "data\n", "data/rows": "rows\n", ".venv/pyvenv.cfg": ""})
    (root / ".venv/python").symlink_to("/usr/bin/python3")
    return root


def cli(laptop, *args, folder="study"):
    return laptop.run("env", "-C", folder, *MESOS_PY, *args)


def test_project_runs_in_its_users_environment_from_run_shell_and_job(lab):
    ann, root = lab.ann, project_of(lab.ann, "ann")
    project_of(lab.ben, "ben")
    for name, laptop in (("ann", ann), ("ben", lab.ben)):
        ended = cli(laptop, "run", "--project", "study; stat -Lc %u .venv/share; cat data/rows")
        assert ended.out.decode() == f"{name} 1\n{UIDS[name]}\n", ended
        assert "built the environment" in ended.err
        assert "add --upload data/rows" in ended.err

    options = "--project", "--upload", "../data/rows", "--output", "*.txt", "-e", "PATH=/bin"
    command = "(launch; cat ../data/rows) > a.txt; touch b; stat -c %h ../.venv/lib/*/*/dep.py"
    ended = cli(ann, "run", *options, command, folder="study/src")
    assert ended.code == 0, ended
    assert int(ended.out) > 1, "the package is not linked to the cache"
    assert cli(ann, "run", *options, "echo half > a.txt; exit 3", folder="study/src").code == 3
    assert (root / "src/a.txt").read_text() == "ann 1\nrows\n"
    assert not (root / "src/b").exists()
    assert not (root / "stdout").exists()

    with ann.terminal("shell", "--project", program=("env", "-C", "study", *MESOS_PY)) as shell:
        assert shell.value("$(study)") == "ann 1"
    assert ann.cli("exec", "shell", "study") == ann.output("ssh", "shell.mesos", "study") == "ann 1"

    job = "project = true\ncommand = ['study']\nsetup = { name = 'first', command = 'launch' }"
    write(root, {"jobs/a.toml": f"user = 'ann'\n{job}"})
    ann.cli("job", "wait", number := ann.cli("job", "submit", "study/jobs/a.toml"))
    assert ann.cli("job", "logs", number) == "ann 1\nann 1"
    ann.cli("cp", f"{number}:.", "whole")
    assert not (ann.files / "whole/.venv").exists()

    write(ann.files, {"bad/requirements.txt": "--no-index\nabsent"})
    ended = cli(ann, "run", "--project", "echo ran", folder="bad")
    assert (ended.code, ended.out) == (1, b"")
    assert "absent was not found" in ended.err


WORK = """
from pathlib import Path
from mesos_py.futures import ClusterExecutor

def call():
    import study
    return study.label(), Path("../data/rows").read_text(), Path(__file__).parent.name

def main():
    with ClusterExecutor(1, project=True, upload=["../data/rows"]) as pool:
        print(*pool.submit(call).result())
"""


def test_executor_runs_in_a_project_environment_that_has_no_mesos_py(lab):
    write(project_of(lab.ann, "ann"), {"scripts/work.py": WORK})
    program = "env", "-C", "study/scripts", MESOS_PY[0], "-c", "import work; work.main()"
    assert lab.ann.output(*program) == "ann 1 rows\n scripts"


SHORT_GC = {"gc_delay": "0s", "disk_watch_interval": "100ms"}


@pytest.mark.parametrize("lab", [SHORT_GC], indirect=True, ids=["short-gc"])
def test_one_cp_fetches_a_sweep_after_its_job_and_sandboxes_are_deleted(lab):
    ann = lab.ann
    command = "echo log; mkdir .cache out; touch .cache/scratch; "
    command += "[ $MESOS_PY_INSTANCE = 1 ] || date > out/score"
    job = ann.cli("run", "-d", "-n", "3", "--name", "sweep", "--output", "out", command)
    assert "left 1 file" in ann.run(*MESOS_PY, "job", "wait", "sweep").err
    ann.cli("job", "delete", job)
    until(lambda: not any("scratch" in names for *_, names in os.walk(lab.cluster.directory)))
    lab.agent.stop()
    lab.cluster.restart_master()
    lab.agent.start()

    ended = ann.run(*MESOS_PY, "cp", "sweep", "all")
    assert ended.code == 5, ended
    assert ended.err.endswith("'all/1/out': the task wrote no file for the output: out\n")
    assert sorted(e.parts[-3] for e in ann.files.glob("all/*/out/score")) == ["0", "2"]
    ann.cli("cp", "1:stdout", "logs")
    assert [each.read_text() for each in ann.files.glob("*/*/stdout")] == ["log\n"] * 6
    assert lab.ben.run(*MESOS_PY, "cp", "1", "all").code != 0
    assert not list(lab.ben.files.glob("all/*/*"))

    ann.cli("run", "-n", "2", "--output", "i", "printf $MESOS_PY_INSTANCE > i")
    assert [each.read_text() for each in sorted(ann.files.glob("outputs-*/*/i"))] == ["0", "1"]
    ann.cli("cp", "printf", "attached")
    assert (ann.files / "attached/1/i").read_text() == "1"

    job = "name='arr'\ntype='batch'\ninstances=2\noutputs='id'\ncommand='echo $MESOS_TASK_ID >id'"
    write(ann.files, {"arr.toml": job})
    ann.cli("job", "apply", "arr.toml", "--wait")
    ann.cli("job", "start", "arr", "--wait")
    ann.cli("job", "delete", "arr")
    ann.cli("cp", "arr", "second")
    stem, run, *_ = (ann.files / "second/1/id").read_text().rsplit(".", 3)
    assert run == "2"
    ann.cli("cp", f"{stem}.1", "first")
    assert (ann.files / "first/1/id").read_text().startswith(f"{stem}.1.1.")
