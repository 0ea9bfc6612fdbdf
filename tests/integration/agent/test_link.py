"""The agent's link to its master (registration, loss, re-registration) and startup errors."""

from __future__ import annotations

import asyncio
import signal
import socket
from collections.abc import AsyncIterator, Sequence

import pytest

from agent.api.master_link import MasterLink
from mesos_py.base.address import Address
from mesos_py.election import Backoff, StandaloneDetector
from mesos_py.errors import NotLeader
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import AgentProcess, FakeMaster, processes_of, running_agent
from tests.kit.agent.host import run_agent
from tests.kit.sdk.election import until
from tests.kit.waiting import gone

Event = agent_pb2.Event


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        yield made


async def test_agent_reregisters_with_its_running_tasks_after_a_disconnect(master, tmp_path):
    async with running_agent(master, tmp_path / "agent"):
        master.run(command("runs", "sleep 1000"), command("ends", "read x < /dev/null; exit 5"))
        pid = (await master.status("runs", pb.TASK_RUNNING)).container_status.executor_pid
        await master.status("ends", pb.TASK_FAILED)
        # The pong proves that the agent has processed the earlier acknowledgement.
        master.ping(1)
        await master.call(agent_pb2.Call.PONG)
        await master.stop()
        await master.start()
        again = await master.registered(2)
        assert again.agent_info.id.value == "A1"
        assert [task.task_id.value for task in again.tasks] == ["runs"]
        assert again.tasks[0].state == pb.TASK_RUNNING
        assert [info.id.value for info in again.frameworks] == ["F1"]
        assert not gone(pid)
        # The agent accepts commands again.
        master.kill("runs")
        await master.status("runs", pb.TASK_KILLED)


async def test_unacknowledged_updates_are_resent_to_the_restarted_master(master, tmp_path):
    master.acks = False
    async with running_agent(master, tmp_path / "agent"):
        master.run(command("t", "exit 4"))
        await master.status("t", pb.TASK_STARTING)
        await master.stop()
        master.calls.clear()
        master.acks = True
        await master.start()
        again = await master.registered(2)
        (task,) = again.tasks
        assert task.status_update_state == pb.TASK_STARTING
        await master.status("t", pb.TASK_FAILED)
        assert master.states("t") == ["STARTING", "RUNNING", "FAILED"]


async def test_agent_reports_task_lost_when_reconciling_a_task_that_it_never_received(
    master, tmp_path
):
    async with running_agent(master, tmp_path / "agent"):
        expected = Event.Reconcile.Expected(
            framework_id=pb.FrameworkID(value="F1"), task_id=pb.TaskID(value="lost")
        )
        master.send(Event(type=Event.RECONCILE, reconcile=Event.Reconcile(tasks=[expected])))
        lost = await master.status("lost", pb.TASK_LOST)
        assert lost.reason == pb.TaskStatus.REASON_RECONCILIATION


async def test_agent_replies_to_a_ping_with_a_matching_pong(master, tmp_path):
    async with running_agent(master, tmp_path / "agent"):
        master.ping(7)
        assert (await master.call(agent_pb2.Call.PONG)).pong.sequence == 7


async def test_agent_reregisters_when_the_master_stops_pinging(tmp_path):
    async with (
        FakeMaster(ping_timeout_s=0.3) as master,
        running_agent(master, tmp_path / "agent"),
    ):
        await master.registered(3)
        assert {each.agent_info.id.value for each in master.registrations[1:]} == {"A1"}
        assert len({each.instance for each in master.registrations}) == 1
        attempts = [each.attempt for each in master.registrations]
        assert attempts == sorted(set(attempts))


async def test_agent_refuses_commands_from_an_older_master_epoch(master, tmp_path):
    master.epoch = 5
    async with running_agent(master, tmp_path / "agent"):
        master.epoch = 4
        master.run(command("t"))
        await master.registered(2)
        master.epoch = 6
        await master.registered(len(master.registrations) + 1)
        master.run(command("u"))
        await master.status("u", pb.TASK_FINISHED)
        assert not master.updates("t")


async def test_agent_follows_a_standby_redirect_to_the_leader(master, tmp_path):
    async with FakeMaster() as standby:
        standby.error = NotLeader(master.address)
        agent = AgentProcess(standby.address, tmp_path / "agent")
        try:
            await master.registered()
        finally:
            agent.process.send_signal(signal.SIGTERM)
            assert await agent.ended() == 0


class Elected(StandaloneDetector):
    """A detector that returns a dead leader until a new one is elected."""

    def __init__(self, dead: Address, then: Address) -> None:
        super().__init__([dead])
        self._dead, self._then = dead, then
        self.failures = 0
        self.elected = asyncio.Event()

    def failed(self, address: Address) -> None:
        self.failures += address == self._dead

    async def news(self, left: Address) -> None:
        await self.elected.wait()
        self.hint(self._then)


class Registering:
    """The minimal agent interface that a link needs."""

    async def may_register(self) -> None: ...

    def register_call(self) -> agent_pb2.Call:
        info = pb.AgentInfo(hostname="host-1")
        register = agent_pb2.Call.Register(agent_info=info)
        return agent_pb2.Call(type=agent_pb2.Call.REGISTER, register=register)

    def on_master_events(self, events: Sequence[Event], epoch: int) -> None: ...

    def link_lost(self) -> None: ...

    def refused_permanently(self, reason: str, *, shut_down: bool) -> None: ...


async def test_leader_election_interrupts_the_reconnect_backoff(master):
    with socket.create_server(("127.0.0.1", 0)) as nobody:
        dead = Address("127.0.0.1", nobody.getsockname()[1])
    detector = Elected(dead, Address("127.0.0.1", master.port))
    backoff = Backoff(600, 1000, lambda: 0.0)
    link = MasterLink(detector, Registering(), backoff, "instance")
    running = asyncio.create_task(link.run())
    await until(lambda: detector.failures)
    detector.elected.set()
    await master.registered(1)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


class Waiting(StandaloneDetector):
    """A detector of standby masters only, which counts the backoff pauses."""

    pauses = 0

    async def news(self, left: Address) -> None:
        self.pauses += 1
        await super().news(left)


async def test_agent_follows_a_redirect_after_a_long_period_without_a_leader(master):
    async with FakeMaster() as standby:
        # The standby knows no live leader until the dead leader's session expires.
        standby.error = NotLeader(None)
        detector = Waiting([Address("127.0.0.1", standby.port)])
        backoff = Backoff(0.01, 0.02, lambda: 0.0)
        link = MasterLink(detector, Registering(), backoff, "instance")
        running = asyncio.create_task(link.run())
        await until(lambda: detector.pauses > 4)
        standby.error = NotLeader(master.address)
        await master.registered(1)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


class Late(FakeMaster):
    """A master that delays its REGISTER response until `answer` is called."""

    def _register(self, call, stream):
        self.registrations.append(call)
        self._held = (call, stream)

    def answer(self) -> None:
        super()._register(*self._held)


async def test_executor_exit_during_registration_is_sent_once_registered():
    master = Late()
    async with master:
        detector = StandaloneDetector([Address("127.0.0.1", master.port)])
        backoff = Backoff(600, 1000, lambda: 0.0)
        link = MasterLink(detector, Registering(), backoff, "instance")
        running = asyncio.create_task(link.run())
        await master.registered(1)
        exited = agent_pb2.Call.ExecutorExited(executor_id=pb.ExecutorID(value="ex"))
        assert not link.send(agent_pb2.Call(type=agent_pb2.Call.EXECUTOR_MESSAGE))
        assert link.send(
            agent_pb2.Call(type=agent_pb2.Call.EXECUTOR_EXITED, executor_exited=exited)
        )
        master.answer()
        reported = await master.call(agent_pb2.Call.EXECUTOR_EXITED)
        assert reported.executor_exited == exited
        assert [call.type for call in master.calls] == [agent_pb2.Call.EXECUTOR_EXITED]
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def test_permanently_refused_agent_exits_and_logs_the_reason(master, tmp_path):
    master.refusal = Event.Refused(code="gone", message="marked gone by Ann", final=True)
    agent = AgentProcess(master.address, tmp_path / "agent")
    assert await agent.ended() == 1
    assert "marked gone by Ann" in agent.log.read_text()
    assert not agent.port_file.exists()


async def test_agent_registration_is_retried_after_a_temporary_refusal(master, tmp_path):
    master.refusal = Event.Refused(code="busy", message="not now")
    agent = AgentProcess(master.address, tmp_path / "agent")
    try:
        await master.registered(2)
        master.refusal = None
        times = len(master.registrations)
        await master.registered(times + 1)
    finally:
        agent.process.send_signal(signal.SIGTERM)
        assert await agent.ended() == 0


async def test_agent_refused_on_reregistration_kills_its_tasks_and_exits(master, tmp_path):
    agent = AgentProcess(master.address, tmp_path / "agent")
    await master.registered()
    master.run(command("t", "sleep 1000"))
    await master.status("t", pb.TASK_RUNNING)
    master.refusal = Event.Refused(code="gone", message="gone", final=True)
    master.hang_up()
    assert await agent.ended() == 1
    assert not processes_of("t")


# ---- It does not start ---------------------------------------------------------------


async def test_second_agent_on_a_work_dir_fails_with_the_pid_of_the_first(master, tmp_path):
    async with running_agent(master, tmp_path / "agent") as agent:
        done = run_agent("--master", master.address, "--work-dir", str(agent.work_dir))
        assert done.returncode == 1
        assert f"in use by process {agent.pid}" in done.stderr
        # The first agent is unaffected.
        master.run(command("t"))
        await master.status("t", pb.TASK_FINISHED)


def test_agent_exits_with_an_error_when_its_port_is_in_use(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        done = run_agent("--master", "127.0.0.1:1", "--work-dir", str(tmp_path), "--port", port)
    assert done.returncode == 1
    assert f"port {port} on 127.0.0.1 is in use" in done.stderr


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        (["--resources", "cpus:-1"], "cpus"),
        (["--resources", "nonsense"], "NAME:VALUE"),
        (["--attributes", "a:{x,x}"], "duplicate item"),
        (["--isolation", "posix,nonesuch"], "nonesuch"),
        (["--isolation", "posix,posix"], "twice"),
        (["--ip", "not-an-ip"], "not a valid IP address"),
        (["--port", "x"], "port"),
        (["--health-script", "/"], "is not an executable file"),
        (["--network-sample-interval", "1ms"], "network-sample-interval"),
        (["--network-speed", "-1"], "network-speed"),
        (["--network-speed", "nan"], "network-speed"),
        (["--master", "zk://me:hunter2@h"], "must end with a path"),
        (["--executor-shutdown-grace-period", "-1s"], "executor-shutdown-grace-period"),
    ],
)
def test_invalid_agent_flag_exits_2_with_a_message_and_writes_no_state(flags, words, tmp_path):
    work_dir = tmp_path / "agent"
    given = ["--master", "127.0.0.1:1", "--work-dir", str(work_dir), "--port", "0", *flags]
    done = run_agent(*given)
    assert done.returncode == 2
    assert words in done.stderr
    assert "Traceback" not in done.stderr
    assert not work_dir.exists() or [p.name for p in work_dir.iterdir()] == ["lock"]
