"""Rlimits, disk quotas and task ports on a real agent."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import AgentProcess, FakeMaster, processes_of, running_agent

RLimit = pb.RLimitInfo.RLimit


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def agent(master: FakeMaster, tmp_path: Path) -> AsyncIterator[AgentProcess]:
    flags = ["--isolation", "rlimits,disk", "--container-disk-watch-interval", "50ms"]
    flags += ["--enforce-container-disk-quota", "--resources", "ports:[31000-31999]"]
    async with running_agent(master, tmp_path / "agent", *flags) as made:
        yield made


def limited(task_id: str, script: str, *limits: pb.RLimitInfo.RLimit) -> pb.TaskInfo:
    container = pb.ContainerInfo(
        type=pb.ContainerInfo.MESOS, rlimit_info=pb.RLimitInfo(rlimits=limits)
    )
    return command(task_id, script, container=container)


async def test_rlimits_apply_to_the_task_and_its_children(master, agent):
    limits = [RLimit(type=RLimit.RLMT_NOFILE, soft=70, hard=80), RLimit(type=RLimit.RLMT_CORE)]
    master.run(limited("t", "sh -c 'ulimit -n; ulimit -Hn; ulimit -c'", *limits))
    await master.status("t", pb.TASK_FINISHED)
    assert agent.output("t") == "70\n80\nunlimited\n"


async def test_task_exceeding_its_file_size_rlimit_fails_with_sigxfsz(master, agent):
    limit = RLimit(type=RLimit.RLMT_FSIZE, soft=1000, hard=1000)
    master.run(limited("t", "exec dd if=/dev/zero of=big bs=1001 count=1", limit))
    failed = await master.status("t", pb.TASK_FAILED)
    assert failed.exit_status.signal == 25  # SIGXFSZ


async def test_invalid_rlimit_fails_the_launch_with_its_name_and_value(master, agent):
    master.run(limited("t", "true", RLimit(type=RLimit.RLMT_NPROC, soft=9, hard=8)))
    failed = await master.status("t", pb.TASK_FAILED)
    assert failed.reason == pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    assert failed.message == (
        "container.rlimit_info.RLMT_NPROC: '9:8': has a soft limit above the hard one"
    )


async def test_task_over_its_disk_quota_is_killed_with_usage_and_quota_reported(master, agent):
    task = command("t", "dd if=/dev/zero of=big bs=1M count=3 2>&1; exec sleep 1000")
    task.resources.extend(Resources.of(disk=2).to_proto())
    master.run(task)
    failed = await master.status("t", pb.TASK_FAILED)
    assert failed.reason == pb.TaskStatus.REASON_CONTAINER_LIMITATION_DISK
    assert failed.source == pb.TaskStatus.SOURCE_AGENT
    assert failed.message.startswith("Disk usage (")
    assert failed.message.endswith(" MB) exceeds quota (2.0 MB)")
    assert Resources.from_proto("limitation", failed.limitation.resources) == Resources.of(disk=2)
    assert not processes_of("t")


async def test_task_ports_are_exported_as_environment_variables(master, agent):
    task = command("t", "echo $MESOS_PORTS $PORT $PORT1")
    task.resources.extend(Resources.of(ports=[(31000, 31000), (31005, 31005)]).to_proto())
    master.run(task)
    await master.status("t", pb.TASK_FINISHED)
    assert agent.output("t") == "31000,31005 31000 31005\n"


async def test_task_with_rlimits_fails_if_the_isolator_is_not_enabled(master, tmp_path):
    async with running_agent(master, tmp_path / "agent"):
        master.run(limited("t", "true", RLimit(type=RLimit.RLMT_CORE)))
        failed = await master.status("t", pb.TASK_FAILED)
        assert failed.message == "rlimits are not enabled on this agent (--isolation rlimits)"


async def test_agent_warns_when_offered_ports_overlap_the_ephemeral_range(master, tmp_path):
    flags = ["--resources", "ports:[1024-65535]"]
    async with running_agent(master, tmp_path / "agent", *flags) as agent:
        assert "offered ports overlap the ephemeral port range" in agent.log.read_text()


async def test_enforcing_disk_quota_without_the_disk_isolator_is_rejected(master, tmp_path):
    agent = AgentProcess(master.address, tmp_path / "agent", "--enforce-container-disk-quota")
    assert await agent.ended() == 2
    assert "enforce-container-disk-quota: 'true'" in agent.log.read_text()
