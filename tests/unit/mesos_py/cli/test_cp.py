"""`mesos-py cp` against a fake master that serves prepared archives."""

import os
from pathlib import Path

import pytest

from mesos_py.cli.copying import sweeps
from mesos_py.cli.copying.copier import selected
from mesos_py.cli.copying.operands import parse_source
from mesos_py.errors import Unavailable
from mesos_py.model.copy_names import MARKER
from mesos_py.model.sandbox_archive import PREFIX, Kind, Record
from mesos_py.v1.types_pb2 import TASK_FAILED, TASK_FINISHED, TASK_RUNNING, Task
from tests.unit.mesos_py.cli import fake_master as fake

pytestmark = pytest.mark.long

END = Record(Kind.END)


def file(name=b"", mode=0o644):
    return [Record(Kind.FILE, name, mode=mode), Record(Kind.DATA, data=b"new"), END]


def folder(name, *children, mode=0o755):
    return [Record(Kind.DIRECTORY, name, mode=mode), *children, END]


def contents():
    files = filter(Path.is_file, Path().rglob("*"))
    return {str(path): path.read_text() for path in files if path.name != MARKER}


@pytest.fixture
def cp(master, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("dir").mkdir()
    Path("old").write_text("old")
    master.tasks.append(fake.task("t", state=TASK_FINISHED))
    master.chunk = 2**20

    def cp(records, dest, source="t:out"):
        master.files["t", PREFIX + "out"] = b"".join(each.encode() for each in records)
        return cli("cp", source, dest)

    return cp


TREE = folder(b"", *file(b"f"))


@pytest.mark.parametrize(
    ("records", "source", "dest", "written"),
    [
        (file(), "t:out", "old", "old"),
        (file(), "t:./out", "dir", "dir/out"),
        (file(), "t:out", "./a:b", "a:b"),
        (TREE, "t:out/", "dir", "dir/out/f"),
        (TREE, "t:out", "new/", "new/f"),
        (TREE, "t:out/.", "dir", "dir/f"),
    ],
)
def test_destination_follows_the_rules_of_cp(cp, records, source, dest, written):
    assert cp(records, dest, source).code == 0
    assert contents() == {"old": "old", written: "new"}


@pytest.mark.parametrize(
    ("state", "records", "code"),
    [(TASK_RUNNING, TREE, 5), (TASK_RUNNING, file(), 0), (TASK_FAILED, TREE, 0)],
)
def test_only_a_folder_of_a_running_task_is_incomplete(cp, master, state, records, code):
    master.tasks[0].state = state
    assert cp(records, "new").code == code


def test_dash_writes_the_file_to_stdout(cp):
    ended = cp(file(), "-")
    assert (ended.code, ended.bytes) == (0, b"new")


def test_task_ends_at_the_first_unescaped_colon():
    assert parse_source(r"a\:b:logs/12:00", ".") == ("a:b", "logs/12:00", "12:00")
    assert parse_source("shop/web:who", ".") == ("shop/web", "who", "who")


@pytest.mark.parametrize(
    ("records", "source", "dest", "message"),
    [
        (file(), "old", "t:in", "run --upload"),
        (file(), "old", "dir", "must name a task"),
        (file(), "t:../x", "dir", "relative to the sandbox"),
        (file(), "t:out", "new/", "is not a folder"),
        (file(), "t:out", "a/b", "does not exist"),
        (file(), "t:out", "fifo", "special file"),
        (TREE, "t:out", "old", "is not a folder"),
        (TREE, "t:out", "-", "only a file"),
    ],
)
def test_invalid_operands_are_rejected(cp, records, source, dest, message):
    os.mkfifo("fifo")
    ended = cp(records, dest, source)
    assert (ended.code, contents()) == (2, {"old": "old"})
    assert message in ended.err


def test_permissions_are_kept_without_special_bits(cp):
    cp(folder(b"", *file(b"f", 0o6751), mode=0o3750), "new")
    assert [Path(name).stat().st_mode & 0o7777 for name in ("new", "new/f")] == [0o750, 0o751]


@pytest.mark.parametrize("name", [b"..", b"../dir", b".", b"", b"a\0"])
def test_name_that_is_not_one_component_is_rejected(cp, name):
    ended = cp(folder(b"", *folder(name, *file(b"old"))), "new")
    assert (ended.code, contents()) == (1, {"old": "old"})


@pytest.mark.parametrize(
    ("target", "code"), [(b"f", 0), (b"../x/f", 0), (b"../..", 5), (b"/x", 5), (b"up/..", 5)]
)
def test_link_is_copied_only_if_it_stays_inside(cp, target, code):
    ended = cp(folder(b"", *folder(b"sub", Record(Kind.LINK, b"link", target))), "new")
    assert (ended.code, Path("new/sub/link").is_symlink()) == (code, code == 0)


def test_existing_links_are_not_written_through(cp):
    Path("dir/f").symlink_to("../old")
    Path("dir/up").symlink_to("..")
    ended = cp(folder(b"", *file(b"f"), *folder(b"up", *file(b"old"))), "dir", "t:out/.")
    assert (ended.code, Path("old").read_text(), Path("dir/f").read_text()) == (1, "old", "new")


def test_missing_entry_is_reported_without_control_characters(cp):
    ended = cp(folder(b"", Record(Kind.MISSING, b"\x1b[2J\xff", b"\x1b[0m"), *file(b"f")), "new")
    assert (ended.code, contents()["new/f"]) == (5, "new")
    assert r"new/\x1b[2J" in ended.err
    assert ended.err.strip().isprintable()


@pytest.mark.parametrize(("last", "code"), [([], 1), ([Record(Kind.ABORT)], 5)])
def test_unfinished_file_leaves_the_old_one_intact(cp, last, code):
    assert (cp(file()[:-1] + last, "old").code, contents()) == (code, {"old": "old"})


def test_failed_stream_is_reported_and_not_resumed(cp, master):
    def fail(at):
        if at:
            raise Unavailable("agent lost")

    master.chunk, master.before_chunk = len(file()[0].encode()), fail
    ended = cp(file(), "old")
    assert (ended.code, len(master.reads), contents()) == (1, 1, {"old": "old"})
    assert "agent lost" in ended.err


def test_copy_back_drops_whatever_the_agent_sends_beside_the_outputs():
    wanted = folder(b"out", *file(b"f"))
    hostile = [*folder(b".git", *folder(b"out", *file(b"f"))), Record(Kind.LINK, b"runs", b".")]
    records = folder(b"", *file(b"stdout"), *hostile, *wanted)
    dropped = {}
    assert list(selected(iter(records), ["out", "*/out"], dropped.setdefault)) == folder(
        b"", *wanted
    )
    assert list(dropped) == [".git", "runs"]


def test_sweep_takes_each_index_from_its_last_useful_task_in_the_latest_run():
    ends = {"1.2.a": "FINISHED", "2.0.a": "FAILED", "2.0.b": "FINISHED", "2.0.c": "KILLED"}
    ends |= {"2.1.a": "FINISHED", "2.1.b": "RUNNING"}
    tasks = [
        Task(task_id={"value": f"j.01234567.{name}"}, state=f"TASK_{state}", launched_time=at)
        for at, (name, state) in enumerate(ends.items())
    ]
    assert sweeps.latest(reversed(tasks)) == {0: tasks[2], 1: tasks[5]}


@pytest.mark.parametrize(
    ("statuses", "chosen"),
    [([], 0), ([{"state": "TASK_RUNNING"}], 1), ([{"exit_status": {}}], 1)],
)
def test_attempt_that_never_started_does_not_hide_an_earlier_one(statuses, chosen):
    tasks = [
        Task(task_id={"value": f"j.01234567.1.0.{n}"}, state="TASK_FAILED", launched_time=n)
        for n in range(2)
    ]
    tasks[0].statuses.add(state="TASK_RUNNING")
    for each in statuses:
        tasks[1].statuses.add(**each)
    assert sweeps.latest(tasks) == {0: tasks[chosen]}


@pytest.mark.parametrize("path", ["", ".", "/tmp/x", "../x", "a/**/b", "out-$N", "a\\b", "a" * 256])
def test_output_that_could_never_match_is_refused(cli, path):
    ended = cli("run", "--output", path, "true")
    assert ended.code == 2
    assert "--output" in ended.err
