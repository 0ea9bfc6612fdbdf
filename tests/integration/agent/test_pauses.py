"""Pausing of host processes with signals, by a real agent without cgroups."""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from mesos_py.builders.tasks import health_command
from mesos_py.model.task_output import PIPED_LABEL
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import Event, eventually, until_gone
from tests.kit.agent.host import warden_of
from tests.kit.agent.nested_calls import NestedCalls
from tests.kit.agent.pauses import CrashContract, PausingHost, pausing_host


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[PausingHost]:
    async with pausing_host(tmp_path) as made:
        yield made


class TestSignals(CrashContract):
    pass


async def test_new_warden_takes_over_the_lease_of_one_that_died(host):
    await host.start_busy()
    await host.pause()
    os.kill(warden_of(host.agent), signal.SIGKILL)
    await eventually(lambda: host.agent.log.read_text().count("warden started") == 2)
    await host.assert_frozen()
    await host.pause(2)
    await host.kill()
    await host.until_busy()


async def test_pause_spares_the_relay_stops_nested_containers_and_refuses_new_ones(host):
    piped = pb.Labels(labels=[pb.Label(key=PIPED_LABEL, value="true")])
    await host.start_busy(labels=piped, health_check=health_command("true", delay_s=0))
    async with NestedCalls(host.master) as calls:
        parent = await calls.container_of("t")
        assert await calls.launch((parent, "a"), "exec sleep 600") == (200, "")
        nested = psutil.Process(await calls.pid_of("a"))
        await host.pause()
        await host.assert_frozen()
        assert nested.status() == psutil.STATUS_STOPPED
        assert psutil.Process(host.pid).status() != psutil.STATUS_STOPPED
        status, text = await calls.launch((parent, "b"), "true")
        assert (status, "is paused" in text) == (400, True)
        await host.pause(0)
        assert nested.status() != psutil.STATUS_STOPPED


async def test_agent_outlasts_an_old_master_that_refuses_it_while_its_cpus_are_lent(host):
    await host.start_busy()
    await host.pause()
    master = host.master
    master.run(command("short", "exec sleep 600", cpus=8))
    await master.status("short", pb.TASK_RUNNING)
    master.refusal = Event.Refused(code="conflict", message="overdrawn", final=True)
    master.hang_up()
    await master.registered(3)
    assert host.agent.process.poll() is None


async def test_task_that_is_killed_from_outside_while_paused_leaves_no_process(host):
    await host.start_busy()
    await host.pause()
    children = psutil.Process(host.pid).children()
    os.kill(host.pid, signal.SIGKILL)
    await host.master.status("t", pb.TASK_FAILED)
    for each in children:
        await until_gone(each.pid)
