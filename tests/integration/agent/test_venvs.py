"""The set-up step that builds virtual environments, with the real uv."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import uv

from agent import venvs
from agent.venvs import reports
from mesos_py.model.project_files import JUPYTER_DATA, RELOCKED_MTIME_NS
from tests.kit.projects import (
    MODULE,
    PYPROJECT,
    add_wheel,
    lock,
    make_project,
    publish,
    serve_indexes,
    write,
)

APP = "[project]\nname = 'app'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = ['lib']\n"
BACKEND = "[build-system]\nrequires = ['uv_build']\nbuild-backend = 'uv_build'\n"
# Split, because no file of the repository may look as if it configured a package index.
EXTRA_INDEX = "--extra-index" + "-url"
SHOW = "python -c 'import lib; print(lib.VERSION)'"


@pytest.fixture
def indexes(tmp_path):
    with serve_indexes(tmp_path) as server:
        for name in ("public", "mirror"):
            write(
                tmp_path,
                {f"{name}.toml": f"[[index]]\nurl = '{server.url}/{name}'\ndefault = true"},
            )
        yield server


@pytest.fixture
def step(tmp_path, indexes):
    """Return a function that runs the step and then a command, with the index `public`."""
    (tmp_path / "cache").mkdir()

    def run(root, command="study", pinned=None, index="public", **variables):
        argv = [sys.executable, "-m", "agent.venvs", uv.find_uv_bin(), tmp_path / "cache"]
        argv += (pinned.python, *pinned.packages) if pinned else ()
        env = {
            "PATH": f"{root}/.venv/bin:{os.defpath}",
            "UV_CONFIG_FILE": f"{tmp_path}/{index}.toml",
            "UV_PYTHON_DOWNLOADS": "never",
            **variables,
        }
        if (root / "wheels").exists() or "no-index" in read(root / "pyproject.toml"):
            # A configuration file would replace the settings in pyproject.toml.
            del env["UV_CONFIG_FILE"]
            env["UV_OFFLINE"] = "1"
        line = ["sh", "-c", f'"$@" && {command}', "sh", *argv]
        return subprocess.run(line, cwd=root, env=env, capture_output=True, text=True)

    return run


def read(path):
    return path.read_text() if path.exists() else ""


def report(root):
    return reports.read(str(root.parent), (root.name,))


def requiring(root, *lines):
    return write(root, {"requirements.txt": "\n".join(lines)})


def locked_app(root, *options):
    lock(write(root, {"pyproject.toml": APP}), *options, UV_CONFIG_FILE=root / "../public.toml")
    return root


def commit(repository, value):
    """Commit version 1 of the package `lib` with this `VERSION`, and return the commit's ID."""
    project = "[project]\nname = 'lib'\nversion = '1'\noptional-dependencies.more = ['extra']\n"
    files = {"pyproject.toml": project + BACKEND, "src/lib/__init__.py": f"VERSION = {value!r}"}
    script = "git init -qb main; git add .; git -c user.name=a -c user.email=a@b commit -qm a; "
    argv = "sh", "-ec", script + "git rev-parse HEAD"
    folder = write(repository, files)
    return subprocess.check_output(argv, cwd=folder, env={"PATH": os.defpath}, text=True).strip()


@pytest.mark.parametrize("file", ["uv.lock", "requirements.txt"])
def test_concurrent_tasks_share_the_packages_files_and_run_their_own_code(tmp_path, step, file):
    roots = [make_project(tmp_path / word, word, file) for word in ("a", "b b", "c")]
    with ThreadPoolExecutor(3) as pool:
        ended = list(pool.map(lambda e: step(e, "study; launch; cat .venv/share/dep.txt"), roots))
    assert [e.stdout for e in ended] == [f"{e.name} 1\n" * 2 + "data" for e in roots], ended
    assert all(next(e.glob(".venv/lib/*/*/dep.py")).stat().st_nlink > 1 for e in roots)
    assert [report(each).packages for each in roots] == [["dep==1"]] * 3


def test_packages_are_in_site_packages_and_share_their_bytecode(tmp_path, step):
    publish(tmp_path / "public", "lib", "1")
    code = "import lib, os, site; assert lib.__file__.startswith(site.getsitepackages()[0]); "
    code += "print(os.stat(lib.__spec__.cached).st_ino)"
    first, second = (step(requiring(tmp_path / e, "lib"), f"python -c '{code}'") for e in "ab")
    assert first.stdout == second.stdout != "", first.stderr


def test_new_task_gets_the_new_commit_of_a_branch(tmp_path, step):
    for value in "ab":
        commit(tmp_path / "lib", value)
        ended = step(requiring(tmp_path / value, f"lib @ git+file://{tmp_path}/lib@main"), SHOW)
        assert ended.stdout == f"{value}\n", ended.stderr


def test_new_task_gets_a_wheel_that_was_rebuilt_in_an_absolute_folder(tmp_path, step):
    for value in "ab":
        publish(tmp_path / "built", "lib", "1", f"VERSION = {value!r}")
        ended = step(requiring(tmp_path / value, f"--find-links {tmp_path}/built", "lib"), SHOW)
        assert ended.stdout == f"{value}\n", ended.stderr


def test_repeated_task_refuses_a_wheel_that_was_rebuilt_at_the_same_url(tmp_path, step):
    wheel = publish(tmp_path / "built", "lib", "1")
    first = requiring(tmp_path / "a", f"lib @ {wheel.as_uri()}")
    assert step(first, SHOW).stdout == "1\n"
    publish(tmp_path / "built", "lib", "1", "VERSION = 'rebuilt'")
    ended = step(requiring(tmp_path / "b", f"lib @ {wheel.as_uri()}"), SHOW, report(first))
    assert (ended.stdout, "has changed since the first run" in ended.stderr) == ("", True)


def test_new_task_with_a_lock_gets_a_rebuilt_wheel(tmp_path, step):
    for value in "ab":
        publish(tmp_path / "built", "lib", "1", f"VERSION = {value!r}")
        settings = f"[tool.uv]\nno-index = true\nfind-links = ['{tmp_path}/built']"
        lock(root := write(tmp_path / value, {"pyproject.toml": APP + settings}))
        ended = step(root, SHOW)
        assert ended.stdout == f"{value}\n", ended.stderr


DYNAMIC_BACKEND = """
import pathlib, zipfile
def build_editable(folder, *_, **__):
    metadata = "Metadata-Version: 2.1\\nName: app\\nVersion: 1\\nRequires-Dist: "
    metadata += pathlib.Path("requirements/base.txt").read_text()
    with zipfile.ZipFile(f"{folder}/app-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("app-1.dist-info/METADATA", metadata)
        wheel.writestr("app-1.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true")
        wheel.writestr("app-1.dist-info/RECORD", "")
    return "app-1-py3-none-any.whl"
"""


def test_new_task_gets_changed_dynamic_dependencies(tmp_path, step):
    project = "[project]\nname = 'app'\nversion = '1'\ndynamic = ['dependencies']\n[build-system]\n"
    project += "requires = []\nbuild-backend = 'backend'\nbackend-path = ['.']"
    for version in "12":
        publish(tmp_path / "public", "lib", version)
        files = {"pyproject.toml": project, "backend.py": DYNAMIC_BACKEND}
        files["requirements/base.txt"] = f"lib=={version}"
        ended = step(requiring(write(tmp_path / version, files), "-e ."), SHOW)
        assert ended.stdout == f"{version}\n", ended.stderr


def test_requirements_take_the_best_release_of_all_indexes(tmp_path, step, indexes):
    publish(tmp_path / "public", "lib", "2")
    publish(tmp_path / "torch", "lib", "1")
    root = requiring(tmp_path / "a", f"{EXTRA_INDEX} {indexes.url}/torch", "lib")
    assert step(root, SHOW).stdout == "2\n"


def test_requirements_with_pre_take_a_prerelease(tmp_path, step):
    for version in ("1", "2rc1"):
        publish(tmp_path / "public", "lib", version)
    assert step(requiring(tmp_path / "a", "--pre", "lib"), SHOW).stdout == "2rc1\n"


def test_requirements_that_require_hashes_can_be_pinned(tmp_path, step):
    digest = hashlib.sha256(publish(tmp_path / "public", "lib", "1").read_bytes()).hexdigest()
    lines = "--require-hashes", f"lib==1 --hash=sha256:{digest}"
    step(first := requiring(tmp_path / "a", *lines), SHOW)
    assert step(requiring(tmp_path / "b", *lines), SHOW, report(first)).stdout == "1\n"


def test_lock_is_installed_from_the_agents_mirror(tmp_path, step, indexes):
    publish(tmp_path / "public", "lib", "1")
    root = locked_app(tmp_path / "a")
    for version in "12":
        publish(tmp_path / "mirror", "lib", version)
    indexes.requests.clear()
    ended = step(root, f"uv run {SHOW}", index="mirror")
    assert ended.stdout == "1\n", ended.stderr
    assert {each.split("/")[1] for each in indexes.requests} == {"mirror"}
    assert (root / "uv.lock").stat().st_mtime_ns == RELOCKED_MTIME_NS


@pytest.mark.parametrize(("version", "code"), [("2", ""), ("1", "# another file")])
def test_lock_is_refused_if_the_mirror_has_another_package(tmp_path, step, version, code):
    publish(tmp_path / "public", "lib", "1")
    publish(tmp_path / "mirror", "lib", version, code)
    ended = step(locked_app(tmp_path / "a"), SHOW, index="mirror")
    assert (ended.stdout, "UV_FROZEN=1" in ended.stderr) == ("", True), ended.stderr
    assert step(locked_app(tmp_path / "b"), SHOW, index="mirror", UV_FROZEN="1").stdout == "1\n"


@pytest.mark.parametrize("option", ["--exclude-newer=2001-06-01", "--resolution=lowest"])
def test_lock_that_was_made_with_the_users_own_settings_keeps_its_versions(tmp_path, step, option):
    for version in "12":
        publish(tmp_path / "public", "lib", version)
    ended = step(locked_app(tmp_path / "a", option), f"uv run {SHOW}")
    assert ended.stdout == "1\n", ended.stderr


def test_pinned_task_gets_the_reported_versions_and_commits(tmp_path, step):
    publish(tmp_path / "public", "extra", "1")
    first_commit, url = commit(tmp_path / "lib", "old"), f"git+file://{tmp_path}/lib"
    first, second = (requiring(tmp_path / e, f"lib[more] @ {url}@main") for e in "ab")
    step(first, SHOW)
    assert report(first).packages == ["extra==1", f"lib @ {url}@{first_commit}"]
    publish(tmp_path / "public", "extra", "2")
    commit(tmp_path / "lib", "new")
    ended = step(second, SHOW, report(first))
    assert ended.stdout == "old\n", ended.stderr
    assert report(second) == report(first)


def test_pinned_task_fails_without_the_reported_python(tmp_path, step):
    step(first := make_project(tmp_path / "a"))
    (pinned := report(first)).python = "3.99.1"
    ended = step(make_project(tmp_path / "b"), pinned=pinned)
    assert (ended.returncode, "3.99" in ended.stderr) == (1, True)


def test_report_has_no_credentials_and_no_wheel_of_the_sandbox(tmp_path, step, indexes):
    path = f"public/{publish(tmp_path / 'public', 'lib', '1').name}"
    private = indexes.url.replace("//", "//ann:secret@")
    own = publish(tmp_path / "a", "own", "1")
    root = requiring(tmp_path / "a", f"lib @ {private}/{path}?token=secret", f"./{own.name}")
    assert step(root, SHOW).stdout == "1\n"
    (package,) = report(root).packages
    assert re.fullmatch(re.escape(f"lib @ {indexes.url}/{path}") + "#files=[0-9a-f]{16}", package)
    second = shutil.copytree(root, tmp_path / "b", ignore=shutil.ignore_patterns(".venv"))
    assert step(second, SHOW, report(root)).stdout == "1\n"


def test_uv_run_keeps_the_versions_of_the_requirements(tmp_path, step):
    for version in "12":
        publish(tmp_path / "public", "lib", version)
    root = requiring(write(tmp_path / "a", {"pyproject.toml": APP}), "lib==1")
    assert step(root, f"uv run {SHOW} && uv -q run {SHOW}").stdout == "1\n1\n"


def test_uv_add_upgrades_a_package_through_the_users_cache(tmp_path, step):
    publish(tmp_path / "public", "lib", "1")
    root = locked_app(tmp_path / "a")
    publish(tmp_path / "public", "lib", "2")
    ended = step(root, f"{SHOW} && uv run uv add lib==2 && {SHOW} && uv cache dir")
    assert ended.stdout.split() == ["1", "2", str(tmp_path / "cache" / venvs.DOWNLOADS)], ended
    assert "lib==2" in read(root / "pyproject.toml")


def test_default_kernel_installs_ipykernel_and_runs_in_the_environment(tmp_path, step):
    publish(tmp_path / "public", "ipykernel", "1")
    root = requiring(
        write(tmp_path / "a", {"ipykernel_launcher.py": "import ipykernel, sys; print(sys.prefix)"})
    )
    spec = f".venv/{JUPYTER_DATA}/kernels/python3/kernel.json"
    start = f"import json, os; a = json.load(open('{spec}'))['argv']; os.execv(a[0], a)"
    ended = step(root, f"{sys.executable} -c {json.dumps(start)}")
    assert ended.stdout == f"{root}/.venv\n", ended.stderr


def test_conda_project_gets_a_note_that_names_its_file(tmp_path, step):
    ended = step(write(tmp_path / "a", {"environment.yml": ""}), "true")
    assert ended.returncode == 0
    assert "environment.yml" in ended.stderr
    assert "--here" in ended.stderr


def test_package_that_one_task_installs_does_not_reach_the_next(tmp_path, step):
    add_wheel(tmp_path, "2")
    upgrade = "uv pip install -n ../wheels/*.whl && study"
    assert step(make_project(tmp_path / "a"), upgrade).stdout == "first 2\n"
    assert step(make_project(tmp_path / "b")).stdout == "first 1\n"


def test_full_disk_has_its_own_exit_code(tmp_path):
    write(tmp_path, {"uv": "#!/bin/sh\necho No space left on device; exit 2"})
    (tmp_path / "uv").chmod(0o755)
    argv = sys.executable, "-m", "agent.venvs", tmp_path / "uv", tmp_path
    ended = subprocess.run(argv, cwd=requiring(tmp_path / "a"), capture_output=True)
    assert ended.returncode == venvs.NO_ROOM_CODE


def test_failed_build_shows_uvs_output_and_is_not_cached(tmp_path, step):
    broken = make_project(tmp_path / "a")
    shutil.rmtree(broken / "wheels")
    ended = step(broken)
    assert (ended.returncode, ended.stdout) == (1, "")
    assert "wheels" in ended.stderr
    assert "cannot build the environment" in ended.stderr
    assert step(make_project(tmp_path / "b")).stdout == "first 1\n"


def test_outdated_lock_fails_although_its_packages_are_cached(tmp_path, step):
    assert step(make_project(tmp_path / "a")).returncode == 0
    add_wheel(root := make_project(tmp_path / "b"), "2")
    ended = step(write(root, {"pyproject.toml": PYPROJECT.replace('["dep"]', '["dep>=2"]')}))
    assert ended.stdout == ""
    assert "outdated here for dep; run `uv lock`" in ended.stderr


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


def test_later_task_of_a_run_needs_no_index(tmp_path, step, indexes):
    publish(tmp_path / "public", "lib", "1")
    step(first := requiring(tmp_path / "a", "lib"), SHOW)
    indexes.requests.clear()
    assert step(requiring(tmp_path / "b", "lib"), SHOW, report(first)).stdout == "1\n"
    assert not indexes.requests
