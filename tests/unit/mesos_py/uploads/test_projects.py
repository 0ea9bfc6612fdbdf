"""Which folder is a project, and which of its files are sent."""

import random
import subprocess
from pathlib import PurePosixPath

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.uploads import packing, projects
from tests.kit.projects import write

PATTERNS = [
    *("a", "a/", "/a", "a/*", "a/**", "a/**/", "**/b", "a/**/x.py", "*", "*/", "/*", "**", "b/"),
    *("*.py", "x.*", "a/b", "/b/*.log", "[ab]", "?.log", "y.log  ", "# a", "*/b/", "a\\", "/"),
]


@pytest.fixture(autouse=True)
def _own_git_settings(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))


def sent(root, outputs=(), warn=pytest.fail):
    source = packing.Source(str(root), PurePosixPath(), projects.Ignored(root, outputs, warn))
    return {e.info.name for e in packing.scan([source], (), 2**30)[0] if not e.info.isdir()}


def test_random_ignore_files_leave_out_the_same_files_as_git(tmp_path):
    folders, rng = ("", "a/", "b/", "a/b/", "b/a/", "a/b/a/"), random.Random(1)
    write(tmp_path, {folder + name: "" for folder in folders for name in ("x.py", "y.log")})
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    listing = ["git", "-c", "core.excludesFile=", "ls-files", "--others", "--exclude-standard"]
    for _ in range(150):
        files = {
            name: "\n".join(rng.choice(("", "!")) + e for e in rng.sample(PATTERNS, count))
            for name, count in ((".gitignore", 4), ("a/.gitignore", 2), (".git/info/exclude", 1))
        }
        write(tmp_path, files)
        expected = subprocess.check_output(listing, cwd=tmp_path, text=True).split()
        assert sent(tmp_path) == set(expected), files


def test_project_keeps_its_ignored_lock_and_loses_its_environments(tmp_path):
    names = "uv.lock", "env/pyvenv.cfg", "conda/conda-meta/x", "__pycache__/x", "a.lock", "secret"
    names += ".env", "stdout"
    write(tmp_path, {"config/git/ignore": ".env"})
    write(tmp_path, {".git/HEAD": "", ".gitignore": "\ufeff*.lock\r\nsecret\r\n"})
    assert sent(write(tmp_path / "inner", dict.fromkeys(names, ""))) == {"uv.lock"}


def test_earlier_outputs_are_left_out_with_one_warning(tmp_path):
    write(tmp_path, {"out/a": "", "out/b": "", "train.py": ""})
    warnings = []
    assert sent(tmp_path, ["out"], warnings.append) == {"train.py"}
    assert warnings == ["the output 'out' is not sent as part of the project"]


@pytest.mark.parametrize(
    ("names", "root"),
    [
        ("p/uv.lock p/m/pyproject.toml", "p"),
        ("p/.git p/m/pyproject.toml", "p/m"),
        ("p/uv.lock p/m/.git", "p/m"),
        ("requirements.txt .git", "p/m/src"),
    ],
)
def test_root_is_the_nearest_lock_within_the_repository_and_below_home(
    tmp_path, monkeypatch, names, root
):
    monkeypatch.setenv("HOME", str(tmp_path))
    write(tmp_path, dict.fromkeys([*names.split(), "p/m/src/x"], ""))
    assert projects.find_root(tmp_path / "p/m/src") == tmp_path / root
    with pytest.raises(InvalidValue, match="whole home directory"):
        projects.check("project", tmp_path)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("[project]", "run `uv lock`"),
        ("[tool.poetry]", "export"),
        ("[", "unreadable"),
        ("tool=1", "table"),
    ],
)
def test_dependencies_are_not_guessed_from_an_unlocked_project(tmp_path, text, error):
    assert not projects.check("project", write(tmp_path, {"pyproject.toml": "[tool.ruff]"}))
    with pytest.raises(InvalidValue, match=error):
        projects.check("project", write(tmp_path, {"pyproject.toml": text}))


@pytest.mark.parametrize("problem", [None, "link", "size"])
def test_upload_skips_an_environment_only_if_it_would_be_refused(tmp_path, problem):
    write(tmp_path, {"env/pyvenv.cfg": "x" * 10**5 * (problem == "size"), ".gitignore": "*"})
    if problem == "link":
        (tmp_path / "env/python").symlink_to("/usr/bin/python3")
    warnings = []
    entries, _ = packing.scan([packing.source_of(f"{tmp_path}/.")], (), 10**4, warn=warnings.append)
    assert [e.info.name for e in entries] == [".gitignore"] + ["env", "env/pyvenv.cfg"] * (
        not problem
    )
    assert ["virtual environment" in each for each in warnings] == [True] * bool(problem)


def test_refusal_for_size_names_the_largest_entries_and_the_remedy(tmp_path):
    sizes = {"a/1": 2**20, "a/2": 2**20, "code.py": 1, "z/raw/rows": 2**22, "z/readme": 1}
    write(tmp_path, {name: "x" * size for name, size in sizes.items()})
    with pytest.raises(
        InvalidValue, match=r"'z/raw/rows' \(4.*B\), 'a' \(2.*B\)\. .*--upload-exclude"
    ):
        packing.scan([packing.source_of(f"{tmp_path}/.")], (), 1000)


def test_pyproject_with_a_long_dotted_key_is_refused(tmp_path):
    (tmp_path / "pyproject.toml").write_text("a." * 1000 + "a = 1")
    with pytest.raises(InvalidValue, match=r"pyproject\.toml': is nested more than 64"):
        projects.check("--project", tmp_path)


def test_backups_and_markers_of_copies_are_not_sent(tmp_path):
    names = "a.csv", "a.csv.~1~", "out/b.~12~", "out/.mesos-py-results", ".mesos-py-cp-0a"
    assert sent(write(tmp_path, dict.fromkeys(names, ""))) == {"a.csv"}
