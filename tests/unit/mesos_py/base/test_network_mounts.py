"""The detection of network file systems."""

from unittest.mock import Mock

import pytest

from mesos_py.base.network_mounts import network_file_system, work_dir_warnings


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
