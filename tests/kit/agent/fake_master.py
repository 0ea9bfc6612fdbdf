"""A fake master for agent tests, and the agent daemon as a process.

master.run(command("t", "exit 3"))
status = await master.status("t", pb.TASK_FAILED)
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import pwd
import signal
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from typing import Any, ClassVar, Final

import grpc.aio

from mesos_py.model.task_states import short_name
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, agent_pb2_grpc
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import FRAMEWORK, framework_info
from tests.kit.forkserver import start_daemon
from tests.kit.waiting import gone

LIMIT_S: Final = 90.0
# An agent without root can run tasks only as its own user.
USER: Final = pwd.getpwuid(os.geteuid()).pw_name
Call = agent_pb2.Call
Event = agent_pb2.Event


class FakeMaster(agent_pb2_grpc.AgentServiceServicer):
    """A master for one agent at a time. It records calls, and acknowledges updates if `acks`."""

    def __init__(
        self,
        *,
        acks: bool = True,
        epoch: int = 1,
        ping_timeout_s: float = 30,
        agent_id: str = "A1",
    ) -> None:
        self.agent_id = agent_id
        self.acks = acks
        self.epoch = epoch
        self.ping_timeout_s = ping_timeout_s
        self.port = 0
        self.framework = framework_info(user=USER)
        # A refusal to send instead of REGISTERED, and an error that aborts the stream.
        self.refusal: Event.Refused | None = None
        self.error: Exception | None = None
        # An event to send immediately after REGISTERED.
        self.greeting: Event | None = None
        self.registrations: list[Call.Register] = []
        self.calls: list[Call] = []
        self._server: grpc.aio.Server | None = None
        self._stream: asyncio.Queue[agent_pb2.Events | None] | None = None
        self._changed = asyncio.Condition()
        self._pings = itertools.count(1000)

    async def __aenter__(self) -> FakeMaster:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def start(self) -> None:
        self._server = rpc.new_server()
        agent_pb2_grpc.add_AgentServiceServicer_to_server(self, self._server)
        self.port = rpc.bind(self._server, "127.0.0.1", self.port)
        await self._server.start()

    async def stop(self) -> None:
        """Stop serving. A later `start` uses the same port."""
        self.hang_up()
        if self._server is not None:
            await self._server.stop(None)
            self._server = None

    def hang_up(self) -> None:
        if self._stream is not None:
            self._stream.put_nowait(None)

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    # ---- Serving ---------------------------------------------------------------------

    async def Connect(self, requests: Any, context: Any) -> AsyncIterator[agent_pb2.Events]:
        if self.error is not None:
            await rpc.abort(context, self.error)
        stream: asyncio.Queue[agent_pb2.Events | None] = asyncio.Queue()
        reading = asyncio.create_task(self._read(requests, stream))
        try:
            ended = False
            while not ended:
                waiting = [await stream.get()]
                while not stream.empty():
                    waiting.append(stream.get_nowait())
                ended = None in waiting
                batches = itertools.takewhile(lambda each: each is not None, waiting)
                # Batch the queued events, as a real master does.
                for epoch, group in itertools.groupby(
                    filter(None, batches), lambda each: each.epoch
                ):
                    events = [event for each in group for event in each.events]
                    yield agent_pb2.Events(events=events, epoch=epoch)
        finally:
            reading.cancel()
            if self._stream is stream:
                self._stream = None

    async def _read(self, requests: Any, stream: asyncio.Queue[Any]) -> None:
        async for message in requests:
            for call in message.calls:
                if call.type == Call.REGISTER:
                    self._register(call.register, stream)
                else:
                    self._take(call)
            async with self._changed:
                self._changed.notify_all()
        stream.put_nowait(None)

    def _register(self, call: Call.Register, stream: asyncio.Queue[Any]) -> None:
        self.registrations.append(call)
        if self.refusal is not None:
            response = Event(type=Event.REFUSED, refused=self.refusal)
            stream.put_nowait(agent_pb2.Events(events=[response], epoch=self.epoch))
            stream.put_nowait(None)
            return
        self._stream = stream
        registered = Event.Registered(
            agent_id=pb.AgentID(value=call.agent_info.id.value or self.agent_id),
            ping_timeout_seconds=self.ping_timeout_s,
        )
        self.send(Event(type=Event.REGISTERED, registered=registered))
        if self.greeting is not None:
            self.send(self.greeting)

    def _take(self, call: Call) -> None:
        self.calls.append(call)
        if call.type == Call.UPDATE and self.acks and call.update.status.uuid:
            self.acknowledge(call.update.status)
        if call.type == Call.UNREGISTER:
            self.hang_up()

    # ---- Events for the agent --------------------------------------------------------

    def send(self, *events: Event) -> None:
        assert self._stream is not None, "no agent is registered"
        self._stream.put_nowait(agent_pb2.Events(events=events, epoch=self.epoch))

    def run(self, *tasks: pb.TaskInfo) -> None:
        self.send(self.run_event(*tasks))

    def run_event(self, *tasks: pb.TaskInfo) -> Event:
        payload = Event.RunTasks(framework_info=self.framework, tasks=self._placed(tasks))
        return Event(type=Event.RUN_TASKS, run_tasks=payload)

    def run_group(self, *tasks: pb.TaskInfo, new: str = "ex") -> None:
        payload = Event.RunTasks(
            framework_info=self.framework, tasks=self._placed(tasks), group=True
        )
        payload.new_executors.add(value=new)
        self.send(Event(type=Event.RUN_TASKS, run_tasks=payload))

    def _placed(self, tasks: Sequence[pb.TaskInfo]) -> list[pb.TaskInfo]:
        """Add the agent ID, which a real master requires and an HTTP executor must send back."""
        placed = [pb.TaskInfo(agent_id=pb.AgentID(value=self.agent_id)) for _ in tasks]
        for copy, task in zip(placed, tasks, strict=True):
            copy.MergeFrom(task)
        return placed

    def kill(self, task_id: str, grace_s: float | None = None) -> None:
        payload = Event.KillTask(framework_id=self.framework.id, task_id=pb.TaskID(value=task_id))
        if grace_s is not None:
            payload.kill_policy.grace_period.nanoseconds = int(grace_s * 1e9)
        self.send(Event(type=Event.KILL_TASK, kill_task=payload))

    def pause(self, task_id: str, seconds: float) -> None:
        """Begin a task's CPU loan, or end the loan if `seconds` is 0."""
        payload = Event.PauseTask(framework_id=self.framework.id, seconds=seconds)
        payload.task_id.value = task_id
        self.send(Event(type=Event.PAUSE_TASK, pause_task=payload))

    def acknowledge(self, status: pb.TaskStatus) -> None:
        payload = Event.Acknowledge(
            framework_id=self.framework.id, task_id=status.task_id, uuid=status.uuid
        )
        if self._stream is not None:
            self.send(Event(type=Event.ACKNOWLEDGE, acknowledge=payload))

    def ping(self, sequence: int = 1) -> None:
        self.send(Event(type=Event.PING, ping=Event.Ping(sequence=sequence)))

    async def wait_until_delivered(self) -> None:
        """Wait until the agent has received all events sent so far."""
        sequence = next(self._pings)
        self.ping(sequence)
        await self.until(
            lambda: any(
                call.type == Call.PONG and call.pong.sequence == sequence for call in self.calls
            )
        )

    # ---- Calls from the agent --------------------------------------------------------

    async def until(self, done: Callable[[], Any], limit_s: float = LIMIT_S) -> Any:
        """Wait until `done` returns a true value, and return it. Each agent message rechecks it."""
        async with asyncio.timeout(limit_s), self._changed:
            while not (value := done()):
                await self._changed.wait()
            return value

    def updates(self, task_id: str) -> list[pb.TaskStatus]:
        return [
            call.update.status
            for call in self.calls
            if call.type == Call.UPDATE and call.update.status.task_id.value == task_id
        ]

    def states(self, task_id: str) -> list[str]:
        """Return the reported states, without the wait reports that a busy machine can add."""
        return [short_name(each.state) for each in self.updates(task_id) if not each.wait_reason]

    async def status(self, task_id: str, state: int) -> pb.TaskStatus:
        """Wait for the task to be reported in `state`."""

        def found() -> pb.TaskStatus | None:
            return next((s for s in self.updates(task_id) if s.state == state), None)

        try:
            status: pb.TaskStatus = await self.until(found)
        except TimeoutError:
            raise AssertionError(f"{task_id}: {self.states(task_id)}") from None
        return status

    async def call(self, kind: int) -> Call:
        """Wait for a call of this type."""
        found: Call = await self.until(
            lambda: next((call for call in self.calls if call.type == kind), None)
        )
        return found

    async def registered(self, times: int = 1) -> Call.Register:
        """Wait for registration number `times` and return it."""
        await self.until(lambda: len(self.registrations) >= times)
        return self.registrations[times - 1]


class AgentProcess:
    """A `mesos-py agent` process."""

    # The work directories of all agents started so far.
    work_dirs: ClassVar[set[Path]] = set()

    def __init__(
        self, master: str, work_dir: Path, *flags: str, wrapper: Sequence[str] = ()
    ) -> None:
        """Start the agent. `wrapper` is a command prefix that must exec it."""
        self.work_dirs.add(work_dir)
        self.work_dir = work_dir
        self.port_file = work_dir.with_name(f"{work_dir.name}.port")
        self.log = work_dir.with_name(f"{work_dir.name}.log")
        argv = [sys.executable, "-m", "mesos_py.cli", "agent", "--master", master]
        argv += ["--work-dir", str(work_dir), "--port-file", str(self.port_file), "--port", "0"]
        argv += ["--http-port", "0"]
        argv += ["--resources", "cpus:8;mem:1024;disk:1024", "--registration-backoff", "50ms"]
        # Tasks must not outlive the test, however the agent exits.
        argv += ["--tasks-on-exit", "end"]
        # A root agent's default creates cgroups, which stay behind if a test kills the agent.
        argv += ["--isolation", "posix"]
        self.log.write_bytes(b"")
        self.process = start_daemon([*wrapper, *argv, *flags], self.log, Path.cwd(), os.environ)

    @property
    def pid(self) -> int:
        return self.process.pid

    async def port(self) -> int:
        """Wait for the port file, which the agent writes after it has registered."""
        await eventually(self.port_file.exists)
        return int(self.port_file.read_text())

    async def ended(self, limit_s: float = LIMIT_S) -> int:
        """Wait for the agent to exit and return its exit code."""
        return await asyncio.to_thread(self.process.wait, limit_s)

    async def stop(self) -> None:
        """Send SIGTERM, and assert that the agent exits cleanly."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            code = await self.ended()
            assert code == 0, self.log.read_text()
        assert "Traceback" not in self.log.read_text(), self.log.read_text()

    def sandbox(self, task_id: str) -> Path:
        """Return the sandbox of the task's newest container."""
        runs = self.work_dir / f"agents/A1/frameworks/{FRAMEWORK}/executors/{task_id}/runs"
        return runs / (runs / "latest").readlink()

    def output(self, task_id: str) -> str:
        try:
            return (self.sandbox(task_id) / "stdout").read_text()
        except FileNotFoundError:
            return ""  # not created yet


@contextlib.asynccontextmanager
async def running_agent(
    master: FakeMaster, work_dir: Path, *flags: str, wrapper: Sequence[str] = ()
) -> AsyncIterator[AgentProcess]:
    """Start an agent, wait for it to register, and stop it when the block ends."""
    times = len(master.registrations)
    agent = AgentProcess(master.address, work_dir, *flags, wrapper=wrapper)
    try:
        try:
            await master.registered(times + 1)
        except TimeoutError:
            raise AssertionError(agent.log.read_text()) from None
        yield agent
        await agent.stop()
    finally:
        if agent.process.poll() is None:
            agent.process.kill()
            agent.process.wait()


async def until_gone(pid: int) -> None:
    await eventually(lambda: gone(pid))


async def eventually(done: Callable[[], Any], limit_s: float = LIMIT_S) -> None:
    """Poll for a condition that has no event, such as the state of a file or process."""
    async with asyncio.timeout(limit_s):
        while not done():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def processes_of(task_id: str) -> list[int]:
    """Return the pids that were started with the environment of a task or executor.

    Only agents of these tests count, because others may run on the machine.
    """
    ours = [f"MESOS_DIRECTORY={each}/".encode() for each in AgentProcess.work_dirs]
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                environment = (entry / "environ").read_bytes()
                named = f"MESOS_EXECUTOR_ID={task_id}\0".encode() in environment
                if named and any(each in environment for each in ours):
                    found.append(int(entry.name))
    return found


def parent_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def descriptors_of(pid: int) -> int:
    """Return the number of file descriptors that a process has open."""
    return len(os.listdir(f"/proc/{pid}/fd"))  # noqa: PTH208


def children_of(pid: int) -> list[int]:
    found: list[int] = []
    for thread in os.scandir(f"/proc/{pid}/task"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the thread has exited
            found.extend(map(int, Path(thread.path, "children").read_text().split()))
    return found
