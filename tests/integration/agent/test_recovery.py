"""Agent restart after kill -9: running tasks continue, and exits are reported once."""

from __future__ import annotations

import contextlib
import os
import signal
import sqlite3
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from agent.checkpoint import heartbeat, store
from agent.core.state.journal import Change, Kind
from mesos_py.builders.tasks import health_command
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit import transports
from tests.kit.agent.core import FRAMEWORK, command, executor_info, for_executor
from tests.kit.agent.fake_master import (
    FakeMaster,
    children_of,
    eventually,
    processes_of,
    until_gone,
)
from tests.kit.agent.host import Host, clean_up, distinct_states, warden_of

Call = agent_pb2.Call
ECHO = Path(__file__).parents[2] / "kit/echo_executor.py"


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def host(master: FakeMaster, tmp_path: Path) -> AsyncIterator[Host]:
    made = Host(master, tmp_path / "agent")
    try:
        yield made
    finally:
        await made.close()


def counting(path: Path) -> str:
    """Return a command that records each start and runs until `path`.go exists."""
    return f"echo x >> {path}; while [ ! -e {path}.go ]; do sleep 0.02; done; exit 7"


def go(path: Path) -> None:
    path.with_name(f"{path.name}.go").touch()


@pytest.mark.parametrize("how", ["kill", "leave"])
async def test_task_survives_an_agent_restart_and_reports_its_exit_code(
    master, host, tmp_path, how
):
    await host.start()
    starts = tmp_path / "starts"
    master.run(command("t", counting(starts)))
    running = await master.status("t", pb.TASK_RUNNING)
    await getattr(host, how)()
    agent = await host.start()
    [task] = master.registrations[-1].tasks
    assert (task.task_id.value, task.state) == ("t", pb.TASK_RUNNING)
    assert running.container_status.executor_pid in processes_of("t")
    go(starts)
    ended = await master.status("t", pb.TASK_FAILED)
    assert ended.exit_status.exit_code == 7
    assert distinct_states(master, "t") == ["STARTING", "RUNNING", "FAILED"]
    assert starts.read_text() == "x\n"
    assert agent.process.poll() is None


@pytest.mark.parametrize("others", [True, False], ids=["warden_lives", "warden_has_left_word"])
async def test_task_exit_while_the_agent_is_down_is_reported_once(master, host, tmp_path, others):
    agent = await host.start()
    starts = tmp_path / "starts"
    master.run(command("t", counting(starts)))
    if others:
        master.run(command("other", "sleep 600"))
        await master.status("other", pb.TASK_RUNNING)
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    warden = warden_of(agent)
    await host.kill()
    go(starts)
    await until_gone(pid)
    if not others:
        await until_gone(warden)
    await host.start()
    ended = await master.status("t", pb.TASK_FAILED)
    assert ended.exit_status.exit_code == 7
    await host.kill()
    await host.start()
    master.run(command("last"))
    await master.status("last", pb.TASK_FINISHED)
    assert distinct_states(master, "t") == ["STARTING", "RUNNING", "FAILED"]
    assert starts.read_text() == "x\n"
    assert not (host.work_dir / "warden.ends").exists()


async def test_signal_and_exit_code_stay_distinct_across_an_agent_restart(master, host):
    await host.start()
    master.run(command("a", "exec sleep 600"), command("b", "sleep 1; exit 137"))
    pid = (await master.status("a", pb.TASK_RUNNING)).container_status.executor_pid
    other = (await master.status("b", pb.TASK_RUNNING)).container_status.executor_pid
    await host.kill()
    os.kill(pid, signal.SIGKILL)
    await until_gone(other)
    await host.start()
    assert (await master.status("a", pb.TASK_FAILED)).exit_status.signal == signal.SIGKILL
    assert (await master.status("b", pb.TASK_FAILED)).exit_status.exit_code == 137


async def test_unacknowledged_updates_are_resent_in_order_after_an_agent_restart(master, host):
    master.acks = False
    await host.start()
    master.run(command("t", "exit 3"))
    first = await master.status("t", pb.TASK_STARTING)
    await master.until(
        lambda: any(
            call.type == Call.UPDATE and call.update.latest_state == pb.TASK_FAILED
            for call in master.calls
        )
    )
    await host.kill()
    master.acks = True
    await host.start()
    await master.status("t", pb.TASK_FAILED)
    assert distinct_states(master, "t") == ["STARTING", "RUNNING", "FAILED"]
    assert [status.uuid for status in master.updates("t")].count(first.uuid) >= 2


async def test_kill_after_an_agent_restart_terminates_all_task_processes(master, host):
    await host.start()
    master.run(command("t", "sleep 600 & (setsid sleep 600 &); wait"))
    await master.status("t", pb.TASK_RUNNING)
    await eventually(lambda: len(processes_of("t")) == 3)
    await host.kill()
    await host.start()
    master.kill("t", grace_s=5)
    await master.status("t", pb.TASK_KILLED)
    assert processes_of("t") == []


@pytest.mark.parametrize("over", [{}, transports.OVER_HTTP], ids=transports.TRANSPORTS)
async def test_executor_reconnects_with_its_tasks_after_an_agent_restart(master, host, over):
    await host.start()
    master.framework.checkpoint = True
    executor = executor_info(command=pb.CommandInfo(value=f"exec {sys.executable} {ECHO}"))
    own = {name: os.environ.get(name, "") for name in ("PYTHONPATH", "VIRTUAL_ENV")}
    for name, value in {**own, **over}.items():
        executor.command.environment.variables.add(name=name, value=value)
    master.run(for_executor("a", executor, data=b"run"))
    await master.status("a", pb.TASK_RUNNING)
    [pid] = processes_of("ex")
    await host.kill()
    await host.start()
    master.run(for_executor("b", executor, data=b"finish"))
    await master.status("b", pb.TASK_FINISHED)
    assert processes_of("ex") == [pid]
    master.kill("a")
    await master.status("a", pb.TASK_KILLED)
    assert distinct_states(master, "a") == ["RUNNING", "KILLED"]


async def test_corrupt_checkpoint_record_fails_only_its_own_task(master, host, tmp_path):
    """Recover after A exits, B keeps running, and C's log and D's checkpoint are damaged."""
    await host.start()
    starts = tmp_path / "starts"
    master.run(
        command("a", counting(starts)),
        command("b", "exec sleep 600"),
        command("c", "exec sleep 600"),
        command("d", "exec sleep 600"),
    )
    pids = {}
    for name in "abcd":
        running = await master.status(name, pb.TASK_RUNNING)
        pids[name] = running.container_status.executor_pid
    log = host.agent.sandbox("c") / "stdout"
    await host.kill()
    go(starts)
    log.unlink()
    with contextlib.closing(sqlite3.connect(host.work_dir / store.NAME)) as db, db:
        where = "kind = 'task' AND key LIKE ?"
        db.execute(f"UPDATE records SET data = x'beef' WHERE {where}", [f"{FRAMEWORK}/d/%"])
    agent = await host.start()
    assert (await master.status("a", pb.TASK_FAILED)).exit_status.exit_code == 7
    assert starts.read_text() == "x\n"
    damaged = await master.status("d", pb.TASK_FAILED)
    assert "damaged" in damaged.message
    await until_gone(pids["d"])
    assert (processes_of("b"), processes_of("c")) == ([pids["b"]], [pids["c"]])
    assert "damaged record" in agent.log.read_text()


async def test_container_missing_from_the_checkpoint_is_killed_on_recovery(master, host):
    await host.start()
    master.run(command("t", "exec sleep 600"))
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    await host.kill()
    with contextlib.closing(sqlite3.connect(host.work_dir / store.NAME)) as db, db:
        db.execute("DELETE FROM records WHERE kind <> 'agent'")
    await host.start()
    await until_gone(pid)


async def test_tasks_are_reported_lost_after_a_host_reboot(master, host):
    await host.start()
    master.run(command("t", "sleep 600"))
    await master.status("t", pb.TASK_RUNNING)
    await host.kill()
    checkpoint = store.Checkpoint(host.work_dir)
    [own] = [each for each in checkpoint.read() if each.kind is Kind.AGENT]
    assert own.data is not None
    other = own.data.replace(store.boot_id().encode(), store.boot_id()[::-1].encode())
    checkpoint.write([Change(own.kind, own.key, other)])
    checkpoint.close()
    await host.start()
    lost = await master.status("t", pb.TASK_LOST)
    assert lost.reason == pb.TaskStatus.REASON_AGENT_RESTARTED
    assert master.registrations[-1].agent_info.id.value == "A1"


@pytest.mark.parametrize("is_clone", [False, pytest.param(True, marks=pytest.mark.extended)])
async def test_agent_reports_a_move_after_a_reboot_only_on_another_machine(master, host, is_clone):
    await host.start()
    master.run(command("t", "sleep 600"))
    await master.status("t", pb.TASK_RUNNING)
    await eventually(lambda: heartbeat.read(host.work_dir))
    await host.kill()
    boot_id = store.boot_id()[::-1]
    with contextlib.closing(store.Checkpoint(host.work_dir)) as checkpoint:
        [own] = [each for each in checkpoint.read() if each.kind is Kind.AGENT]
        other = own.data.replace(store.boot_id().encode(), boot_id.encode())
        checkpoint.write([Change(own.kind, own.key, other)])
    machine, time = heartbeat.read(host.work_dir)
    machine = machine._replace(boot_id=boot_id, hardware="", ip="" if is_clone else machine.ip)
    time = time._replace(monotonic_s=time.monotonic_s + 1000, wall_s=time.wall_s + 1000)
    heartbeat.write(host.work_dir, heartbeat.Heartbeat(machine, time))
    await host.start()
    assert (await master.status("t", pb.TASK_LOST)).timestamp == time.wall_s
    assert master.registrations[-1].moved == is_clone


async def test_agent_restart_with_too_few_resources_is_refused_and_tasks_survive(master, host):
    await host.start()
    master.run(command("t", "exec sleep 600", cpus=4))
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    await host.kill()
    refused = host.launch("--resources", "cpus:2;mem:1024;disk:1024")
    assert await refused.ended() != 0
    assert "running tasks hold 4 of cpus, and 2 would be offered" in refused.log.read_text()
    await host.start("--resources", "cpus:16;mem:1024;disk:1024", "--attributes", "rack:r9")
    assert processes_of("t") == [pid]
    assert [a.name for a in master.registrations[-1].agent_info.attributes] == ["rack"]


@pytest.mark.parametrize("damaged", [False, True], ids=["whole", "unreadable"])
async def test_agent_cleanup_kills_all_tasks_and_discards_the_agent_id(master, host, damaged):
    agent = await host.start()
    master.run(command("t", "trap '' TERM; sleep 600 & wait"))
    await master.status("t", pb.TASK_RUNNING)
    warden = warden_of(agent)
    await host.kill()
    if damaged:
        store.delete_checkpoint(host.work_dir)
        (host.work_dir / store.NAME).write_bytes(b"rubbish")
        refused = host.launch()
        assert await refused.ended() != 0
        assert "--recover" in refused.log.read_text()
        unkept = clean_up(host.work_dir)
        assert unkept.returncode != 0
        assert "--recover forget" in unkept.stderr
    assert clean_up(host.work_dir, "forget" if damaged else "cleanup").returncode == 0
    await until_gone(warden)
    assert processes_of("t") == []
    await host.start()
    assert not master.registrations[-1].agent_info.id.value
    assert not master.registrations[-1].tasks


async def test_agent_cleanup_is_refused_while_the_agent_is_running(master, host):
    await host.start()
    master.run(command("t", "exec sleep 600"))
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    refused = clean_up(host.work_dir)
    assert refused.returncode != 0
    assert "in use" in refused.stderr
    assert processes_of("t") == [pid]


async def test_sigusr1_kills_tasks_and_the_next_start_registers_as_a_new_agent(master, host):
    agent = await host.start()
    master.run(command("t", "exec sleep 600"))
    await master.status("t", pb.TASK_RUNNING)
    agent.process.send_signal(signal.SIGUSR1)
    await master.status("t", pb.TASK_KILLED)
    assert (await master.call(Call.UNREGISTER)).unregister.message
    assert await agent.ended() == 0
    assert processes_of("t") == []
    await host.start()
    assert not master.registrations[-1].agent_info.id.value


async def test_agent_recovery_does_not_affect_another_agents_tasks_on_the_host(
    master, host, tmp_path
):
    await host.start()
    master.run(*[command(f"a{number}", "exec sleep 600") for number in range(3)])
    for number in range(3):
        await master.status(f"a{number}", pb.TASK_RUNNING)
    async with FakeMaster() as second_master:
        other = Host(second_master, tmp_path / "agent-2")
        try:
            await other.start()
            second_master.run(*[command(f"b{number}", "exec sleep 600") for number in range(3)])
            for number in range(3):
                await second_master.status(f"b{number}", pb.TASK_RUNNING)
            names = ("a0", "a1", "a2", "b0", "b1", "b2")
            # A shell in the middle of its exec shows no environment.
            await eventually(lambda: all(len(processes_of(name)) == 1 for name in names))
            before = {name: processes_of(name) for name in names}
            for _ in range(3):
                await host.kill()
                await host.start()
            assert {name: processes_of(name) for name in before} == before
        finally:
            await other.close()
    assert children_of(os.getpid())


# ---- Checks -----------------------------------------------------------------------------


def healths(master: FakeMaster, task_id: str) -> list[bool]:
    different = {s.uuid: s.healthy for s in master.updates(task_id) if s.HasField("healthy")}
    return list(different.values())


@pytest.mark.parametrize("how", ["kill", "leave"])
async def test_health_checks_resume_after_an_agent_restart(master, host, how):
    agent = await host.start()
    times: dict[str, Any] = {"delay_s": 0, "interval_s": 0.05, "grace_s": 60, "failures": 1}
    # A probe is running most of the time, and it needs the task's environment.
    check = health_command('test -f "$MARK" && sleep 0.3', **times)
    given = [pb.Environment.Variable(name="MARK", value="up")]
    info = pb.CommandInfo(
        value="touch up; exec sleep 1000", environment=pb.Environment(variables=given)
    )
    master.run(command("t", command=info, health_check=check))
    await master.until(lambda: healths(master, "t") == [True])
    await getattr(host, how)()
    agent = await host.start()
    await master.until(lambda: healths(master, "t") == [True, True])
    (agent.sandbox("t") / "up").unlink()
    ended = await master.status("t", pb.TASK_KILLED)
    assert ended.healthy is False
    assert distinct_states(master, "t")[-2:] == ["RUNNING", "KILLED"]
    await eventually(lambda: not processes_of("t"))


async def test_orphaned_probe_is_killed_on_recovery_and_its_task_keeps_running(master, host):
    agent = await host.start()
    check = health_command("touch begun; exec sleep 1000", delay_s=0, timeout_s=0)
    master.run(command("t", "exec sleep 1000", health_check=check))
    running = await master.status("t", pb.TASK_RUNNING)
    await eventually((agent.sandbox("t") / "begun").exists)
    warden = warden_of(agent)
    agent.process.send_signal(signal.SIGSTOP)
    os.kill(warden, signal.SIGKILL)
    await host.kill()
    await eventually(lambda: len(processes_of("t")) == 2)
    agent = await host.start()
    await eventually(lambda: processes_of("t") == [running.container_status.executor_pid])
    # The probe's launch details were lost, which does not count as a failed check.
    await eventually(lambda: "probe was lost" in agent.log.read_text())
    assert healths(master, "t") == []


# ---- Leaderships -----------------------------------------------------------------------------


async def test_restarted_agent_refuses_commands_from_an_older_master_epoch(master, host):
    master.epoch = 5
    await host.start()
    master.run(command("t"))
    await master.status("t", pb.TASK_FINISHED)
    await host.kill()
    master.epoch = 4
    # The agent disconnects as soon as it sees that epoch, so send the command in the same batch.
    master.greeting = master.run_event(command("u"))
    await host.start()
    await master.registered(len(master.registrations) + 1)
    master.greeting = None
    assert {each.epoch for each in master.registrations[1:]} == {5}
    master.epoch = 5
    await master.registered(len(master.registrations) + 1)
    master.run(command("v"))
    await master.status("v", pb.TASK_FINISHED)
    assert not master.updates("u")
