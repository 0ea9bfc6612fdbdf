"""Removal of arbitrary file trees left by tasks."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash, mounted_beneath


@pytest.fixture
def root(tmp_path: Path) -> Iterator[int]:
    fd = os.open(tmp_path, os.O_RDONLY | os.O_DIRECTORY)
    yield fd
    os.close(fd)


def erase(root: int, name: str) -> list[OSError]:
    trash = Trash(root, "trash")
    try:
        trash.take(root, name)
        return trash.empty()
    finally:
        trash.close()


def test_tree_removal_deletes_special_files_odd_names_and_locked_directories(root, tmp_path):
    sandbox = tmp_path / "sandbox"
    (sandbox / "dir/dir").mkdir(parents=True)
    (sandbox / "dir/file").write_text("x")
    (sandbox / "dangling").symlink_to("nowhere")
    (sandbox / "loop").symlink_to("loop")
    os.mkfifo(sandbox / "pipe")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(sandbox / "socket"))
    (sandbox / "dir/dir").chmod(0)
    (sandbox / "dir").chmod(0o500)
    (Path(os.fsdecode(os.fsencode(sandbox) + b"/\xff"))).write_text("x")
    (sandbox / ("n" * 255)).write_text("x")
    assert erase(root, "sandbox") == []
    assert [each.name for each in tmp_path.iterdir()] == ["trash"]
    assert not list((tmp_path / "trash").iterdir())


def test_trash_rejects_names_that_are_not_a_single_path_component(root, tmp_path):
    victim = tmp_path / "elsewhere/victim"
    victim.mkdir(parents=True)
    (tmp_path / "link").symlink_to("elsewhere")
    for name in ("link/victim", "..", ""):
        with pytest.raises(ValueError, match="not a valid path component"):
            erase(root, name)
    assert victim.is_dir()


@pytest.mark.long
def test_tree_2000_directories_deep_is_removed(root, tmp_path):
    (tmp_path / "sandbox").mkdir()
    at = os.open(tmp_path / "sandbox", os.O_RDONLY)
    for _ in range(2000):
        os.mkdir("d" * 20, dir_fd=at)
        below = os.open("d" * 20, os.O_RDONLY, dir_fd=at)
        os.close(at)
        at = below
    os.close(os.open("file", os.O_WRONLY | os.O_CREAT, dir_fd=at))
    os.close(at)
    assert erase(root, "sandbox") == []
    assert not list((tmp_path / "trash").iterdir())


def test_name_collision_in_the_trash_does_not_block_removal(root, tmp_path):
    for name in ("0-a", "1-a"):
        (tmp_path / "trash" / name).mkdir(parents=True)
    (tmp_path / "a").mkdir()
    assert erase(root, "a") == []
    assert not list((tmp_path / "trash").iterdir())


def test_removals_sharing_a_trash_directory_delete_only_their_own_entries(root, tmp_path):
    for above in ("a", "b"):
        (tmp_path / above / "same" / "dir").mkdir(parents=True)
    first, second = Trash(root, "trash"), Trash(root, "trash")
    try:
        # Both pick a free name before either uses it.
        assert first._free_name("same") != second._free_name("same")
        with sandbox.closing(sandbox.open_directory(root, ["a"])) as fd:
            first.take(fd, "same")
        with sandbox.closing(sandbox.open_directory(root, ["b"])) as fd:
            second.take(fd, "same")
        assert first.empty_taken() == []
        (left,) = (tmp_path / "trash").iterdir()
        assert (left / "dir").is_dir()
        assert second.empty() == second.empty_taken() == []
    finally:
        first.close()
        second.close()
    assert not any((tmp_path / "trash").iterdir())


def test_emptying_the_trash_removes_deeply_nested_content(root, tmp_path):
    deepest = tmp_path / "sandbox" / "/".join("d" * 70)
    deepest.mkdir(parents=True)
    (deepest / "file").write_text("x")
    trash = Trash(root, "trash")
    try:
        trash.take(root, "sandbox")
        assert trash.empty_taken() == []
    finally:
        trash.close()
    assert not any((tmp_path / "trash").iterdir())


def test_removing_a_symlink_keeps_its_target(root, tmp_path):
    canary = tmp_path / "canary"
    canary.mkdir()
    (canary / "file").write_text("unharmed")
    (tmp_path / "a").symlink_to(canary)
    assert erase(root, "a") == []
    assert (canary / "file").read_text() == "unharmed"


@pytest.mark.needs("root", "chattr")
def test_root_removes_immutable_files(root, tmp_path, lacking):
    import subprocess

    sandbox = tmp_path / "sandbox"
    (sandbox / "dir").mkdir(parents=True)
    (sandbox / "dir/file").write_text("x")
    for each in (sandbox / "dir/file", sandbox / "dir", sandbox):
        if subprocess.run(["chattr", "+i", each], capture_output=True).returncode:
            lacking("a file system with attributes")
    assert erase(root, "sandbox") == []
    assert not list((tmp_path / "trash").iterdir())


def test_mounted_beneath_lists_mount_points_under_a_directory(tmp_path):
    assert "/proc" in mounted_beneath(Path("/"))
    assert mounted_beneath(tmp_path) == set()
