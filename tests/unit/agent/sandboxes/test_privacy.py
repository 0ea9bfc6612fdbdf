"""The modes of the directories above sandboxes and volumes."""

import os
import stat

import pytest

from agent.os_level import sandbox
from agent.sandboxes.privacy import hide_ids
from agent.volumes.store import VolumeKey, VolumeStore


def populate(work_dir, name):
    parts = ["agents", "a", "frameworks", name, "executors", name, "runs", "leaf"]
    with sandbox.open_root(str(work_dir)) as root:
        os.close(sandbox.create(root, parts, os.getuid(), os.getgid()))
    VolumeStore(str(work_dir)).create([VolumeKey(name, "leaf")])


def modes(work_dir):
    """Return the modes of the parent directories, and those of the sandboxes and volumes."""
    found = {False: set(), True: set()}
    for path in [*work_dir.glob("agents/**"), *work_dir.glob("volumes/**")]:
        if path.name != "latest":
            found[path.name == "leaf"].add(stat.S_IMODE(path.stat().st_mode))
    return found[False], found[True]


@pytest.mark.parametrize("existing", [True, False])
def test_existing_and_new_sandbox_parent_directories_get_mode_711(tmp_path, existing):
    tmp_path.chmod(0o755)
    if existing:
        populate(tmp_path, "old")
        assert modes(tmp_path) == ({0o755}, {0o750})
    hide_ids(str(tmp_path))
    populate(tmp_path, "new")
    assert modes(tmp_path) == ({0o711}, {0o700})
    assert stat.S_IMODE((tmp_path / "sandboxes").stat().st_mode) == 0o700


def test_private_work_directory_keeps_its_mode(tmp_path):
    tmp_path.chmod(0o700)
    hide_ids(str(tmp_path))
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o700


def test_sandboxes_of_an_older_isolating_agent_are_closed_to_their_group(tmp_path):
    populate(tmp_path, "old")
    for path in [tmp_path, *tmp_path.glob("*/**")]:
        path.chmod(0o750 if path.name in ("leaf", "latest") else 0o711)
    hide_ids(str(tmp_path))
    assert modes(tmp_path) == ({0o711}, {0o700})
