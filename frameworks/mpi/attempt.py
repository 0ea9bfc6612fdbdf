"""A single launch attempt of an MPI job."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import secrets
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

from frameworks.common.gang import AgentSlots, scale_resources
from frameworks.mpi.backends.base import Host, Launch
from frameworks.mpi.cluster import Agent, is_reachable
from frameworks.mpi.core import job
from frameworks.mpi.core.mismatch import MismatchGuard
from frameworks.mpi.core.shared import NEED
from frameworks.mpi.core.streams import Chunk, ReportParser
from frameworks.mpi.files import Delivery, FileServer
from frameworks.mpi.launcher import Launcher
from frameworks.mpi.network import JobNetwork
from frameworks.mpi.output import Output
from frameworks.mpi.ranks import wrap_proxy, wrap_rank
from frameworks.mpi.requests import ProxyRequests
from frameworks.mpi.settings import Settings
from mesos_py import MesosPyError, TaskInfo, TaskStatus, UnitLabels, command_task
from mesos_py.base import umask
from mesos_py.base.local_hosts import agent_name
from mesos_py.pools.task_secrets import add_secrets

# Timeout for the launcher to produce its proxy commands, generous for overloaded machines. Offers
# may expire meanwhile; the runner checks them again before launching.
LAUNCHER_TIMEOUT_S: Final = 30.0
_PROBE_INTERVAL_S: Final = 1.5
_PROBE_TIMEOUT_S: Final = 1.5
_AGENT_TIMEOUT_S: Final = 4.0


class Attempt:
    """An MPI launcher process and one proxy task per host.

    Call `tasks` to start the launcher, then `begin` when launching the tasks. Events are forwarded
    to `job`.
    """

    def __init__(
        self,
        settings: Settings,
        shares: Sequence[AgentSlots],
        agents: Mapping[str, Agent],
        output: Output,
        now_s: Callable[[], float],
    ) -> None:
        self.shares = shares
        self._settings = settings
        self._agents = [agents[share.agent_id] for share in shares]
        self._output = output
        self._now_s = now_s
        self._token = secrets.token_hex(12)
        self._reports = ReportParser(self._token.encode())
        self.mismatch = MismatchGuard(settings.backend.name, settings.request.slots)
        self._files = FileServer(settings.files, secure=settings.secure)
        self._delivery = Delivery()
        self._requests = ProxyRequests(settings.backend, len(shares))
        self._launcher: Launcher | None = None
        self._helpers: list[asyncio.Task[None]] = []
        self._tasks: list[TaskInfo] | None = None
        self.job: job.Job | None = None
        # Set whenever the job may have finished.
        self.wakeup = asyncio.Event()
        self._unexplained = asyncio.Event()

    async def tasks(self) -> list[TaskInfo]:
        """Start the launcher and return one task per agent. Later calls return the same tasks.

        Raises MesosPyError if the launcher is not installed, exits early or times out.
        """
        if self._tasks is None:
            self._tasks = await self._start_launcher()
        return self._tasks

    def is_for(self, shares: Sequence[AgentSlots]) -> bool:
        """Return whether this attempt uses the same agents and slot counts, ignoring offer ids."""
        return [(each.agent_id, each.slots) for each in shares] == [
            (each.agent_id, each.slots) for each in self.shares
        ]

    async def _start_launcher(self) -> list[TaskInfo]:
        settings = self._settings
        network = JobNetwork(settings, self._agents)
        address = network.address
        program = wrap_rank(
            settings.program,
            token=self._token.encode(),
            directory=settings.directory,
            launcher=address,
        )
        names = host_names(self._agents)
        hosts = [Host(name, each.slots) for name, each in zip(names, self.shares, strict=True)]
        agent_command = await self._requests.listen()
        launch = Launch(hosts, address, program, self._token.encode(), agent_command)
        self._launcher = Launcher(settings.backend, launch, self._requests, self._on_text)
        await self._launcher.start(network.launcher_guard())
        self._delivery = self._files.start(address)
        commands = await self._wait_for_commands(self._launcher)
        return [self._task(number, each, network) for number, each in enumerate(commands)]

    def begin(self, tasks: Sequence[TaskInfo]) -> job.Job:
        """Create the job state and start monitoring the launcher and the agents."""
        hosts = [
            job.Host(share.agent_id, agent.hostname, task.task_id.value, share.slots)
            for share, agent, task in zip(self.shares, self._agents, tasks, strict=True)
        ]
        timeout_s = self._settings.start_timeout_s
        self.job = job.Job(
            hosts,
            start_timeout_s=timeout_s,
            now_s=self._now_s(),
            orphan_codes=self._settings.backend.orphaned,
            start_failure_codes=self._settings.backend.unbegun,
            peer_loss_codes=self._settings.backend.lost_peer,
            reports_init=self._settings.backend.tells_who_entered,
        )
        self._helpers = [
            asyncio.create_task(self._wait_for_launcher()),
            *(asyncio.create_task(self._probe_agent(agent)) for agent in self._agents),
        ]
        return self.job

    def status(self, status: TaskStatus) -> None:
        """Forward a task status update to the job."""
        if self.job is not None:
            self.job.status(status, self._now_s())
            self.wakeup.set()

    async def close(self) -> None:
        """Kill the launcher and stop its monitors and servers. Idempotent."""
        for helper in self._helpers:
            helper.cancel()
        await asyncio.gather(*self._helpers, return_exceptions=True)
        if self._launcher is not None:
            await self._launcher.kill()
        self._requests.close()
        self._files.close()

    # --- Launcher and agent monitoring -----------------------------------------------------------

    async def _wait_for_commands(self, launcher: Launcher) -> list[str]:
        collected = asyncio.create_task(self._requests.all())
        ended = asyncio.create_task(launcher.wait())
        try:
            await asyncio.wait(
                {collected, ended}, timeout=LAUNCHER_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED
            )
            if collected.done():
                return collected.result()
            if ended.done():
                code = ended.result()
                raise MesosPyError(f"the launcher exited with code {code} during start-up")
            raise MesosPyError(
                f"the launcher produced no proxy commands within {LAUNCHER_TIMEOUT_S:g} s"
            )
        finally:
            for each in (collected, ended):
                each.cancel()
            await asyncio.gather(collected, ended, return_exceptions=True)

    def _task(self, number: int, command: str, network: JobNetwork) -> TaskInfo:
        settings, share = self._settings, self.shares[number]
        # The agent's default counts the CPUs of all ranks in the task.
        threads = max(1, int(settings.request.each.scalar("cpus")))
        defaults = {
            "OMP_NUM_THREADS": str(threads),
            **umask.variables(),
            **network.rank_variables(),
        }
        task = command_task(
            f"{settings.name}.{number}",
            f"mpi-{self._token[:8]}-{number}",
            share.agent_id,
            self._delivery.script + wrap_proxy(network.guarded_proxy(command.strip())),
            resources=scale_resources(settings.request.each, share.slots),
            env={**defaults, **self.mismatch.env, **settings.env},
            user=settings.user or None,
            uris=[*settings.uris, *self._delivery.uris],
            container=settings.container,
            kill_grace_s=1.0,
            max_completion_s=settings.limit_s,
            unit=UnitLabels(NEED, gang=f"mpi-{self._token[:8]}", priority=settings.priority),
        )
        add_secrets(task.command, self._delivery.secrets)
        return task

    async def _wait_for_launcher(self) -> None:
        assert self._launcher is not None
        assert self.job is not None
        try:
            code = await self._launcher.wait()
        except MesosPyError:
            code = 1
        for text in self._reports.flush():
            await self._output.write("stderr", text)
        await self._output.end()
        self.job.on_launcher_exit(code, self._now_s())
        if self.job.unexplained:
            self._unexplained.set()
        self.wakeup.set()

    async def _on_text(self, stream: str, text: Chunk) -> None:
        if stream == "stderr":
            self.mismatch.feed(text)
            # Untagged lines can be reports too: Open MPI 5 stops tagging when a job aborts.
            own, reports = self._reports.feed(self._consume_state_lines(text))
            text = Chunk(text.rank, own)
            for report in reports:
                if self.job is not None:
                    self.job.on_report(report, self._now_s())
                    self.wakeup.set()
        if text.data:
            await self._output.write(stream, text)

    def _consume_state_lines(self, text: Chunk) -> Chunk:
        """Apply the rank state lines in the launcher's stderr and return the other output."""
        backend, kept_lines = self._settings.backend, []
        for data in text.data.splitlines(keepends=True):
            kept, line = backend.split_state(data)
            # Open MPI 5 can end its own messages with a NUL byte.
            kept_lines.append(kept.replace(b"\0", b"") if text.rank is None else kept)
            entered, failed = backend.entered(line), backend.failed(line)
            if entered is not None and self.job is not None:
                self.job.entered(entered)
            if backend.all_entered(line) and self.job is not None:
                for rank in range(self._settings.request.slots):
                    self.job.entered(rank)
            if failed is not None and self.job is not None:
                self.job.on_rank_failure(failed, self._now_s())
                self.wakeup.set()
        return Chunk(text.rank, b"".join(kept_lines))

    async def _probe_agent(self, agent: Agent) -> None:
        """Probe an agent to detect its loss sooner than the master's one-minute timeout would."""
        assert self.job is not None
        if agent.port:
            probe = functools.partial(is_reachable, agent, _PROBE_TIMEOUT_S)
            await wait_for_agent_loss(probe, self.job, self._unexplained, self._now_s)
            self.job.agent_lost(agent.agent_id, "stopped responding", self._now_s())
            self.wakeup.set()


async def wait_for_agent_loss(
    probe: Callable[[], Awaitable[bool]],
    state: job.Job,
    probe_now: asyncio.Event,
    now_s: Callable[[], float],
) -> None:
    """Return when an agent stops responding. After a launcher failure, one failed probe suffices.

    An agent that has never responded may just be unreachable from this host, so it is not lost.
    """
    last_seen_s: float | None = None
    while True:
        timeout_s = 0.0 if state.unexplained else _AGENT_TIMEOUT_S
        if await probe():
            last_seen_s = now_s()
        elif last_seen_s is not None and now_s() - last_seen_s >= timeout_s:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_PROBE_INTERVAL_S):
                await probe_now.wait()
        # A stale event would turn this into a busy loop.
        probe_now.clear()


def host_names(agents: Sequence[Agent]) -> list[str]:
    """Return a unique name per agent: addresses if distinct, otherwise host names or ids."""
    for names in ([a.address for a in agents], [agent_name(a.hostname) for a in agents]):
        if all(names) and len(set(names)) == len(names):
            return names
    return [agent.agent_id for agent in agents]
