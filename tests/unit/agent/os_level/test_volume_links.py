"""Volume symlinks, created in sandboxes without following anything that a task may have planted."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.core.resources.sandbox_paths import MAX_DEPTH, Link, split_relative_path
from agent.os_level import sandbox, volume_links
from mesos_py.errors import InvalidValue

ME = (os.getuid(), os.getgid())


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """Create a sandbox directory."""
    path = tmp_path / "sandbox"
    path.mkdir()
    return path


@pytest.fixture
def outside(tmp_path: Path) -> Path:
    """Create a directory that the task must not reach."""
    path = tmp_path / "outside"
    path.mkdir()
    return path


@pytest.fixture
def opened(place: Path) -> Iterator[int]:
    with sandbox.open_root(str(place)) as fd:
        yield fd


@pytest.mark.parametrize(
    ("path", "names"),
    [
        ("data", ("data",)),
        ("data/", ("data",)),
        ("./a//b/.", ("a", "b")),
        ("..data/x..", ("..data", "x..")),
        ("/".join(["d"] * MAX_DEPTH), ("d",) * MAX_DEPTH),
    ],
)
def test_relative_volume_path_is_split_into_normalized_components(path, names):
    assert split_relative_path("path", path) == names


@pytest.mark.parametrize(
    ("path", "why"),
    [
        ("", "beneath"),
        (".", "beneath"),
        ("/", "not an absolute"),
        ("/data", "not an absolute"),
        ("..", r"'\.\.'"),
        ("a/../../b", r"'\.\.'"),
        ("a\0b", "NUL"),
        ("/".join(["d"] * (MAX_DEPTH + 1)), "64 directories"),
    ],
)
def test_unsafe_volume_path_is_rejected_naming_field_and_value(opened, path, why):
    with pytest.raises(InvalidValue, match=why) as caught:
        split_relative_path("volumes[2].path", path)
    assert (caught.value.field, caught.value.value) == ("volumes[2].path", path)
    with pytest.raises(InvalidValue, match=f"container_path.*{why}"):
        volume_links.link_volume(opened, path, "/v", *ME)
    with pytest.raises(InvalidValue, match=f"sandbox_path.path.*{why}"):
        volume_links.make_source(opened, path, *ME)


@pytest.mark.parametrize("path", ["stdout", "./stderr", "tasks", "tasks/t", "containers/c"])
def test_volume_link_at_a_path_reserved_for_the_agent_is_rejected(opened, place, path):
    with pytest.raises(InvalidValue, match="reserved for the agent"):
        volume_links.link_volume(opened, path, "/v", *ME)
    assert not list(place.iterdir())


def test_link_volume_creates_missing_parent_directories(opened, place):
    volume_links.link_volume(opened, "a/b/data", "/volumes/1", *ME)
    assert (place / "a/b/data").readlink() == Path("/volumes/1")
    assert stat.S_IMODE((place / "a/b").stat().st_mode) == 0o755


def test_link_volume_is_idempotent(opened, place):
    for _ in range(2):
        volume_links.link_volume(opened, "data", "/volumes/1", *ME)
    assert (place / "data").readlink() == Path("/volumes/1")


@pytest.mark.parametrize("kind", ["file", "directory", "link", "dangling"])
def test_link_volume_rejects_an_existing_path_and_leaves_it_unchanged(opened, place, outside, kind):
    there = place / "data"
    if kind == "file":
        there.write_text("mine")
    elif kind == "directory":
        there.mkdir()
    else:
        there.symlink_to(outside if kind == "link" else outside / "nothing")
    before = there.lstat()
    with pytest.raises(InvalidValue, match="container_path: 'data': already exists"):
        volume_links.link_volume(opened, "data", "/volumes/1", *ME)
    # Reading a link updates its access time.
    after = there.lstat()
    assert (after.st_ino, after.st_ctime_ns) == (before.st_ino, before.st_ctime_ns)
    assert not list(outside.iterdir())


@pytest.mark.parametrize("path", ["data/x", "data/x/y"])
@pytest.mark.parametrize("kind", ["file", "link", "dangling"])
def test_volume_path_through_a_planted_symlink_or_file_is_rejected(
    opened, place, outside, path, kind
):
    if kind == "file":
        (place / "data").write_text("mine")
    else:
        (place / "data").symlink_to(outside if kind == "link" else outside / "nothing")
    with pytest.raises(InvalidValue, match=f"{path}.*traverses a link or a file"):
        volume_links.link_volume(opened, path, "/volumes/1", *ME)
    with pytest.raises(InvalidValue, match=f"{path}.*traverses a link or a file"):
        volume_links.make_source(opened, path, *ME)
    assert not list(outside.iterdir())


def test_missing_volume_source_is_created_as_a_directory(opened, place):
    for _ in range(2):
        volume_links.make_source(opened, "shared/logs", *ME)
    assert stat.S_IMODE((place / "shared/logs").stat().st_mode) == 0o755


@pytest.mark.parametrize("kind", ["file", "link", "dangling"])
def test_existing_file_or_symlink_at_a_volume_source_is_left_unchanged(
    opened, place, outside, kind
):
    there = place / "data"
    if kind == "file":
        there.write_text("mine")
    else:
        there.symlink_to(outside if kind == "link" else outside / "nothing")
    before = there.lstat()
    volume_links.make_source(opened, "data", *ME)
    after = there.lstat()
    assert (after.st_ino, after.st_ctime_ns) == (before.st_ino, before.st_ctime_ns)
    assert not list(outside.iterdir())


def test_overlong_file_name_in_a_volume_path_is_rejected_with_a_clear_error(opened):
    with pytest.raises(InvalidValue, match="cannot be created: File name too long"):
        volume_links.link_volume(opened, "x" * 300, "/v", *ME)


def volume(container_path: str, path: str, *, of_parent: bool = False) -> Link:
    return Link("volumes[3]", "volumes[3].path", container_path, path, of_parent)


def test_volume_links_point_into_the_containers_or_its_parents_sandbox(
    opened, place, tmp_path, outside
):
    own = volume_links.SandboxDir(opened, str(place), *ME)
    with sandbox.open_root(str(outside)) as fd:
        parent = volume_links.SandboxDir(fd, str(outside), *ME)
        links = [volume("mine", "a/b"), volume("x/ours", "./shared/", of_parent=True)]
        for _ in range(2):  # a start may be repeated after this step
            volume_links.link_all(links, own, parent)
    assert (place / "mine").readlink() == place / "a/b"
    assert (place / "x/ours").readlink() == outside / "shared"
    (place / "x/ours/file").write_text("seen")
    assert (outside / "shared/file").read_text() == "seen"


def test_volume_that_links_to_itself_is_rejected(opened, place):
    own = volume_links.SandboxDir(opened, str(place), *ME)
    with pytest.raises(InvalidValue, match=r"volumes\[3\]\.container_path: 'data': already exists"):
        volume_links.link_all([volume("data", "data")], own)


def test_volume_source_behind_a_planted_symlink_is_rejected(opened, place, outside):
    (place / "a").symlink_to(outside)
    own = volume_links.SandboxDir(opened, str(place), *ME)
    with pytest.raises(InvalidValue, match=r"volumes\[3\]\.path: 'a/b': traverses a link"):
        volume_links.link_all([volume("data", "a/b")], own)
    assert not list(outside.iterdir())


needs_root = pytest.mark.needs("root")


@needs_root
def test_new_volume_directories_belong_to_the_task_and_existing_ones_keep_owners(opened, place):
    (place / "old").mkdir()
    os.chown(place / "old", 4711, 4712)
    volume_links.link_volume(opened, "old/new/data", "/v", 1234, 1235)
    volume_links.make_source(opened, "old/source", 1234, 1235)
    owners = {
        name: ((place / name).lstat().st_uid, (place / name).lstat().st_gid)
        for name in ("old", "old/new", "old/source", "old/new/data")
    }
    assert owners["old"] == (4711, 4712)
    assert owners["old/new"] == owners["old/source"] == (1234, 1235)
    # The link is not chowned: the task could swap it for another file, which would be chowned
    # instead.
    assert owners["old/new/data"] == (os.geteuid(), os.getegid())


@needs_root
def test_new_directory_under_a_setgid_parent_is_chowned_to_the_task(opened, place):
    place.chmod(0o2770)
    volume_links.make_source(opened, "data", 1234, 1235)
    found = (place / "data").stat()
    assert (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (1234, 1235, 0o755)


@needs_root
@pytest.mark.parametrize(("owner", "mode"), [(4711, 0o700), (0, 0o777), (0, 0o755)])
def test_directory_swapped_in_after_mkdir_is_not_chowned(
    opened, place, outside, monkeypatch, owner, mode
):
    os.chown(outside, owner, owner)
    outside.chmod(mode)
    make = os.mkdir

    def swapped(name, mode, *, dir_fd):
        make(name, mode, dir_fd=dir_fd)
        (place / name).rmdir()
        outside.rename(place / name)

    monkeypatch.setattr(os, "mkdir", swapped)
    volume_links.make_source(opened, "data", 1234, 1235)
    found = (place / "data").stat()
    assert (found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)) == (owner, owner, mode)
