"""The sources of a confined user's mounted files."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.containers.docker.users.shipped_files import move_out_of_reach
from mesos_py.errors import InvalidValue
from mesos_py.model.task_input import MOUNTED_FILES
from mesos_py.v1 import types_pb2 as pb


@pytest.fixture
def move(tmp_path):
    (files := tmp_path / "box" / MOUNTED_FILES).mkdir(parents=True)
    (files / "file").write_text("shipped")
    (tmp_path / "other").write_text("not the task's")
    (files / "link").symlink_to(tmp_path)

    def moved(host_path):
        info = pb.ContainerInfo(volumes=[pb.Volume(host_path=host_path)])
        spec = SimpleNamespace(container=info, container_id="c", sandbox=("box",))
        return move_out_of_reach(str(tmp_path), spec).volumes[0].host_path

    return moved


def test_only_a_shipped_file_moves_to_a_private_directory(move):
    assert move("cache") == "cache"
    path = Path(move(f"{MOUNTED_FILES}/file"))
    assert (path.read_text(), path.parent.stat().st_mode & 0o777) == ("shipped", 0o700)


@pytest.mark.parametrize("path", ["link", "link/other", "../../other", ".."])
def test_path_that_leads_out_of_the_sandbox_is_refused(move, tmp_path, path):
    with pytest.raises((InvalidValue, OSError)):
        move(f"{MOUNTED_FILES}/{path}")
    assert (tmp_path / "other").exists()
