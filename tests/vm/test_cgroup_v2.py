"""The isolator's contract and limits on cgroup v2: Debian's cloud kernel under QEMU."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit import vm

WITHIN_S = 600.0
TESTS = "python3 -m pytest -q -p no:cacheprovider -o addopts=--import-mode=importlib --durations=5"


@pytest.mark.needs("qemu-system-x86_64", "debootstrap", "mke2fs", "root")
def test_the_contract_and_the_limits_hold_on_cgroup_v2(tmp_path: Path):
    vm.build()
    status, output = vm.run(f"{TESTS} tests/system/agent/test_cgroups.py", tmp_path, WITHIN_S)
    assert status == 0, output[-8000:]


DELEGATED = """
set -e
top=/sys/fs/cgroup
echo +cpu +memory +pids +cpuset +io > $top/cgroup.subtree_control
for unit in fresh leftover; do
    mkdir $top/$unit
    echo $$ > $top/$unit/cgroup.procs
    [ $unit = fresh ] || echo +cpu > $top/$unit/cgroup.subtree_control
    python3 -c '
from agent.isolation.cgroups.layout import find
from agent.isolation.cgroups.options import Options
mounts, own = open("/proc/self/mountinfo").read(), open("/proc/self/cgroup").read()
find(Options(), "a1", mounts, own, privileged=False).make()
'
    grep -x 0::/$unit/mesos_py_agent /proc/self/cgroup
    grep -w memory $top/$unit/mesos_py/a1/cgroup.subtree_control
done
"""


@pytest.mark.needs("qemu-system-x86_64", "debootstrap", "mke2fs", "root")
def test_the_layout_is_made_in_a_populated_delegated_group(tmp_path: Path):
    vm.build()
    status, output = vm.run(DELEGATED, tmp_path, WITHIN_S)
    assert status == 0, output[-8000:]
