"""CPU loans on a real agent with cgroups."""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from agent.isolation.cgroups.files import MOUNTINFO
from agent.isolation.cgroups.teardown import CgroupKiller
from mesos_py.host.cgroup_mounts import mounts_of
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent import cgroup_host
from tests.kit.agent.fake_master import eventually
from tests.kit.agent.loans import LendingHost, LoanContract, cgroups_of, lending_host, weight_of

FLAGS = ("--isolation", "cgroups", "--cgroups-root", cgroup_host.ROOT)


@pytest.fixture(params=[1, 2], ids=["v1", "v2"])
def version(request) -> int:
    return request.param


@pytest.fixture
async def host(tmp_path: Path, version: int, lacking) -> AsyncIterator[LendingHost]:
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    mounts = mounts_of(MOUNTINFO.read_text())
    freezer = next((each.point for each in mounts if "freezer" in each.controllers), None)
    if not (freezer if version == 1 else any(each.version == 2 for each in mounts)):
        pytest.skip(f"this host has no cgroup v{version} freezer")
    try:
        async with lending_host(tmp_path, FLAGS) as made:
            if version == 2 and freezer:
                # The agent prefers the v1 freezer, so hide that in a private mount namespace.
                made.wrapper = (
                    "unshare",
                    "--mount",
                    "sh",
                    "-c",
                    'umount "$0" && exec "$@"',
                    freezer,
                )
            yield made
    finally:
        cgroup_host.remove_all()


class TestCgroups(LoanContract):
    @pytest.fixture
    def freeze(self, version):
        def apply(host):
            group = cgroups_of(host.pid, "freezer" if version == 1 else "")[0]
            assert cgroup_host.ROOT in group.path
            CgroupKiller(version).freeze(group)

        return apply


async def test_loan_moves_four_fifths_of_a_cpu_until_the_borrower_ends(host):
    await host.start_busy()
    borrower = await host.lend()
    neighbour = (await host.master.status("neighbour", pb.TASK_RUNNING)).container_status
    pids = host.pid, borrower, neighbour.executor_pid
    await eventually(lambda: list(map(weight_of, pids)) == [0.2, 0.8, 7])
    await eventually(lambda: weight_of(host.pid, 1) == 8)

    await host.kill()
    os.kill(borrower, signal.SIGKILL)
    await host.start(*host.flags)
    await eventually(lambda: (weight_of(host.pid), weight_of(host.pid, 1)) == (1, 8))
