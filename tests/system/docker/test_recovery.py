"""The Docker launcher across restarts of the agent or dockerd."""

import asyncio
import contextlib
import threading

import pytest

from agent.containers.docker.launcher import GONE, NOT_CREATED
from agent.core.state.effects import Signal
from agent.core.state.records import Exit
from agent.core.tasks.returns import RESTARTED
from mesos_py.resources import Resources
from tests.kit.agent.docker_tasks import Rig, container_spec, rig, saved_container
from tests.kit.agent.dockerd import NEEDS, PrivateDockerd
from tests.kit.agent.fake_master import eventually

pytestmark = pytest.mark.needs(*NEEDS)

# Counts until a file named "stop" appears in the sandbox.
COUNT = "i=0; while [ ! -e $MESOS_SANDBOX/stop ]; do echo $i; i=$((i+1)); sleep 0.01; done"


def stop(here: Rig, container_id: str) -> None:
    (here.work_dir / "agents/A1/runs" / container_id / "stop").touch()


def counted_all(output: str) -> bool:
    """Return whether no line is missing, duplicated or out of order."""
    lines = output.splitlines()
    return bool(lines) and lines == [str(number) for number in range(len(lines))]


@pytest.fixture
async def first(dockerd, tmp_path):
    """Provide the launcher of an agent that the test crashes or that is closed at teardown."""
    made = Rig(dockerd, tmp_path / "agent")
    await made.launcher.start()
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(made.close_unless_crashed)
        yield made


@pytest.fixture
def own_dockerd(tmp_path_factory):
    with PrivateDockerd(tmp_path_factory.mktemp("own")) as made:
        yield made


@contextlib.asynccontextmanager
async def rig_that_leaves(dockerd, work_dir):
    made = Rig(dockerd, work_dir)
    await made.launcher.start()
    try:
        yield made
    finally:
        await made.launcher.detach()


async def started(here: Rig, script: str, container_id: str) -> None:
    here.launcher.launch(container_spec(script, container_id=container_id))
    await here.listener.until("started", container_id)


# ---- The agent --------------------------------------------------------------------------


async def test_docker_recovery_keeps_running_containers_and_reports_exits_once(
    first, dockerd, tmp_path
):
    await started(first, COUNT, "runs")
    await started(first, "sleep 0.5; echo late; exit 7", "ends")
    await eventually(lambda: first.output("runs").count("\n") > 10)
    pid = dockerd.inspect(container_id="runs")["State"]["Pid"]
    await first.crash()
    (ends,) = dockerd.ids(container_id="ends")
    await eventually(lambda: not dockerd.running(ends))
    async with rig(dockerd, tmp_path / "agent") as second:
        await second.launcher.recover(
            "A1", [saved_container("runs", 1), saved_container("ends", 2)]
        )
        assert (await second.listener.until("ended", "ends"))[2] == Exit(7 << 8)
        assert dockerd.inspect(container_id="runs")["State"]["Pid"] == pid
        stop(second, "runs")
        assert (await second.listener.until("ended", "runs"))[2] == Exit(0)
        assert [event[:2] for event in second.listener.events] == [
            ("ended", "ends"),
            ("ended", "runs"),
        ]
        # Output written while the agent was down is present, without duplicates.
        assert counted_all(second.output("runs"))
        assert second.output("ends") == "late\n"
        await eventually(lambda: not dockerd.ids())


async def test_recovered_docker_container_can_be_measured_updated_and_killed(
    first, dockerd, tmp_path
):
    await started(first, "sleep 1000", "c1")
    await first.crash()
    async with rig(dockerd, tmp_path / "agent") as second:
        await second.launcher.recover("A1", [saved_container("c1", None)])
        await second.listener.until("started")  # start was not recorded
        assert (await second.launcher.usage("c1"))["memory_limit_bytes"] == 64 << 20
        second.launcher.update("c1", Resources.of(cpus=2, mem=64))
        await eventually(lambda: dockerd.inspect()["HostConfig"]["CpuShares"] == 2048)
        second.launcher.kill("c1", Signal.TERM)
        assert (await second.listener.until("ended"))[2] == Exit(15)


@pytest.mark.extended
async def test_docker_recovery_removes_own_leftovers_and_keeps_similar_foreign_containers(
    first, dockerd, tmp_path
):
    """Cover a field case: foreign containers were killed because their names had our prefix."""
    await started(first, "sleep 1000", "mine")
    strangers = [
        dockerd.run_foreign_container({"mesos_py.agent_id": "A11", "mesos_py.container_id": "x"}),
        dockerd.run_foreign_container({"mesos_py.agent_id": "A", "mesos_py.container_id": "mine"}),
        dockerd.run_foreign_container({"mesos_py.agent_idx": "A1"}, name="mesos-mine-2"),
        dockerd.run_foreign_container({"agent_id": "A1", "mesos_py.framework_id": "F1"}),
    ]
    await first.crash()
    for _ in range(3):
        async with rig(dockerd, tmp_path / "agent") as second:
            await second.launcher.recover("A1", ())
            await eventually(lambda: not dockerd.ids(agent_id="A1"))
        assert all(map(dockerd.running, strangers))
    dockerd.remove_all()


async def test_agent_with_a_new_id_removes_the_containers_of_its_old_id(first, dockerd, tmp_path):
    await started(first, "sleep 1000", "c1")
    await first.crash()
    async with rig(dockerd, tmp_path / "agent") as second:
        await second.launcher.recover("A2", ())
        await eventually(lambda: not dockerd.ids(agent_id="A1"))


async def test_docker_container_exit_is_reported_again_until_the_agent_has_persisted_it(
    first, dockerd, tmp_path
):
    first.listener.forget = lambda _: None
    await started(first, "exit 7", "c1")
    assert (await first.listener.until("ended"))[2] == Exit(7 << 8)
    await first.crash()
    for _ in range(2):
        async with rig_that_leaves(dockerd, tmp_path / "agent") as second:
            second.listener.forget = lambda _: None
            second.launcher.recover("A1", [saved_container("c1", 5)])
            assert (await second.listener.until("ended"))[2] == Exit(7 << 8)
    async with rig(dockerd, tmp_path / "agent") as third:
        third.launcher.recover("A1", [saved_container("c1", 5)])
        await third.listener.until("ended")
        await eventually(lambda: not dockerd.ids())


async def test_docker_container_removal_requested_just_before_launcher_close_completes(
    dockerd, tmp_path
):
    """Cover a removal that was cancelled before its first step and then went untracked."""
    async with rig(dockerd, tmp_path / "agent") as here:
        here.listener.forget = lambda _: None
        await started(here, "exit 7", "c1")
        await here.listener.until("ended")
        here.launcher.forget("c1")
    assert not dockerd.ids()


async def test_docker_container_is_killed_even_if_the_kill_arrives_during_recovery(
    first, dockerd, tmp_path
):
    await started(first, "sleep 1000", "c1")
    await first.crash()
    async with rig(dockerd, tmp_path / "agent") as second:
        second.launcher.recover("A1", [saved_container("c1", 5)])
        second.launcher.kill("c1", Signal.KILL)
        assert (await second.listener.until("ended"))[2] == Exit(9)


async def test_agent_restarted_before_dockerd_waits_for_dockerd(own_dockerd, tmp_path):
    own_dockerd.stop()
    own_dockerd.start("--live-restore")
    first = Rig(own_dockerd, tmp_path / "agent")
    await first.launcher.start()
    await started(first, "sleep 1000", "c1")
    assert await first.launcher.check() == ""
    own_dockerd.kill()
    assert "dockerd is not responding" in await first.launcher.check()
    await first.launcher.detach()
    second = Rig(own_dockerd, tmp_path / "agent")
    await second.launcher.start(required=False)
    try:
        second.launcher.recover("A1", [saved_container("c1", 5)])
        second.launcher.launch(container_spec("echo new", container_id="c2"))
        own_dockerd.start("--live-restore")
        assert (await second.listener.until("ended", "c2"))[2] == Exit(0)
        assert await second.launcher.check() == ""
        second.launcher.kill("c1", Signal.KILL)
        assert (await second.listener.until("ended"))[2] == Exit(9)
    finally:
        await second.launcher.close()


async def test_docker_recovery_reports_vanished_and_never_started_containers(
    first, dockerd, tmp_path
):
    await first.crash()
    labels = {"mesos_py.agent_id": "A1", "mesos_py.container_id": "made"}
    dockerd.client.create_container("tiny:1", ["true"], labels=labels)
    saved = [saved_container(*each) for each in (("ran", 5), ("asked", None), ("made", None))]
    (sandbox := tmp_path.joinpath("agent", *saved[2].sandbox)).mkdir(parents=True)
    (sandbox / "stdout").touch()
    async with rig(dockerd, tmp_path / "agent") as second:
        await second.launcher.recover("A1", saved)
        assert await second.listener.until("ended", "ran") == ("ended", "ran", Exit(None, GONE))
        assert (await second.listener.until("failed", "asked"))[2] == RESTARTED
        assert (await second.listener.until("failed", "made"))[2] == NOT_CREATED
        assert not dockerd.ids()


# ---- dockerd ------------------------------------------------------------------------------


async def test_no_container_exit_is_reported_while_dockerd_is_frozen(dockerd, tmp_path):
    """Cover a field case: a hanging stop raises the orphan gauge and gives no final state until
    verified.
    """
    async with rig(dockerd, tmp_path / "agent", timeout_s=0.5) as here:
        await started(here, "sleep 1000", "c1")
        dockerd.pause()
        try:
            here.launcher.kill("c1", Signal.TERM)
            here.launcher.kill("c1", Signal.KILL)
            await eventually(lambda: here.orphans == 1)
            await asyncio.sleep(1)
            assert here.listener.of("ended") is None
        finally:
            dockerd.resume()
        assert (await here.listener.until("ended"))[2].signal in (9, 15)
        await eventually(lambda: here.orphans == 0)
        await eventually(lambda: not dockerd.ids())


async def test_docker_launcher_detach_does_not_wait_for_a_frozen_dockerd(dockerd, tmp_path):
    here = Rig(dockerd, tmp_path / "agent", timeout_s=60)
    await here.launcher.start()
    await started(here, "sleep 1000", "c1")
    dockerd.pause()
    try:
        here.launcher.kill("c1", Signal.KILL)
        await asyncio.sleep(0.2)
        async with asyncio.timeout(10):
            await here.launcher.detach()
        ours = [each for each in threading.enumerate() if each.name.startswith("docker_")]
        for each in ours:
            await asyncio.to_thread(each.join, 10)
        assert not any(each.is_alive() for each in ours)
    finally:
        dockerd.resume()
    dockerd.remove_all()


async def test_launch_waits_for_a_frozen_dockerd_and_runs_once(dockerd, tmp_path):
    async with rig(dockerd, tmp_path / "agent", timeout_s=0.5) as here:
        dockerd.pause()
        try:
            here.launcher.launch(container_spec("echo once >> $MESOS_SANDBOX/runs; echo done"))
            await asyncio.sleep(1.5)
        finally:
            dockerd.resume()
        assert (await here.listener.until("ended"))[2] == Exit(0)
        assert here.output(name="runs") == "once\n"
        assert here.output() == "done\n"
        assert here.orphans == 0


@pytest.mark.extended
async def test_tasks_that_die_with_dockerd_are_reported_after_its_restart(own_dockerd, tmp_path):
    async with rig(own_dockerd, tmp_path / "agent", timeout_s=2) as here:
        await started(here, COUNT, "c1")
        await eventually(here.output)
        own_dockerd.kill()
        await asyncio.sleep(0.5)
        assert here.listener.of("ended") is None
        own_dockerd.start()
        exit = (await here.listener.until("ended"))[2]
        assert exit.status is not None
        assert exit.status != 0
        assert here.listener.of("limited") is None
        assert counted_all(here.output())


@pytest.mark.extended
async def test_live_restore_tasks_survive_a_dockerd_restart_with_all_output(own_dockerd, tmp_path):
    own_dockerd.stop()
    own_dockerd.start("--live-restore")
    async with rig(own_dockerd, tmp_path / "agent", timeout_s=2) as here:
        # A killed dockerd loses output that it read but did not log, so the task prints nothing
        # then.
        wait = "echo 0; until [ -e $MESOS_SANDBOX/go ]; do sleep 0.01; done; echo 1; "
        await started(here, wait + COUNT.replace("i=0", "i=2"), "c1")
        await eventually(here.output)
        own_dockerd.kill()
        (here.work_dir / "agents/A1/runs/c1/go").touch()
        own_dockerd.start("--live-restore")
        stop(here, "c1")
        assert (await here.listener.until("ended"))[2] == Exit(0)
        assert here.output().startswith("0\n1\n")
        assert counted_all(here.output())
