"""The migration and rollback of the checkpoint under SIGKILL and on a full disk."""

import shutil
import subprocess
import sys

import pytest

from agent.checkpoint import migrate, store
from agent.checkpoint.copies import opened
from tests.kit.agent.old_checkpoints import contents, copy_fixture

# Runs a function of `migrate` on copies of a directory. The run on copy N gets SIGKILL when it
# reaches the Nth distinct line of the files that write. The last run is not killed.
KILL_AT_EACH_LINE = """
import itertools, os, shutil, signal, sys
from pathlib import Path
from agent.checkpoint import copies, migrate, store

name, source, target = sys.argv[1:]
files, seen = {each.__file__ for each in (copies, migrate, store)}, set()

def trace(frame, event, _):
    if frame.f_code.co_filename not in files:
        return None
    seen.add((frame.f_code.co_filename, frame.f_lineno, frame.f_back.f_lineno if
              frame.f_code.co_filename == copies.__file__ else 0))
    if len(seen) > number:
        os.kill(os.getpid(), signal.SIGKILL)
    return trace

for number in itertools.count():
    work_dir = shutil.copytree(source, Path(target, f"{number:04}"))
    if os.fork() == 0:
        sys.settrace(trace)
        getattr(migrate, name)(work_dir)
        os._exit(0)
    if (code := os.waitstatus_to_exitcode(os.wait()[1])) != -signal.SIGKILL:
        sys.exit(code)
"""
# Fills the disk except for room for the WAL's index, migrates, frees the disk and migrates again.
ON_A_FULL_DISK = """
import shutil, sys
from pathlib import Path
from agent.checkpoint import migrate, store

source, disk, results = map(Path, sys.argv[1:])
shutil.copy(source, disk)
(disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - 100_000))
try:
    migrate.migrate(disk)
except store.DiskFull as error:
    print(error)
(disk / "filler").unlink()
shutil.copytree(disk, results / "failed")
migrate.migrate(disk)
shutil.copytree(disk, results / "repeated")
"""


@pytest.fixture
def source(tmp_path):
    (directory := tmp_path / "source").mkdir()
    copy_fixture(directory, 2)
    return directory


def killed_runs(name, source):
    """Return the work directories that the killed runs have left, and that of the complete run."""
    target = source.with_name("runs")
    subprocess.run([sys.executable, "-c", KILL_AT_EACH_LINE, name, source, target], check=True)
    return sorted(target.iterdir())


def files(work_dir):
    return {each.name for each in work_dir.iterdir()} - {"lock"}


def test_migration_that_is_killed_at_any_line_is_completed_by_the_next_start(source):
    old, states = contents(source / store.NAME), set()
    for work_dir in killed_runs("migrate", source):
        path, backup = work_dir / store.NAME, work_dir / migrate.BACKUP
        found = contents(path)
        assert found == old or (found[0] == 4 and backup.exists())
        assert not backup.exists() or contents(backup) == old
        states.add((found[0], backup.exists()))

        migrate.migrate(work_dir)
        assert (files(work_dir), contents(backup)) == ({path.name, backup.name}, old)
        format, records = contents(path)
        assert format == 4
        for then, now in zip(old[1], records, strict=True):
            assert (then != now) == (now.kind in ("agent", "container", "task"))
    assert states == {(2, False), (2, True), (4, True)}


def test_rollback_that_is_killed_at_any_line_leaves_one_of_the_two_checkpoints(source, tmp_path):
    old = contents(source / store.NAME)
    migrate.migrate(source)
    # The agent was killed, so its last transaction is only in the WAL.
    with opened(source / store.NAME) as db:
        db.execute("INSERT INTO records VALUES ('framework', 'new', 0, x'')")
        crashed = shutil.copytree(source, tmp_path / "crashed")
    new, formats = contents(source / store.NAME), set()
    for work_dir in killed_runs("roll_back", crashed):
        found = contents(work_dir / store.NAME)
        assert found in (old, new)
        formats.add(found[0])
        assert migrate.roll_back(work_dir) == (found == new)
        assert contents(work_dir / store.NAME) == old
        assert contents(work_dir / migrate.ROLLED_BACK) == new
        assert files(work_dir) == {store.NAME, migrate.BACKUP, migrate.ROLLED_BACK}
    assert formats == {2, 4}


@pytest.mark.needs("root", "unshare")
def test_full_disk_during_the_backup_is_reported_and_changes_nothing(source, tmp_path):
    with opened(path := source / store.NAME) as db:
        db.execute("INSERT INTO records VALUES ('framework', 'large', 0, zeroblob(300000))")
    old = contents(path)
    (disk := tmp_path / "disk").mkdir()
    mount = 'mount -t tmpfs -o size=2m tmpfs "$0" && exec "$@"'
    program = [sys.executable, "-c", ON_A_FULL_DISK, path, disk, tmp_path]
    output = subprocess.check_output(
        ["unshare", "--mount", "sh", "-c", mount, disk, *program], text=True
    )
    assert output.endswith("before-format-4': the disk is full\n")
    assert files(tmp_path / "failed") == {store.NAME}
    assert contents(tmp_path / "failed" / store.NAME) == old
    assert contents(tmp_path / "repeated" / migrate.BACKUP) == old
    assert contents(tmp_path / "repeated" / store.NAME)[0] == 4
