"""Volume links in sandboxes: creation, ownership and removal."""

import os

import pytest

from agent.core.state.volume_mounts import VolumeKey, VolumeMount
from agent.os_level import sandbox
from agent.volumes.links import VolumeLinks
from agent.volumes.store import VolumeStore
from mesos_py.errors import InvalidValue, Unavailable

PARTS = ("runs", "c1")
USE = VolumeMount(VolumeKey("ads", "v1"), "deep/data")


@pytest.fixture
def links(tmp_path):
    VolumeStore(str(tmp_path)).create([USE.key])
    with sandbox.open_root(str(tmp_path)) as root:
        os.close(sandbox.create(root, PARTS, os.getuid(), os.getgid()))
    return VolumeLinks(str(tmp_path))


@pytest.fixture
def here(tmp_path):
    return tmp_path.joinpath(*PARTS)


@pytest.fixture
def volume(tmp_path):
    return tmp_path / "volumes/roles/ads/v1"


def test_data_written_through_the_link_stays_in_the_volume_after_unlink(links, here, volume):
    links.link_beneath([USE], PARTS)
    links.link_beneath([USE], PARTS)
    (here / "deep/data/file").write_text("x")
    assert (volume / "file").read_text() == "x"
    links.unlink_beneath([USE], PARTS)
    assert not (here / "deep/data").is_symlink()
    assert (volume / "file").read_text() == "x"


@pytest.mark.needs("root")
def test_linking_chowns_the_volume_root_to_the_sandbox_owner_not_its_files(links, here, volume):
    (volume / "file").write_text("x")
    os.chown(here, 12345, 54321)
    links.link_beneath([USE], PARTS)
    assert (volume.stat().st_uid, volume.stat().st_gid) == (12345, 54321)
    assert (here / "deep").stat().st_uid == 12345
    assert (volume / "file").stat().st_uid == 0


def test_volume_linking_neither_follows_nor_removes_a_symlink_planted_by_a_task(
    links, here, tmp_path
):
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    (here / "deep").symlink_to(elsewhere)
    with pytest.raises(InvalidValue, match="traverses a link or a file"):
        links.link_beneath([USE], PARTS)
    (elsewhere / "data").symlink_to(links._store.path_of(USE.key))
    links.unlink_beneath([USE], PARTS)
    assert (elsewhere / "data").is_symlink()


def test_unlinking_a_volume_keeps_a_link_that_now_points_elsewhere(links, here, tmp_path):
    links.link_beneath([USE], PARTS)
    (here / "deep/data").unlink()
    (here / "deep/data").symlink_to(tmp_path)
    links.unlink_beneath([USE], PARTS)
    assert (here / "deep/data").is_symlink()
    with pytest.raises(InvalidValue, match="already exists"):
        links.link_beneath([USE], PARTS)


def test_missing_volume_or_sandbox_raises_a_descriptive_error(links, volume):
    with pytest.raises(Unavailable, match=r"the sandbox runs/c2 cannot be opened: No such"):
        links.link_beneath([USE], ("runs", "c2"))
    volume.rmdir()
    with pytest.raises(Unavailable, match=r"'v1' of the role 'ads' cannot be used: No such"):
        links.link_beneath([USE], PARTS)


def test_volume_links_are_recognized_when_the_work_dir_is_reached_by_another_path(tmp_path):
    real, named = tmp_path / "real", tmp_path / "named"
    real.mkdir()
    named.symlink_to(real)
    VolumeStore(str(real)).create([USE.key])
    with sandbox.open_root(str(real)) as root:
        os.close(sandbox.create(root, PARTS, os.getuid(), os.getgid()))
    VolumeLinks(str(named)).link_beneath([USE], PARTS)
    links = VolumeLinks(str(real))
    links.link_beneath([USE], PARTS)
    links.unlink_beneath([USE], PARTS)
    assert not (real.joinpath(*PARTS) / "deep/data").is_symlink()
