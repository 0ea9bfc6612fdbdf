"""CPU loans on a real agent without cgroups."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from tests.kit.agent.fake_master import Event, eventually
from tests.kit.agent.loans import LendingHost, LoanContract, lending_host


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[LendingHost]:
    async with lending_host(tmp_path) as made:
        yield made


class TestSignals(LoanContract):
    pass


async def test_agent_outlasts_an_old_master_that_refuses_it_while_its_cpus_are_lent(host):
    await host.start_busy()
    await host.lend()
    master = host.master
    master.refusal = Event.Refused(code="conflict", message="overdrawn", final=True)
    master.hang_up()
    await master.registered(3)
    assert host.agent.process.poll() is None


async def test_restarted_agent_thaws_a_lender_that_was_frozen_inside_vfork(host, tmp_path):
    # The new process opens this FIFO before its exec, and its parent waits in vfork until then.
    os.mkfifo(gate := tmp_path / "gate")
    spawn = f"""
import os
os.posix_spawn("/bin/true", ["true"], {{}},
               file_actions=[(os.POSIX_SPAWN_OPEN, 0, "{gate}", os.O_RDONLY, 0)])
open("spawned", "w").close()
"""
    await host.start_task(f"exec {shlex.join([sys.executable, '-c', spawn])}")
    main = psutil.Process(host.pid)
    await eventually(lambda: main.children() and main.status() == psutil.STATUS_DISK_SLEEP)
    await host.lend()
    await host.kill_with_warden()
    (child,) = main.children()
    main.suspend()
    child.suspend()
    await eventually(lambda: child.status() == psutil.STATUS_STOPPED)

    await host.start()
    writer = os.open(gate, os.O_RDWR)
    try:
        await eventually(host.file("spawned").exists)
    finally:
        os.close(writer)
