"""A project's defaults in pyproject.toml, links to data sets, and --here."""

import os
import shlex
import subprocess
from pathlib import Path

import pytest

from frameworks.jobs.cli.run import sizes, submitting
from frameworks.jobs.cli.run.fields import request_of
from frameworks.jobs.cli.submissions import shells
from mesos_py.model.entry_scripts import session_prefix
from tests.kit.projects import write

TABLE = """
[tool.mesos-py]
gpus = 1
cpus = 6
mem = "32GB"
timeout = "3 days"
retries = 2
preemptible = true
outputs = "out"
mounts = ["/data/sets:data"]
env = { VERSION = 1.10, MODE = "a" }
"""


@pytest.fixture
def job(cli, monkeypatch, tmp_path):
    """Return a function that returns the job's fields for a command line."""
    jobs = []

    def submit(*arguments):
        options = next(each for each in arguments if isinstance(each, dict))
        jobs.append(request_of(options)["job"])
        return 0

    def fields(line, table=TABLE):
        write(tmp_path, {"pyproject.toml": table, "requirements.txt": "", "src/a.py": ""})
        ended = cli(*shlex.split(line))
        return jobs[-1] if ended.code == 0 else ended.err

    monkeypatch.setattr(submitting, "run", submit)
    monkeypatch.setattr(shells, "open_shell", submit)
    monkeypatch.setattr(sizes, "open_master", pytest.fail)
    return fields


def test_defaults_apply_and_turn_on_the_project(job):
    expected = {"gpus": 1, "cpus": 6, "mem": 32768, "timeout": "3d", "retries": 2, "venv": True}
    expected |= {"outputs": ["out"], "mounts": ["/data/sets:data"], "preemptible": True}
    found = job("run true")
    assert {key: found[key] for key in expected} == expected
    assert found["env"]["VERSION"] == "1.10"


@pytest.mark.parametrize(
    "table",
    [
        '[ tool . "mesos-py" ]\ncpus = 3',
        "[tool]\nmesos-py = { cpus = 3 }",
        "tool.mesos-py.cpus = 3",
    ],
)
def test_defaults_can_be_written_in_any_form_of_toml(job, table):
    assert job("run true", table)["cpus"] == 3


def test_options_replace_single_values_and_add_to_lists(job, monkeypatch):
    job("run true")
    monkeypatch.chdir("src")
    options = "--gpus 0 --cpus 1 --no-preemptible -e MODE=b --output log --volume /other:data"
    found = job(f"run {options} true")
    assert not found.keys() & {"gpus", "preemptible"}
    assert (found["cpus"], found["env"]["MODE"], found["env"]["VERSION"]) == (1, "b", "1.10")
    assert (found["outputs"], found["mounts"]) == (["out", "src/log"], ["/other:data"])


def test_subfolder_that_is_a_project_of_its_own_says_that_it_has_no_defaults(job, cli, monkeypatch):
    job("run true")
    monkeypatch.chdir(write(Path("src"), {"requirements.txt": ""}))
    assert "ignoring the defaults" in cli("run", "true").err


def test_no_project_ignores_the_defaults(job):
    assert not job("run --no-project true").keys() & {"gpus", "venv", "outputs"}


def test_shell_gets_the_resources_and_files_but_not_the_time_limit(job):
    found = job("shell -d")
    assert (found["gpus"], found["venv"], found["mounts"]) == (1, True, ["/data/sets:data"])
    assert not found.keys() & {"outputs", "timeout", "retries", "preemptible"}


@pytest.mark.parametrize(
    ("table", "error"),
    [
        (
            "[tool.mesos-py]\ngpu = 1",
            "tool.mesos-py.gpu: 1: is not a known field; did you mean 'gpus'",
        ),
        (
            "[tool.mesos-py]\ntime-limit = '1h'",
            "tool.mesos-py.time-limit: '1h': cannot be a default",
        ),
        ("[tool.mesos-py]\ncommand = 'a'", "cannot be a default"),
        ("[tool.mesos-py]\nmem = 'much'", "tool.mesos-py.mem"),
        ("[tool.mesos-py]\nproject = 'src'", "tool.mesos-py.project"),
        ("[tool.mesos_py]\ngpus = 1", "did you mean [tool.mesos-py]"),
        ("[tools.mesos-py]\ngpus = 1", "did you mean [tool.mesos-py]"),
        ("[mesos-py]\ngpus = 1", "did you mean [tool.mesos-py]"),
        ("[tool.mesos-py]\ngpus = one\n", "line 2"),
    ],
)
def test_mistake_in_the_defaults_is_an_error_that_names_it(job, table, error):
    assert error in job("run true", table)


@pytest.mark.parametrize("text", ["[broken", "[tool.ruff]\n[project]\ndependencies = ['mesos-py']"])
def test_project_without_defaults_changes_no_run(job, text):
    assert "venv" not in job("run true", text)


def test_here_takes_the_defaults_for_resources_but_sends_nothing(job, tmp_path):
    found = job("run --here ./src/a.py")
    assert (found["gpus"], found["command"][4]) == (1, str(tmp_path))
    assert not found.keys() & {"venv", "outputs", "mounts"}
    assert "cannot be used with --output" in job("run --here --output a true")


def test_here_passes_the_environment_as_secrets_except_what_describes_this_machine(
    run, world, monkeypatch
):
    own = {"CONDA_PREFIX": "/opt/conda", "HF_TOKEN": "s3cret", "EMPTY": "", "A": "local"}
    for name, value in (own | {"CUDA_VISIBLE_DEVICES": "7", "BASH_FUNC_a%%": "()"}).items():
        monkeypatch.setenv(name, value)
    [task] = run("--here -e A=given -- work x").running()
    assert {name: task.env[name] for name in own} == own | {"A": "given"}
    assert task.env["PATH"] == os.environ["PATH"]
    assert task.env.get("CUDA_VISIBLE_DEVICES") != "7"
    assert "s3cret" not in str([world.record(1), world.definition(world.get(1)["job"])])


def test_volume_without_an_image_is_a_link_that_exists_before_the_command(task, tmp_path):
    write(tmp_path, {"my sets/rows": "rows", "sandbox/src/a": ""})
    line = f"--volume '{tmp_path}/my sets:in/data' --chdir src 'cat ../in/data/rows'"
    words = list(task(line).command.arguments)
    assert subprocess.check_output(words, cwd="sandbox") == b"rows"
    assert session_prefix(words)[-1] == "./src"

    (tmp_path / "my sets").rename(tmp_path / "moved")
    ended = subprocess.run(words, cwd="moved", capture_output=True, text=True)
    assert (ended.returncode, ended.stdout) == (126, "")
    assert f"this agent has no {tmp_path}/my sets" in ended.stderr


@pytest.mark.parametrize("mounts", ["/a:/b", "/a:b:ro", "a:b", "/a:../b", "/a:b --volume /c:b/d"])
def test_volume_that_a_link_cannot_provide_is_refused(refusal, mounts):
    assert refusal(f"--volume {mounts} true").startswith("--volume: ")
