"""Pausing with the cgroup v1 and v2 freezers, by a real agent."""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from agent.isolation.cgroups.files import MOUNTINFO
from mesos_py.host.cgroup_mounts import mounts_of
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent import cgroup_host
from tests.kit.agent.fake_master import until_gone
from tests.kit.agent.pauses import CrashContract, PausingHost, pausing_host

FLAGS = ("--isolation", "cgroups", "--cgroups-root", cgroup_host.ROOT)


@pytest.fixture(params=[1, 2], ids=["v1", "v2"])
def version(request) -> int:
    return request.param


@pytest.fixture
async def host(tmp_path: Path, version: int, lacking) -> AsyncIterator[PausingHost]:
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    mounts = mounts_of(MOUNTINFO.read_text())
    freezer = next((each.point for each in mounts if "freezer" in each.controllers), None)
    if not (freezer if version == 1 else any(each.version == 2 for each in mounts)):
        pytest.skip(f"this host has no cgroup v{version} freezer")
    try:
        async with pausing_host(tmp_path, FLAGS) as made:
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


class TestFreezer(CrashContract):
    pass


async def test_pause_uses_the_freezer_and_sends_no_signal(host, version):
    await host.start_busy()
    await host.pause()
    name, frozen = ("freezer.state", "FROZEN\n") if version == 1 else ("cgroup.freeze", "1\n")
    files = [Path(group, name) for group in cgroup_host.all_groups()]
    assert [each.read_text() for each in files if each.exists()].count(frozen) == 1
    assert psutil.Process(host.pid).status() != psutil.STATUS_STOPPED
    host.master.kill("t", grace_s=0)
    await host.master.status("t", pb.TASK_KILLED)


@pytest.mark.parametrize("flags", [("--tasks-on-exit", "end"), ("--recovery-timeout", "1s")])
async def test_warden_kills_a_frozen_task_once_its_agent_is_gone_for_good(host, flags):
    await host.start_busy(*flags)
    await host.pause()
    os.kill(host.agent.pid, signal.SIGKILL)
    await until_gone(host.pid)
