"""The temporary directories of containers, and their alias."""

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.os_level.temp_dirs import parts_of
from agent.os_level.users import User
from agent.sandboxes.temporary import TempDirs

ME = User(os.geteuid(), os.getegid(), None)


def spec(name):
    return SimpleNamespace(
        container_id=name, container=None, command_environment={}, as_agent=False
    )


@pytest.fixture
def dirs(tmp_path):
    made = TempDirs(str(tmp_path), tmp_path)
    yield made
    made.close(in_use=False)


def test_recovery_restores_a_deleted_alias_and_finds_orphaned_directories(dirs):
    path = Path(dirs.create(spec("live"), ME)["TMPDIR"])
    dirs.create(spec("dead"), ME)
    dirs.close(in_use=True)
    shutil.rmtree(path.parents[1])
    assert dirs.recover(["live"]) == [parts_of("dead")]
    assert path.is_dir()


def test_alias_that_leads_elsewhere_is_not_reused(dirs, tmp_path):
    alias = Path(dirs.create(spec("a"), ME)["TMPDIR"]).parent
    dirs.close(in_use=True)
    alias.unlink()
    alias.symlink_to(tmp_path)
    assert Path(dirs.create(spec("b"), ME)["TMPDIR"]).samefile(Path(tmp_path, *parts_of("b")))


def test_tmpdir_is_the_real_path_if_no_alias_can_be_created(tmp_path):
    found = TempDirs(str(tmp_path), tmp_path / "missing").create(spec("a"), ME)
    assert found == {"TMPDIR": str(Path(tmp_path, *parts_of("a")))}


def test_user_who_cannot_enter_the_work_directory_gets_no_tmpdir(dirs, tmp_path):
    tmp_path.chmod(0o700)
    assert dirs.create(spec("a"), User(54321, 54321, (54321, 54321, [54321]))) == {}
