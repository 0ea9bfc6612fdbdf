"""Which folder is a project, and which of its files are sent."""

import random
from pathlib import PurePosixPath

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.uploads import packing, projects
from mesos_py.uploads.git import origin_of
from tests.kit.projects import write
from tests.kit.repositories import commit, git

PATTERNS = [
    *("a", "a/", "/a", "a/*", "a/**", "a/**/", "**/b", "a/**/x.py", "*", "*/", "/*", "**", "b/"),
    *("*.py", "x.*", "a/b", "/b/*.log", "[ab]", "?.log", "y.log  ", "# a", "*/b/", "a\\", "/"),
]


@pytest.fixture(autouse=True)
def _own_git_settings(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))


def sent(root, outputs=(), warn=pytest.fail, mounted=()):
    ignored = projects.Ignored(root, outputs, warn, mounted)
    source = packing.Source(str(root), PurePosixPath(), ignored)
    return {e.info.name for e in packing.scan([source], (), 2**30)[0] if not e.info.isdir()}


@pytest.mark.parametrize("is_repository", [True, False])
def test_random_ignore_files_leave_out_the_same_files_as_git(tmp_path, is_repository):
    folders, rng = ("", "a/", "b/", "a/b/", "b/a/", "a/b/a/"), random.Random(1)
    root = write(tmp_path / "p", {f + name: "" for f in folders for name in ("x.py", "y.log")})
    # Git can also answer for a folder whose repository is somewhere else.
    where = f"--git-dir={root / '.git' if is_repository else tmp_path / 'git'}", "--work-tree=."
    git(root, *where, "init", "-q")
    if is_repository:
        git(root, "add", "a/b/y.log", "b/x.py")
    personal = "p/.git/info/exclude" if is_repository else "config/git/ignore"
    for _ in range(150):
        files = {
            name: "\n".join(rng.choice(("", "!")) + e for e in rng.sample(PATTERNS, count))
            for name, count in (("p/.gitignore", 4), ("p/a/.gitignore", 2), (personal, 1))
        }
        write(tmp_path, files)
        expected = git(root, *where, "ls-files", "--cached", "--others", "--exclude-standard")
        assert sent(root) == set(expected.split()), files


def test_submodules_and_nested_clones_send_their_own_tracked_files(tmp_path):
    files = {".gitignore": "*.json\n*.pt\n", "tuned.json": ""}
    commit(write(tmp_path / "library", files))
    root = commit(write(tmp_path / "p", files | {".gitignore": "*.json\n*.py\n"}))
    git(root, "-c", "protocol.file.allow=always", "submodule", "add", "../library", "sub")
    git(root, "clone", "../library", "clone")
    write(root, {f"{top}/{name}": "" for top in ("sub", "clone") for name in ("new.py", "a.pt")})
    inner = {f"{top}/{name}" for top in ("sub", "clone") for name in (*files, "new.py")}
    assert sent(root) == {*files, ".gitmodules", *inner}

    git(root, "submodule", "deinit", "--force", "sub")
    warnings = []
    sent(root, warn=warnings.append)
    assert [each.partition(";")[0] for each in warnings] == ["the submodule 'sub' is empty"]


def test_tracked_files_that_cannot_be_sent_are_named(tmp_path):
    names = "env/pyvenv.cfg", "stdout", "data/README", "train.py"
    commit(write(tmp_path, dict.fromkeys(names, "")))
    write(tmp_path, {"other/pyvenv.cfg": ""})
    warnings = []
    assert sent(tmp_path, warn=warnings.append, mounted=["data"]) == {"train.py"}
    assert [each.split("'")[1] for each in warnings] == ["data", "env", "stdout"]


def test_folder_that_its_repository_ignores_is_a_project_of_its_own(tmp_path):
    commit(write(tmp_path, {".gitignore": "scratch/\n*.py\n"}))
    root = write(tmp_path / "scratch/p", {"a.py": "", "a.log": "", ".gitignore": "*.log"})
    assert sent(root) == {"a.py", ".gitignore"}
    assert origin_of(root) is None


@pytest.mark.parametrize("name", [".git", ".git/HEAD"])
def test_repository_that_git_cannot_read_is_refused(tmp_path, name):
    git(tmp_path, "init")
    with pytest.raises(InvalidValue, match="not a git repository"):
        sent(write(tmp_path / "p", {name: "gitdir: /gone"}))


@pytest.mark.parametrize(
    ("edit", "is_changed"),
    [("p/a.py", True), ("p/new.py", True), ("p/a.log", False), ("elsewhere.py", False)],
)
def test_origin_says_whether_the_projects_files_differ_from_the_commit(tmp_path, edit, is_changed):
    commit(write(tmp_path, {".gitignore": "*.log", "p/a.py": ""}))
    git(write(tmp_path, {edit: "edited"}), "config", "status.showUntrackedFiles", "no")
    head = git(tmp_path, "rev-parse", "HEAD")
    assert origin_of(tmp_path / "p") == {"commit": head, "changed": is_changed}


def test_project_keeps_its_ignored_lock_and_loses_its_environments(tmp_path):
    names = "uv.lock", "env/pyvenv.cfg", "conda/conda-meta/x", "__pycache__/x", "a.lock", "secret"
    names += ".env", "stdout"
    write(tmp_path, {"config/git/ignore": ".env"})
    git(write(tmp_path, {".gitignore": "\ufeff*.lock\r\nsecret\r\n"}), "init")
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
