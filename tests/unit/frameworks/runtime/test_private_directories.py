"""Directory permissions, as the kernel applies them to other users."""

import stat
import subprocess

import pytest

from frameworks.runtime.private_directories import READ, WRITE, restrict

READER, WRITER, STRANGER = 60_001, 60_002, 60_003


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def access(directory, uid):
    """Return "r" and "w" for what the user may do. The directory's parents do not matter."""
    script = "test -r . && printf r; test -w . && printf w"
    user = {"user": uid, "group": uid, "extra_groups": []}
    done = subprocess.run(["/bin/sh", "-c", script], cwd=directory, capture_output=True, **user)
    return done.stdout.decode()


@pytest.mark.parametrize(
    ("before", "after"),
    [(0o755, 0o700), (0o2775, 0o2770), (0o1777, 0o1777), (0o711, 0o700), (0o700, 0o700)],
    ids=oct,
)
def test_restricting_a_directory_removes_access_from_non_writers(tmp_path, before, after):
    tmp_path.chmod(before)
    restrict(tmp_path, {tmp_path.stat().st_uid: WRITE, 0: READ})
    assert mode_of(tmp_path) == after


@pytest.mark.needs("root")
def test_directory_access_grants_accumulate_and_admit_only_the_named_users(tmp_path):
    tmp_path.chmod(0o755)
    restrict(tmp_path, {READER: READ})
    restrict(tmp_path, {WRITER: WRITE})
    restrict(tmp_path, {})
    assert [access(tmp_path, uid) for uid in (READER, WRITER, STRANGER)] == ["r", "rw", ""]


@pytest.mark.needs("root")
def test_access_grant_does_not_reduce_access_to_a_world_writable_directory(tmp_path):
    tmp_path.chmod(0o1777)
    restrict(tmp_path, {READER: READ})
    assert access(tmp_path, READER) == "rw"


def test_restricting_a_directory_does_not_follow_symlinks(tmp_path):
    tmp_path.chmod(0o755)
    (tmp_path / "link").symlink_to(tmp_path)
    with pytest.raises(NotADirectoryError):
        restrict(tmp_path / "link", {})
    assert mode_of(tmp_path) == 0o755
