"""The set-up step that builds virtual environments, with the real uv."""

import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import uv

from tests.kit.projects import MODULE, PYPROJECT, add_wheel, lock, make_project, write


@pytest.fixture
def step(tmp_path):
    """Return a function that runs the step and then a command. Calls of uv go to `calls`."""
    (tmp_path / "cache").mkdir()
    write(tmp_path, {"uv": f'#!/bin/sh\necho $1 >> {tmp_path}/calls; exec {uv.find_uv_bin()} "$@"'})
    (tmp_path / "uv").chmod(0o755)

    def run(root, command="study", snapshot="", **variables):
        argv = [
            sys.executable,
            "-m",
            "agent.venvs",
            "../uv",
            tmp_path / "cache",
            root.name,
            snapshot,
        ]
        env = {"PATH": f"{root}/.venv/bin:{os.defpath}", "UV_OFFLINE": "1", **variables}
        line = ["sh", "-c", f'"$@" && {command}', "sh", *argv]
        return subprocess.run(line, cwd=root, env=env, capture_output=True, text=True)

    return run


@pytest.mark.parametrize("file", ["uv.lock", "requirements.txt"])
def test_concurrent_tasks_share_one_build_and_run_their_own_code(tmp_path, step, file):
    roots = [make_project(tmp_path / word, word, file) for word in ("a", "b b", "c")]
    with ThreadPoolExecutor(3) as pool:
        ended = list(pool.map(lambda e: step(e, "study; launch; cat .venv/share/dep.txt"), roots))
    assert [e.stdout for e in ended] == [f"{e.name} 1\n" * 2 + "data" for e in roots], ended
    assert sum("building the environment" in each.stderr for each in ended) == 1


def test_same_files_skip_the_build_backend_and_outlive_the_first_sandbox(tmp_path, step):
    first, second = make_project(tmp_path / "a"), make_project(tmp_path / "b")
    assert step(first, snapshot="same").stdout == "first 1\n"
    shutil.rmtree(first)
    (tmp_path / "calls").unlink()
    ended = step(second, "sed -i s/first/edited/ src/study/*.py; study", "same")
    assert (ended.stdout, ended.stderr) == ("edited 1\n", "")
    assert (tmp_path / "calls").read_text() == "venv\n"


def test_package_that_one_task_installs_does_not_reach_the_next(tmp_path, step):
    add_wheel(tmp_path, "2")
    upgrade = "uv pip install -n ../wheels/*.whl && study"
    assert step(make_project(tmp_path / "a"), upgrade).stdout == "first 2\n"
    assert step(make_project(tmp_path / "b")).stdout == "first 1\n"


def test_failed_build_shows_uvs_output_and_is_not_cached(tmp_path, step):
    broken = make_project(tmp_path / "a")
    shutil.rmtree(broken / "wheels")
    ended = step(broken)
    assert (ended.returncode, ended.stdout) == (1, "")
    assert "wheels" in ended.stderr
    assert "cannot build the environment" in ended.stderr
    assert step(make_project(tmp_path / "b")).stdout == "first 1\n"


def test_outdated_lock_fails_although_its_environment_is_cached(tmp_path, step):
    assert step(make_project(tmp_path / "a")).returncode == 0
    edited = {"pyproject.toml": PYPROJECT.replace('["dep"]', '["dep>=1"]')}
    assert "uv lock" in step(write(make_project(tmp_path / "b"), edited)).stderr


def test_environment_is_rebuilt_when_its_interpreter_is_gone(tmp_path, step):
    step(make_project(tmp_path / "a"))
    (tmp_path / "cache/a/bin/python").unlink()
    assert step(make_project(tmp_path / "b")).stdout == "first 1\n"


@pytest.mark.parametrize("line", [None, "mesos-py[futures]==9.9.9", "mesos-py @ file:///gone"])
def test_clients_own_copy_of_mesos_py_is_left_out(tmp_path, step, line):
    root = make_project(tmp_path / "a", file="requirements.txt")
    if line:
        write(root, {"requirements.txt": f"-e .\n{line}\n"})
    else:
        write(tmp_path, {"clone/pyproject.toml": "[project]\nname = 'mesos-py'\nversion = '1'"})
        text = PYPROJECT.replace('"dep"', '"dep", "mesos-py"')
        lock(write(root, {"pyproject.toml": text + "sources.mesos-py.path = '../clone'"}))
        shutil.rmtree(tmp_path / "clone")
    ended = step(root)
    assert ended.stdout == "first 1\n", ended.stderr
    assert "leaving out the client's mesos-py" in ended.stderr


def test_workspace_members_and_chosen_extras_are_installed(tmp_path, step):
    member, uv_table = PYPROJECT.split("[tool.uv]")
    files = {
        "pyproject.toml": f"[tool.uv]{uv_table}workspace.members = ['app']",
        "app/pyproject.toml": member.replace("dependencies", "optional-dependencies.gpu"),
        "app/src/study/__init__.py": MODULE.format("member"),
    }
    for name in "ab":
        add_wheel(tmp_path / name)
        lock(write(tmp_path / name, files))
    assert "No module named 'dep'" in step(tmp_path / "a").stderr
    assert step(tmp_path / "b", MESOS_PY_EXTRAS="gpu").stdout == "member 1\n"


def test_frozen_editable_install_is_refused_with_the_remedy(tmp_path, step):
    root = write(tmp_path / "a", {"requirements.txt": "-e /laptop/study\n"})
    assert "write `-e .`" in step(root).stderr
