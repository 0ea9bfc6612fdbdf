"""A greedy and a modest tenant on one real agent, and agents that may use only part of a host.

`make test-vm` repeats these tests on cgroup v2.
"""

import os
from pathlib import Path

import pytest

from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent import cgroup_host
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import FakeMaster, eventually, running_agent

ISOLATED = ("--isolation", "cgroups", "--cgroups-root", cgroup_host.ROOT)
LIMITED = pb.TaskStatus.REASON_CONTAINER_LIMITATION
# Starts up to the given number of threads, and keeps them.
THREADS = """exec /usr/bin/python3 -c '
import _thread, contextlib, time
with contextlib.suppress(RuntimeError):
    for _ in range({}): _thread.start_new_thread(time.sleep, (3000,))
time.sleep(3000)'"""


@pytest.fixture
async def master(lacking):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    async with FakeMaster() as made:
        yield made
    cgroup_host.remove_all()


async def start(master, name, script, user="root", service=""):
    """Start a task and return its container's ID."""
    task = command(name, script)
    task.command.user = user
    del task.resources[:]
    task.resources.extend(Resources.of(cpus=0.02 if service else 0.5, mem=128).to_proto())
    UnitLabels(service=service).add_to(task)
    master.run(task)
    return (await master.status(name, pb.TASK_RUNNING)).container_status.container_id.value


def control(group, *names):
    """Return the control file with one of these names."""
    groups = [Path(each) for each in cgroup_host.all_groups() if each.endswith(f"/{group}")]
    return next(each / name for each in groups for name in names if (each / name).exists())


async def test_service_loses_its_precedence_while_it_spins(master, tmp_path):
    async with running_agent(master, tmp_path / "agent", *ISOLATED) as agent:
        script = "mkfifo go; read x <go; while :; do :; done"
        ids = (
            await start(master, "web", script, service="web"),
            await start(master, "b", "sleep 3000"),
        )
        web, batch = (control(each, "cpu.shares", "cpu.weight") for each in ids)
        await eventually(lambda: int(web.read_text()) in (51_200, 5000))
        await eventually((agent.sandbox("web") / "go").exists)
        (agent.sandbox("web") / "go").write_text("\n")
        await eventually(lambda: int(web.read_text()) in (20, 2))
        assert int(batch.read_text()) in (512, 50)


async def test_hog_is_under_sched_idle_only_while_a_service_runs(master, tmp_path):
    def policy(name):
        return os.sched_getscheduler(master.updates(name)[-1].container_status.executor_pid)

    async with running_agent(master, tmp_path / "agent", *ISOLATED):
        await start(master, "modest", "exec sleep 3000")
        await start(master, "hog", "yes >/dev/null & exec yes >/dev/null")
        await start(master, "web", "exec sleep 3000", service="web")
        await eventually(lambda: policy("hog") == os.SCHED_IDLE)
        assert policy("modest") == policy("web") == os.SCHED_OTHER
        master.kill("web", grace_s=0)
        await eventually(lambda: policy("hog") == os.SCHED_OTHER)


async def test_unprivileged_hog_can_still_choose_its_scheduling_policy(master, tmp_path):
    spin = "yes >/dev/null & yes >/dev/null & touch spinning; "
    async with running_agent(master, tmp_path / "agent", *ISOLATED) as agent:
        script = f"{spin} until [ -e go ]; do sleep 0.1; done; chrt --other 0 true"
        await start(master, "hog", script, "nobody")
        await eventually((agent.sandbox("hog") / "spinning").exists)
        await start(master, "witness", f"{spin} until chrt -p $$ | grep IDLE; do sleep 0.1; done")
        await start(master, "web", "exec sleep 3000", service="web")
        await master.status("witness", pb.TASK_FINISHED)
        (agent.sandbox("hog") / "go").touch()
        await master.status("hog", pb.TASK_FINISHED)


async def test_restarted_agent_undoes_the_restrictions_of_a_crashed_one(master, tmp_path):
    async with running_agent(
        master, tmp_path / "agent", *ISOLATED, "--tasks-on-exit", "keep"
    ) as first:
        limit = control(await start(master, "t", "exec sleep 3000"), "pids.max")
        pid = master.updates("t")[-1].container_status.executor_pid
        first.process.terminate()
        await eventually(lambda: first.process.poll() is not None)
        limit.write_text("16")
        os.sched_setscheduler(pid, os.SCHED_IDLE, os.sched_param(0))
        async with running_agent(master, tmp_path / "agent", *ISOLATED):
            await eventually(lambda: os.sched_getscheduler(pid) == os.SCHED_OTHER)
            assert limit.read_text() == "max\n"


async def test_tenant_with_most_process_ids_is_restricted_and_the_other_is_not(master, tmp_path):
    async with running_agent(master, tmp_path / "agent", *ISOLATED):
        modest = control(await start(master, "modest", "sleep 3000"), "pids.max")
        small = control(await start(master, "small", "sleep 3000", "nobody"), "pids.max")
        control(cgroup_host.ROOT, "pids.max").write_text("400")
        await start(master, "leak", THREADS.format(250), "nobody")
        await master.until(lambda: master.updates("leak")[-1].reason == LIMITED)
        assert "can start only a few more" in master.updates("leak")[-1].message
        assert int(small.read_text()) <= 50
        assert modest.read_text() == "max\n"

        # Leave nothing free, as a fork bomb does between two checks.
        control(cgroup_host.ROOT, "pids.max").write_text("150")
        failed = await master.status("leak", pb.TASK_FAILED)
        assert "short of process IDs: user 'nobody'" in failed.message
        await eventually(lambda: small.read_text() == "max\n")
        assert master.states("modest") == master.states("small") == ["STARTING", "RUNNING"]
        await start(master, "next", "sleep 0 | cat")
        await master.status("next", pb.TASK_FINISHED)


def offered(master):
    return Resources.from_proto("offered", master.registrations[-1].agent_info.resources)


async def test_agent_with_an_affinity_mask_offers_and_uses_only_those_cpus(master, tmp_path):
    cpu = min(os.sched_getaffinity(0))
    flags, wrapper = (*ISOLATED, "--resources", "mem:512"), ("taskset", "-c", str(cpu))
    async with running_agent(master, tmp_path / "agent", *flags, wrapper=wrapper):
        assert offered(master).scalar("cpus") == 1
        await start(master, "t", "sleep 3000")
        assert os.sched_getaffinity(master.updates("t")[-1].container_status.executor_pid) == {cpu}


async def test_restart_under_lower_limits_offers_less_but_keeps_the_tasks(master, tmp_path):
    flags = (*ISOLATED, "--resources", "disk:100")
    async with running_agent(
        master, tmp_path / "agent", *flags, "--tasks-on-exit", "keep"
    ) as first:
        await start(master, "t", "sleep 3000")
        control(cgroup_host.ROOT, "cpu.cfs_quota_us", "cpu.max").write_text("75000")
        control(cgroup_host.ROOT, "memory.limit_in_bytes", "memory.max").write_text("200M")
        first.process.terminate()
        await eventually(lambda: first.process.poll() is not None)
        async with running_agent(master, tmp_path / "agent", *flags):
            # Without the task, half of the memory would be offered.
            assert (offered(master).scalar("cpus"), offered(master).scalar("mem")) == (0.75, 128)
            master.kill("t", grace_s=0)
            await master.status("t", pb.TASK_KILLED)
