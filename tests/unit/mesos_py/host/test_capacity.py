"""What an affinity mask and cgroup limits leave to a process."""

import os

import pytest

from mesos_py.host.capacity import capacity
from mesos_py.host.cgroup_mounts import Mount, lineage

V1_PERIOD = {"cpu.cfs_period_us": "100000"}


@pytest.mark.parametrize(
    ("files", "cpus", "mem_bytes"),
    [
        ({"cpu.max": "max 100000", "memory.max": "max"}, 4, 9000),
        ({"cpu.max": "150000 100000", "memory.max": "8000", "memory.high": "7000"}, 1.5, 7000),
        ({"cpu.max": "900000 100000"}, 4, 9000),
        (V1_PERIOD | {"cpu.cfs_quota_us": "-1", "memory.limit_in_bytes": str(2**63)}, 4, 9000),
        (V1_PERIOD | {"cpu.cfs_quota_us": "50000", "memory.limit_in_bytes": "5000"}, 0.5, 5000),
    ],
)
def test_lowest_limit_of_any_ancestor_counts(tmp_path, monkeypatch, files, cpus, mem_bytes):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {2, 3, 4, 5})
    (tmp_path / "job/step").mkdir(parents=True)
    for name, text in (files | {"step/memory.max": "9000"}).items():
        (tmp_path / "job" / name).write_text(f"{text}\n")
    mounts = {"": Mount(2, str(tmp_path), "/box", True)}
    assert capacity(lineage(mounts, {"": "/box/job/step"}, "cpu")) == (cpus, mem_bytes)
