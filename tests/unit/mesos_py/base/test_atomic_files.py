"""Atomically written files and directory locks, shared with other processes."""

import os

import pytest

from mesos_py.base.atomic_files import DirectoryLock, write_atomically
from mesos_py.errors import Conflict, InvalidValue


def test_atomic_write_creates_the_file_and_leaves_no_temporary_file(tmp_path):
    path = tmp_path / "new" / "port"
    write_atomically(path, "5050\n")
    assert path.read_text() == "5050\n"
    assert [each.name for each in path.parent.iterdir()] == ["port"]


def test_atomic_write_replaces_existing_content(tmp_path):
    path = tmp_path / "port"
    path.write_text("old and long")
    write_atomically(path, "new")
    assert path.read_text() == "new"


def test_failed_atomic_write_leaves_no_temporary_file(tmp_path):
    path = tmp_path / "port"
    path.mkdir()
    with pytest.raises(OSError, match="directory"):
        write_atomically(path, "5050")
    assert [each.name for each in tmp_path.iterdir()] == ["port"]


def test_directory_lock_is_exclusive_until_released(tmp_path):
    directory = tmp_path / "work"
    lock = DirectoryLock(directory)
    with pytest.raises(Conflict, match=f"in use by process {os.getpid()}"):
        DirectoryLock(directory)
    lock.release()
    lock.release()
    DirectoryLock(directory).release()


def test_locking_an_unusable_directory_raises_invalid_value(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(InvalidValue, match="work-dir"):
        DirectoryLock(tmp_path / "file")


def test_symlink_at_the_lock_path_is_not_followed(tmp_path):
    victim = tmp_path / "victim"
    victim.write_text("precious")
    (tmp_path / "work").mkdir()
    (tmp_path / "work" / DirectoryLock.NAME).symlink_to(victim)
    with pytest.raises(InvalidValue, match="work-dir"):
        DirectoryLock(tmp_path / "work")
    assert victim.read_text() == "precious"


@pytest.mark.parametrize("durable", [False, True])
def test_atomic_write_fsyncs_the_content_only_if_durable(tmp_path, monkeypatch, durable):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append(os.fstat(fd).st_size))
    write_atomically(tmp_path / "key", b"\0\xff", durable=durable)
    assert synced == ([2] if durable else [])
    assert (tmp_path / "key").read_bytes() == b"\0\xff"


def test_atomic_write_replaces_the_mode_of_the_old_file(tmp_path):
    (tmp_path / "key").touch(0o644)
    write_atomically(tmp_path / "key", "secret", mode=0o600)
    assert (tmp_path / "key").stat().st_mode & 0o777 == 0o600


def test_atomic_write_to_a_missing_directory_fails_without_the_parents_option(tmp_path):
    with pytest.raises(FileNotFoundError):
        write_atomically(tmp_path / "missing/key", "secret", parents=False)
