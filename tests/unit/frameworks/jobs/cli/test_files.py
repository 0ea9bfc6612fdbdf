"""The `files` of a job, with a scheduler and an upload store in this process."""

import contextlib
import os
import shutil
import threading
from pathlib import Path

import pytest

from frameworks.jobs.cli import job_file
from master.uploads.flags import UploadFlags
from master.uploads.store import UploadStore
from mesos_py.errors import Forbidden
from mesos_py.operator import OperatorClient
from mesos_py.v1.transfer_pb2 import PutUploadResponse

FILES = 'files = ["app.py", "conf"]\n'
UNCHANGED = "job a is unchanged (version 1)\n"


@pytest.fixture(autouse=True)
def store(monkeypatch, tmp_path, scheduler):
    lock = threading.Lock()

    def put(_, request):
        with lock:
            received = made.put(request, 0)[0] if request.digest else 0
        return PutUploadResponse(received=received, max_bytes=1 << 23, durable=True)

    monkeypatch.setattr("master.uploads.store.MIN_FREE_BYTES", 0)
    monkeypatch.setattr(OperatorClient, "put_upload", put)
    monkeypatch.setattr(
        OperatorClient, "read_upload", lambda _, r: made.read(r.user, r.digest, r.offset, 4096)
    )
    write({"app.py": "one\n", "conf/a.ini": "a\n", "conf/key": "hunter2"})
    with contextlib.closing(UploadStore(tmp_path, UploadFlags())) as made:
        yield made


def write(files):
    for name, text in files.items():
        (path := Path("jobs", name)).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def test_another_checkout_with_other_times_and_modes_is_unchanged(apply, cli):
    apply(FILES)
    write({"conf/.git/index": "", "conf/__pycache__/a.pyc": ""})
    for path in Path("jobs").rename("elsewhere").rglob("*"):
        path.chmod(0o700 if path.is_dir() else 0o660)
        os.utime(path, (5, 5))
    assert cli("job", "apply", "elsewhere").out == UNCHANGED


def test_renamed_source_is_stored_without_a_restart(apply, scheduler):
    apply('files = "app.py"')
    Path("jobs/app.py").rename("jobs/b.py")
    apply('files = { source = "b.py", path = "app.py" }')
    version = scheduler.state.jobs["a"].current
    assert (version.number, version.revision) == (2, 1)


def test_diffs_name_the_files_and_a_dry_run_stores_nothing(apply, cli):
    apply(FILES)
    write({"app.py": "two\n", "conf/b.ini": "b\n", "conf/key": "\0"})
    Path("jobs/conf/a.ini").unlink()
    planned = apply(FILES, "--dry-run")
    assert len(list(Path("uploads").iterdir())) == 1
    for each in (planned, apply(FILES), cli("job", "history", "a", "--diff")):
        assert "~ file app.py (changed)\n      @@ -1 +1 @@\n      -one\n      +two\n" in each.out
        for text in ("- file conf/a.ini (rem", "+ file conf/b.ini (add", "conf/key (changed, 7"):
            assert text in each.out
    assert "-two\n      +one\n" in cli("job", "rollback", "a", "--version", 1).out


def test_history_without_access_to_the_files_exits_with_5(apply, cli, monkeypatch):
    def refuse(*_):
        raise Forbidden("needs run_tasks")

    apply(FILES)
    assert "- file app.py" in apply().out
    monkeypatch.setattr(OperatorClient, "read_upload", refuse)
    ended = cli("job", "history", "a", "--diff")
    assert ended.code == 5
    assert "cannot be compared: needs run_tasks" in ended.out


@pytest.mark.long
def test_folder_of_5000_files_fits_in_a_definition_and_has_a_short_diff(apply):
    apply(FILES)
    write({f"conf/{n}": "" for n in range(5000)})
    assert "more files (4950 added)" in apply(FILES).out


def test_files_are_sent_for_the_stored_user_when_a_colleague_applies(
    apply, store, scheduler, monkeypatch
):
    for user in ("ann", "bob"):
        monkeypatch.setattr(job_file, "defaults", {"user": user}.copy)
        write({"app.py": user})
        assert apply(FILES).code == 0
        assert store.has("ann", *scheduler.state.jobs["a"].current.uploads)


def test_exported_job_applies_without_local_files_unless_its_list_changes(
    apply, cli, store, scheduler
):
    def apply_text(text):
        Path("out.toml").write_text(text)
        return cli("job", "apply", "out.toml")

    apply(FILES)
    text = cli("job", "export", "a").out
    shutil.rmtree("jobs")
    again = apply_text(text)
    assert (again.out, "uses its stored files" in again.err) == (UNCHANGED, True)
    assert "not among the stored files" in apply_text(text.replace("app.py", "b.py")).err
    assert "no longer listed" in apply_text(text.replace('"app.py", ', "")).err
    assert apply_text(text + 'user = "bob"').code == 0
    assert store.has("bob", *scheduler.state.jobs["a"].current.uploads)


@pytest.mark.parametrize(
    ("fields", "paths"),
    [
        ('files = "."\nsecret_files = { k = "conf/key" }', ["app.py", "conf/a.ini"]),
        ('files = ["a.toml", "conf/a.ini", "././conf/key"]', ["a.ini", "a.toml", "conf/key"]),
        ('files = { source = "conf", path = ".", exclude = "conf/k*" }', ["a.ini"]),
        ('image = "x"\nfiles = { source = "conf", path = "/e/", exclude = "*.ini" }', ["/e/key"]),
    ],
)
def test_entries_select_and_place_their_files(apply, fields, paths):
    diff = apply(fields, "--dry-run", "--json").json["diff"]
    assert [file["path"] for each in diff for file in each.get("files", ())] == paths


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ('files = ["app.py", "gone"]', "files[1]: 'jobs/gone': cannot be read"),
        ('files = "*.py"', "instead of a pattern"),
        ("files = [1]", "files[0]: 1: must be a path"),
        ('files = ".."', "has no name"),
        ('files = { source = "app.py", path = "/a" }', "must be relative"),
        ('files = { source = "app.py", path = "../a" }', "without '..'"),
        ('files = { source = "app.py", path = "a/" }', "must end with a file name"),
        ('files = { source = "app.py", path = "stdout" }', "the task's log"),
        ('files = ["app.py", { source = "conf/key", path = "app.py" }]', "the same name"),
        ('files = ["app.py", { source = "conf", path = "app.py/a" }]', "both a file and"),
        ('files = "conf/key"\nsecret_files = { k = "conf/key" }', "source of secret_files.k"),
        ('files = "app.py"\nsecret_files = { "app.py" = "conf/key" }', "a path in secret_files"),
        (f'{FILES}files_digest = "{"a" * 64}"', "matches neither"),
        (f'files_digest = "{"a" * 64}"', "applies only with files"),
    ],
)
def test_invalid_files_are_refused_before_anything_is_stored(
    apply, store, scheduler, fields, message
):
    ended = apply(fields)
    assert (ended.code, store.is_empty(), scheduler.state.jobs) == (2, True, {})
    assert message in ended.err


@pytest.mark.parametrize(("source", "text"), [("0.toml", "{{ x }}"), (".", "name = 'x'")])
def test_shipped_toml_file_is_not_applied_with_its_directory(apply, cli, scheduler, source, text):
    write({"0.toml": text, "b.toml": "name='b'\ntype='batch'\ncommand='true'"})
    apply(f"files = '{source}'")
    assert cli("job", "apply", "jobs").out.startswith(UNCHANGED)
    assert sorted(scheduler.state.jobs) == ["a", "b"]


@pytest.mark.parametrize(
    ("target", "warnings"),
    [
        *((each, 1) for each in ("../unlisted", "link", "here/missing")),
        *((each, 0) for each in ("../app.py", "..", "here/a.ini", "../data/later")),
    ],
)
def test_apply_warns_about_a_link_whose_target_is_not_shipped(apply, target, warnings):
    write({"unlisted": ""})
    Path("jobs/conf/here").symlink_to(".")
    Path("jobs/conf/link").symlink_to(target)
    ended = apply(FILES + 'volume = { id = "v", path = "data", size = 10 }')
    assert (ended.code, ended.err.count(f"link conf/link -> {target}")) == (0, warnings)
