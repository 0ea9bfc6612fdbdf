"""Volume directories: creation, moving aside, restoring and erasing, and what is never touched."""

import errno
import itertools
import os
import threading

import pytest

from agent.core.state.volume_mounts import VolumeKey
from agent.volumes import store as volume_store
from agent.volumes.eraser import Eraser
from agent.volumes.store import VolumeStore
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.telemetry.metrics import Metrics

KEY = VolumeKey("ads", "v1")
BELOW = VolumeKey("ads/x", "v1")


@pytest.fixture
def store(tmp_path):
    return VolumeStore(str(tmp_path))


@pytest.fixture
def place(tmp_path):
    return tmp_path / "volumes/roles/ads/v1"


def test_each_volume_gets_a_directory_under_its_role(store, tmp_path, place):
    store.create([KEY, BELOW])
    assert place.is_dir()
    assert (tmp_path / "volumes/roles/ads x/v1").is_dir()
    assert store.path_of(BELOW) == str(tmp_path / "volumes/roles/ads x/v1")
    assert store.recover({KEY, BELOW}, 1) == []


def test_volume_store_creates_no_directories_until_the_first_volume(store, tmp_path):
    assert store.recover(set(), 0) == []
    assert store.erase([0]) == []
    assert list(tmp_path.iterdir()) == []
    assert not store.used
    store.create([KEY])
    assert store.used


def test_empty_leftover_volume_directory_is_reused_with_its_mode_reset(store, place):
    place.mkdir(parents=True)
    place.chmod(0o777)
    store.create([KEY])
    assert place.stat().st_mode & 0o777 == 0o750


def test_volume_create_rejects_a_non_empty_directory_and_keeps_its_data(store, tmp_path, place):
    place.mkdir(parents=True)
    (place / "kept").write_text("x")
    with pytest.raises(Conflict, match=r"volumes/roles/ads/v1 already exists.*remove it"):
        store.create([BELOW, KEY])
    assert (place / "kept").read_text() == "x"
    # All or nothing.
    assert not (tmp_path / "volumes/roles/ads x/v1").exists()
    assert store.recover(set(), 0) == [str(place)]
    assert (place / "kept").read_text() == "x"


def test_uncreatable_volume_directory_raises_a_descriptive_error(store, tmp_path):
    (tmp_path / "volumes").write_text("")
    with pytest.raises(Unavailable, match=r"'v1' of the role 'ads' cannot be created: Not a dir"):
        store.create([KEY])


def test_volume_create_does_not_follow_a_symlinked_role_directory(store, tmp_path):
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "volumes/roles").mkdir(parents=True)
    (tmp_path / "volumes/roles/ads").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(Unavailable, match="cannot be created"):
        store.create([KEY])
    assert list((tmp_path / "elsewhere").iterdir()) == []


def test_volumes_root_may_be_a_symlink_to_another_disk(store, tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "volumes").symlink_to(tmp_path / "disk")
    store.create([KEY])
    assert (tmp_path / "disk/roles/ads/v1").is_dir()
    assert store.recover({KEY}, 1) == []
    store.destroy([KEY], 2)
    assert store.erase([2]) == []
    assert not (tmp_path / "disk/roles/ads/v1").exists()


def test_erase_deletes_a_destroyed_volume_but_not_its_replacement(store, tmp_path, place):
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "kept").write_text("x")
    store.create([KEY])
    (place / "sub").mkdir()
    (place / "sub/link").symlink_to(outside)
    (place / "file").write_text("x")
    store.destroy([KEY], 7)
    assert not place.exists()
    store.create([KEY])
    (place / "new").write_text("y")
    assert store.erase([7]) == []
    assert (outside / "kept").read_text() == "x"
    assert (place / "new").read_text() == "y"
    for name in (".destroyed", ".trash"):
        assert list((tmp_path / "volumes" / name).iterdir()) == []


def test_volume_whose_destruction_is_not_checkpointed_is_not_erased(store, tmp_path, place):
    store.create([KEY, BELOW])
    (place / "kept").write_text("x")
    store.destroy([BELOW], 3)
    store.destroy([KEY], 4)
    assert store.erase([3]) == []
    assert store.recover({KEY}, 3) == []
    assert (place / "kept").read_text() == "x"


def test_many_volumes_share_a_few_fsyncs(store, monkeypatch):
    """Cover a bug: about ten milliseconds per volume stalled an agent for half a minute."""
    synced: list[int] = []
    monkeypatch.setattr(os, "fsync", synced.append)
    keys = [VolumeKey("ads", f"v{number}") for number in range(100)]
    store.create(keys)
    assert len(synced) < 5
    store.destroy(keys, 1)
    assert len(synced) < 12


def test_fsync_failure_rolls_back_volume_create_and_destroy(store, place, monkeypatch):
    count = itertools.count()

    def first_alone(fd):
        if next(count) > 0:
            raise OSError(5, "Input/output error")

    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", first_alone)
        with pytest.raises(Unavailable, match=r"cannot be created: Input/output error"):
            store.create([KEY, BELOW])
    assert not place.exists()
    store.create([KEY])
    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", first_alone)
        with pytest.raises(Unavailable, match=r"cannot be destroyed: Input/output error"):
            store.destroy([KEY], 1)
    assert place.exists()


def test_volume_whose_directory_is_missing_can_be_destroyed(store, place):
    store.create([KEY])
    place.rmdir()
    store.destroy([KEY], 2)
    assert store.recover(set(), 2) == []


def test_failed_destroy_of_two_volumes_restores_the_first(store, place, monkeypatch):
    store.create([KEY, BELOW])
    (place / "kept").write_text("x")
    rename, count = os.rename, iter(range(10))

    def second_fails(*args, **more):
        if next(count) == 1:
            raise OSError(28, "No space left on device")
        rename(*args, **more)

    monkeypatch.setattr(os, "rename", second_fails)
    with pytest.raises(Unavailable, match="No space left"):
        store.destroy([KEY, BELOW], 2)
    assert (place / "kept").read_text() == "x"
    assert store.recover({KEY, BELOW}, 1) == []


def test_volume_that_failed_to_roll_back_is_not_erased_by_later_operations(
    store, place, monkeypatch
):
    """Cover two disk failures in a row, where the checkpoint does not record the destruction."""
    store.create([KEY, BELOW])
    (place / "kept").write_text("x")
    rename, count = os.rename, itertools.count()

    def first_alone(*args, **more):
        if next(count) > 0:
            raise OSError(5, "Input/output error")
        rename(*args, **more)

    with monkeypatch.context() as patched:
        patched.setattr(os, "rename", first_alone)
        with pytest.raises(Unavailable, match="Input/output"):
            store.destroy([KEY, BELOW], 2)
    assert not place.exists()
    store.destroy([BELOW], 3)
    assert store.erase([3]) == []
    assert store.recover({KEY}, 3) == []
    assert (place / "kept").read_text() == "x"


@pytest.mark.parametrize("instead", ["nothing", "file", "link"])
def test_missing_volume_directory_prevents_agent_start(store, place, instead):
    """Refuse to start, or tasks would run on an empty volume and the data loss go unnoticed."""
    store.create([KEY, BELOW])
    place.rmdir()
    if instead == "file":
        place.write_text("")
    elif instead == "link":
        place.symlink_to("/")
    with pytest.raises(InvalidValue, match=r"1 missing.*mount or restore") as error:
        store.recover({KEY, BELOW}, 1)
    assert str(place) in error.value.message
    assert "create an empty directory" in error.value.message


def test_recovery_accepts_an_empty_directory_recreated_by_the_operator(store, place):
    store.create([KEY])
    place.rmdir()
    place.mkdir()
    assert store.recover({KEY}, 1) == []


def test_recovery_error_counts_missing_volumes_and_lists_the_first_few(store, tmp_path):
    keys = {VolumeKey("ads", f"v{number}") for number in range(8)}
    with pytest.raises(InvalidValue, match=r"8 missing.* and 3 more") as error:
        store.recover(keys, 1)
    assert str(tmp_path / "volumes/roles/ads/v0") in error.value.message


def test_volume_recovery_removes_empty_unknown_directories_and_reports_others(
    store, tmp_path, place
):
    store.create([KEY])
    for name in ("v2", "v3"):
        (place.parent / name).mkdir()
    (place.parent / "v3/file").write_text("x")
    assert store.recover({KEY}, 1) == [str(place.parent / "v3")]
    assert sorted(each.name for each in place.parent.iterdir()) == ["v1", "v3"]


def test_failed_volume_erase_is_counted_and_retried(store, tmp_path, place, monkeypatch):
    store.create([KEY])
    (place / "file").write_text("x")
    store.destroy([KEY], 1)
    metrics = Metrics(prefix="x")
    eraser = Eraser(store, metrics)
    with monkeypatch.context() as patched:
        patched.setattr(os, "unlink", lambda *_, **__: (_ for _ in ()).throw(OSError(16, "busy")))
        eraser.erase(1)
        eraser.join()
    assert b"volume not erased" in metrics.render()
    assert list((tmp_path / "volumes/.trash").iterdir())
    eraser.erase(1)
    eraser.join()
    assert not list((tmp_path / "volumes/.trash").iterdir())


def test_volume_erase_requests_made_during_an_erase_are_batched_afterwards(monkeypatch):
    """Use a single background thread that no caller waits for."""
    asked, go_on, begun = [], threading.Event(), threading.Event()

    class Slow:
        def erase(self, generations):
            asked.append(generations)
            begun.set()
            go_on.wait()
            return []

    eraser = Eraser(Slow(), Metrics())  # type: ignore[arg-type]
    eraser.erase(1)
    begun.wait()
    eraser.erase(2)
    eraser.erase(3)
    go_on.set()
    eraser.join()
    assert asked == [{1}, {2, 3}]


@pytest.mark.parametrize("below", ["", "/mnt/deep"])
def test_mount_point_inside_a_volume_blocks_its_destruction(
    store, tmp_path, place, monkeypatch, below
):
    """Include mounts of the same file system, whose data does not belong to the volume."""
    store.create([KEY, BELOW])
    monkeypatch.setattr(volume_store, "mounted_beneath", lambda _path: {f"{place}{below}"})
    with pytest.raises(Conflict, match=rf"volumes/roles/ads/v1{below} is a mount; unmount it"):
        store.destroy([BELOW, KEY], 1)
    assert place.is_dir()
    store.destroy([BELOW], 1)
    assert not (tmp_path / "volumes/roles/ads x/v1").exists()


def test_mount_appearing_after_volume_destroy_is_not_erased(store, tmp_path, place, monkeypatch):
    store.create([KEY])
    (place / "kept").write_text("x")
    store.destroy([KEY], 1)
    mount = str(tmp_path / "volumes/.trash/0-1/ads/v1/mnt")
    monkeypatch.setattr(volume_store, "mounted_beneath", lambda _path: {mount})
    (problem,) = store.erase([1])
    assert problem.filename == mount
    assert [each.read_text() for each in tmp_path.rglob("kept")] == ["x"]
    monkeypatch.undo()
    assert store.erase([]) == []
    assert not list(tmp_path.rglob("kept"))


def test_destroyed_volume_with_a_long_non_ascii_id_is_removed_at_recovery(store):
    key = VolumeKey("ads", "é" * 127)
    store.create([key])
    store.destroy([key], 1)
    assert store.recover(set(), 1) == []


def test_fsync_failure_after_the_rename_restores_the_volume(store, place, monkeypatch):
    store.create([KEY])
    (place / "kept").write_text("x")
    renamed: list[object] = []
    rename, fsync = os.rename, os.fsync

    def watched(*args, **places):
        rename(*args, **places)
        renamed.append(args)

    def failing(fd):
        if len(renamed) == 1:
            renamed.append(None)
            raise OSError(errno.EIO, "Input/output error")
        fsync(fd)

    monkeypatch.setattr(os, "rename", watched)
    monkeypatch.setattr(os, "fsync", failing)
    with pytest.raises(Unavailable, match="cannot be destroyed: Input/output error"):
        store.destroy([KEY], 1)
    assert (place / "kept").read_text() == "x"


@pytest.mark.parametrize("mode", [0o000, 0o555])
def test_volume_with_restrictive_permissions_is_recovered_and_destroyed(store, place, mode):
    store.create([KEY])
    place.chmod(mode)
    assert store.recover({KEY}, 0) == []
    store.destroy([KEY], 1)
    assert not place.exists()


def test_volume_destroy_retries_a_denied_rename_after_making_it_removable(
    store, place, monkeypatch
):
    store.create([KEY])
    softened: list[str] = []
    rename = os.rename

    def guarded(*args, **places):
        if not softened:
            raise PermissionError(errno.EPERM, "Operation not permitted")
        rename(*args, **places)

    monkeypatch.setattr(os, "rename", guarded)
    monkeypatch.setattr(volume_store, "make_removable", lambda _parent, name: softened.append(name))
    store.destroy([KEY], 1)
    assert softened == ["v1"]
    assert not place.exists()


def test_volume_create_on_a_read_only_file_system_raises_unavailable_with_the_cause(
    store, place, monkeypatch
):
    place.parent.mkdir(parents=True)

    def read_only(*_args, **_places):
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(os, "rmdir", read_only)
    with pytest.raises(Unavailable, match="cannot be created: Read-only file system"):
        store.create([KEY])


@pytest.mark.parametrize("umask", [0o022, 0o027, 0o077])
def test_volume_directory_modes_do_not_depend_on_the_umask(store, tmp_path, place, umask):
    before = os.umask(umask)
    try:
        store.create([KEY])
    finally:
        os.umask(before)
    above = [place.parent, place.parent.parent, tmp_path / "volumes"]
    assert [each.stat().st_mode & 0o777 for each in above] == [0o755] * 3
    assert place.stat().st_mode & 0o777 == 0o750
