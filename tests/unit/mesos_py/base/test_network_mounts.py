"""The detection of network file systems."""

from unittest.mock import Mock

import pytest

from mesos_py.base.network_mounts import first_network_mount, network_file_system, work_dir_warnings


@pytest.mark.parametrize(
    ("name", "kind"), [("net/work", "nfs4"), ("link", "nfs4"), ("net/disk/w", None), ("net2", None)]
)
def test_nearest_mount_decides_whether_a_path_is_remote(tmp_path, monkeypatch, name, kind):
    table = [("", "ext4"), ("net", "autofs"), ("net", "nfs4"), ("net/disk", "xfs")]
    mounts = [Mock(mountpoint=str(tmp_path / where), fstype=what) for where, what in table]
    monkeypatch.setattr("psutil.disk_partitions", Mock(return_value=mounts))
    (tmp_path / "link").symlink_to("net/work")
    assert network_file_system(tmp_path / name) == kind
    assert bool(work_dir_warnings(tmp_path / name)) == bool(kind)


@pytest.mark.parametrize(
    ("path", "kind", "expected"),
    [
        ("/data", "nfs4", "/data"),
        ("/home", "autofs", "/home"),
        ("/data", "xfs", ""),
        ("/proc/sys/fs/binfmt_misc", "autofs", ""),
    ],
)
def test_share_is_found_even_if_the_automounter_has_not_mounted_it(
    monkeypatch, path, kind, expected
):
    mounts = [Mock(mountpoint=path, fstype=kind)]
    monkeypatch.setattr("psutil.disk_partitions", lambda all: mounts)
    assert first_network_mount() == expected
